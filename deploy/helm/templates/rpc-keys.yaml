{{- /* The p2p identities of the RPC nodes. Spare ones let you add replicas without restarting the validators. */}}
{{- $name := printf "%s-rpc-identities" .Release.Name }}
{{- $existing := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
data:
  {{- range $ordinal := until (int (max 8 .Values.rpc.replicas (len $existing))) }}
  {{- $file := printf "%d.pem" $ordinal }}
  {{ $file }}: {{ get $existing $file | default (genPrivateKey "ed25519" | b64enc) }}
  {{- end }}
