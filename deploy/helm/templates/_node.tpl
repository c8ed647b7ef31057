{{- define "sequencer.roleLabels" -}}
app.kubernetes.io/name: sequencer
app.kubernetes.io/instance: {{ .root.Release.Name | quote }}
app.kubernetes.io/component: {{ .role }}
{{- end }}

{{- define "sequencer.nodeLabels" -}}
{{ include "sequencer.roleLabels" . }}
sequencer/node: {{ .name | quote }}
{{- end }}

{{- define "sequencer.securityContext" -}}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}

{{- /* The Service and the StatefulSet of one validator, of one executor, or of one group of RPC nodes. */}}
{{- define "sequencer.node" }}
{{- $release := .root.Release }}
{{- $name := printf "%s-%s" $release.Name .name }}
{{- $node := mergeOverwrite (deepCopy .root.Values.defaults) .values }}
{{- $isRpc := eq .role "rpc" }}
{{- $context := dict "root" .root "role" .role "name" .name "fullName" $name "node" $node }}
---
{{ mergeOverwrite (include "sequencer.service" $context | fromYaml) $node.service | toYaml }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "sequencer.nodeLabels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}
  podManagementPolicy: Parallel
  {{- if $isRpc }}
  replicas: {{ $node.replicas }}
  {{- else }}
  replicas: 1
  # A rolling update ignores disruption budgets, and would restart the pods of all StatefulSets at once.
  updateStrategy: {type: OnDelete}
  {{- end }}
  selector:
    matchLabels: {{- include "sequencer.nodeLabels" . | nindent 6 }}
  template: {{- mergeOverwrite (include "sequencer.pod" $context | fromYaml) $node.pod | toYaml | nindent 4 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $node.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ $node.storage | quote }}}}
{{- end }}
