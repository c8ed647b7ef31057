{{- range $name, $values := .Values.validators }}
{{ include "sequencer.node" (dict "root" $ "role" "validator" "name" $name "values" $values) }}
{{- end }}
{{- range $name, $values := .Values.executors }}
{{ include "sequencer.node" (dict "root" $ "role" "executor" "name" $name "values" $values) }}
{{- end }}
{{ include "sequencer.node" (dict "root" $ "role" "rpc" "name" "rpc" "values" .Values.rpc) }}
