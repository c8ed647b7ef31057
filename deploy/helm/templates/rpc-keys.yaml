{{- /* The p2p identities of the RPC nodes. Spare ones let you add replicas without restarting the validators. */}}
{{- $name := printf "%s-rpc-identities" .Release.Name }}
{{- $keys := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
{{- $groupsByPrefix := dict "" .Values.rpc }}
{{- range $group, $values := .Values.rollupNodes }}
  {{- $_ := set $groupsByPrefix (printf "%s." $group) $values }}
{{- end }}
{{- range $prefix, $values := $groupsByPrefix }}
  {{- range $ordinal := until (int (max 8 $values.replicas)) }}
    {{- $file := printf "%s%d.pem" $prefix $ordinal }}
    {{- $_ := set $keys $file (get $keys $file | default (genPrivateKey "ed25519" | b64enc)) }}
  {{- end }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
data: {{- toYaml $keys | nindent 2 }}
