{{- /* A budget counts pods, so assume that the most powerful validators are evicted. More than two thirds must remain. */}}
{{- $total := 0 }}
{{- $powers := list }}
{{- range .Values.validators }}
  {{- $power := .power | default 1 | int64 }}
  {{- $total = add $total $power }}
  {{- $powers = append $powers (printf "%020d" $power) }}
{{- end }}
{{- $kept := 0 }}
{{- $needed := 0 }}
{{- range sortAlpha $powers }}
  {{- if le (mul 3 $kept) (mul 2 $total) }}
    {{- $kept = add $kept (atoi .) }}
    {{- $needed = add1 $needed }}
  {{- end }}
{{- end }}
{{- range $role := list "validator" "executor" "rpc" }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $.Release.Name }}-{{ $role }}
spec:
  {{- if eq $role "validator" }}
  minAvailable: {{ $needed }}
  {{- else }}
  maxUnavailable: 1
  {{- end }}
  selector:
    matchLabels: {{- include "sequencer.roleLabels" (dict "root" $ "role" $role) | nindent 6 }}
{{- end }}
