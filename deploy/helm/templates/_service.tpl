{{- /* A node's Service, before the value `service` is merged into it. */}}
{{- define "sequencer.service" }}
apiVersion: v1
kind: Service
metadata:
  name: {{ .fullName }}
  labels: {{- include "sequencer.nodeLabels" . | nindent 4 }}
spec:
  selector: {{- include "sequencer.nodeLabels" . | nindent 4 }}
  {{- if eq .role "rpc" }}
  # Filters and pending nonces exist only on the node that a client has used.
  sessionAffinity: ClientIP
  {{- else }}
  # A validator becomes ready only after its peers have reached it.
  publishNotReadyAddresses: true
  {{- end }}
  ports:
    {{- if eq .role "validator" }}
    - {name: votes, port: 21000}
    - {name: data, port: 21001}
    - {name: public, port: 21002}
    {{- end }}
    - {name: rpc, port: 21003}
{{- end }}
