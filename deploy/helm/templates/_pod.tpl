{{- /* A node's pod template, before the value `pod` is merged into it. */}}
{{- define "sequencer.pod" }}
{{- $release := .root.Release }}
{{- $name := .fullName }}
{{- $node := .node }}
{{- $isRpc := eq .role "rpc" }}
{{- $hasSecret := or (not $isRpc) $node.rollup }}
{{- $image := required "image: build deploy/docker/Dockerfile, push it, and set this value to its name" .root.Values.image }}
{{- $host := printf "%s.%s" $name $release.Namespace }}
{{- $hosts := list $name $host (printf "%s.svc" $host) (printf "%s.svc.cluster.local" $host) }}
{{- $settings := mergeOverwrite (include "sequencer.rollupSettings" . | fromYaml) $node.settings }}
{{- $_ := set $settings "rpc.allowed_hosts" (concat $hosts (get $settings "rpc.allowed_hosts" | default list)) }}
{{- $_ := set $settings "rpc.listen" "0.0.0.0:21003" }}
metadata:
  labels: {{- include "sequencer.nodeLabels" . | nindent 4 }}
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 999
    runAsGroup: 999
    fsGroup: 999
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  topologySpreadConstraints:
    - topologyKey: kubernetes.io/hostname
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
      nodeTaintsPolicy: Honor
      labelSelector:
        matchLabels: {{- include (ternary "sequencer.nodeLabels" "sequencer.roleLabels" $isRpc) . | nindent 10 }}
  initContainers:
    {{- if $node.geth }}
    - name: geth
      image: {{ .root.Values.gethImage | quote }}
      command: [cp, /usr/local/bin/geth, /geth/geth]
      {{ include "sequencer.securityContext" . }}
      volumeMounts:
        - {name: geth, mountPath: /geth}
    {{- end }}
    - name: prepare
      image: {{ $image | quote }}
      command:
        - sh
        - -euc
        - | {{- .root.Files.Get "files/prepare.sh" | trim | nindent 10 }}
        - prepare
      args:
        {{- range $setting, $value := $settings }}
        - {{ $setting | quote }}
        - {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
        {{- end }}
      env:
        - {name: ROLE, value: {{ .role }}}
        {{- if and $isRpc $node.rollup }}
        - {name: GROUP, value: {{ quote .name }}}
        - {name: ROLLUP, value: {{ quote $node.rollup }}}
        {{- with $node.from }}
        - {name: FROM, value: {{ quote . }}}
        - {name: TRUST, value: {{ get $settings "sync.trust" | quote }}}
        {{- end }}
        {{- end }}
      {{ include "sequencer.securityContext" . }}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: tmp, mountPath: /tmp}
        - {name: plan, mountPath: /plan, readOnly: true}
        {{- if ne .role "executor" }}
        - {name: rpc-identities, mountPath: /rpc-identities, readOnly: true}
        {{- end }}
        {{- if $isRpc }}
        - {name: genesis, mountPath: /genesis, readOnly: true}
        {{- else }}
        - {name: keys, mountPath: /keys}
        {{- end }}
        {{- if $hasSecret }}
        - {name: secret, mountPath: /secret, readOnly: true}
        {{- end }}
  containers:
    - name: node
      image: {{ $image | quote }}
      command: [sequencer, node, --home, /data/home]
      envFrom:
        - secretRef: {name: {{ $name }}-env, optional: true}
      ports:
        - {name: rpc, containerPort: 21003}
      # A node replays blocks before it listens. /health must not restart it, since the cause is often another node.
      startupProbe: {httpGet: {path: /live, port: rpc}, periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 720}
      livenessProbe: {httpGet: {path: /live, port: rpc}, periodSeconds: 10, timeoutSeconds: 10, failureThreshold: 6}
      readinessProbe: {httpGet: {path: /ready, port: rpc}, periodSeconds: 5, timeoutSeconds: 5}
      resources: {{ toJson $node.resources }}
      {{ include "sequencer.securityContext" . }}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: tmp, mountPath: /tmp}
        - {name: plan, mountPath: /plan, readOnly: true}
        {{- if not $isRpc }}
        # An executor gets a new key while it runs.
        - {name: keys, mountPath: /keys, readOnly: {{ eq .role "validator" }}}
        {{- end }}
        {{- if $node.geth }}
        - {name: geth, mountPath: /usr/local/sbin, readOnly: true}
        {{- end }}
  volumes:
    - {name: tmp, emptyDir: {}}
    - {name: plan, configMap: {name: {{ $release.Name }}-upgrade-plan}}
    - {name: rpc-identities, secret: {secretName: {{ $release.Name }}-rpc-identities, defaultMode: 0440}}
    {{- if $isRpc }}
    - {name: genesis, configMap: {name: {{ $release.Name }}-genesis}}
    {{- else }}
    - {name: keys, emptyDir: {medium: Memory}}
    {{- end }}
    {{- if $hasSecret }}
    - {name: secret, secret: {secretName: {{ $name }}-keys, defaultMode: 0440}}
    {{- end }}
    {{- if $node.geth }}
    - {name: geth, emptyDir: {}}
    {{- end }}
{{- end }}
