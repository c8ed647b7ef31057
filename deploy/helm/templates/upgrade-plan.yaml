{{- /* The kubelet updates this file inside the running pods, so a new plan restarts none of them. */}}
{{- $name := printf "%s-upgrade-plan" .Release.Name }}
{{- $plan := .Values.upgradePlan }}
{{- if not (kindIs "string" $plan) }}
  {{- /* A `helm upgrade` that omits the plan must not cancel it, least of all during the halt. */}}
  {{- $plan = lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" "upgrade.toml" "" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
data:
  upgrade.toml: {{ quote $plan }}
