{{- /* The settings that connect a node to the nodes of external rollups, before the value `settings` replaces them. */}}
{{- define "sequencer.rollupSettings" }}
{{- $ownRollup := .node.rollup | default "" }}
{{- $peers := list }}
{{- $relays := list }}
{{- $servedRollups := list }}
{{- range $name, $group := .root.Values.rollupNodes }}
  {{- $url := printf "http://%s-%s:21003" $.root.Release.Name $name }}
  {{- if eq $group.rollup $ownRollup }}
    {{- /* This includes the node's own group, whose Service leads only to pods that have caught up. */}}
    {{- $peers = append $peers $url }}
  {{- else if int $group.replicas }}
    {{- $relays = append $relays (printf "%s=%s" $group.rollup $url) }}
    {{- $servedRollups = append $servedRollups $group.rollup }}
  {{- end }}
{{- end }}
{{- range $name, $executor := omit (.root.Values.executors | default dict) .name }}
  {{- $url := printf "http://%s-%s:21003" $.root.Release.Name $name }}
  {{- if eq $executor.rollup $ownRollup }}
    {{- $peers = append $peers $url }}
  {{- else if not (has $executor.rollup $servedRollups) }}
    {{- $relays = append $relays (printf "%s=%s" $executor.rollup $url) }}
  {{- end }}
{{- end }}
rpc.executors: {{ toJson $relays }}
{{- with $peers }}
executor.peers: {{ toJson . }}
{{- end }}
{{- end }}
