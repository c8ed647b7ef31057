{{- range $name, $values := .Values.validators }}
{{ include "sequencer.node" (dict "root" $ "role" "validator" "name" $name "values" $values) }}
{{- end }}
{{- range $name, $values := .Values.executors }}
{{ include "sequencer.node" (dict "root" $ "role" "executor" "name" $name "values" $values) }}
{{- end }}
{{ include "sequencer.node" (dict "root" $ "role" "rpc" "name" "rpc" "values" .Values.rpc) }}
{{- range $name, $values := .Values.rollupNodes }}
{{- if or (eq $name "rpc") (hasKey ($.Values.validators | default dict) $name) (hasKey ($.Values.executors | default dict) $name) }}
  {{- fail (printf "rollupNodes.%s: another node has this name; choose another" $name) }}
{{- end }}
{{ include "sequencer.node" (dict "root" $ "role" "rpc" "name" $name "values" $values) }}
{{- end }}
