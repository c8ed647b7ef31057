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

{{- /* The Service and the StatefulSet of one validator, of one executor, or of all RPC nodes. */}}
{{- define "sequencer.node" }}
{{- $release := .root.Release }}
{{- $name := printf "%s-%s" $release.Name .name }}
{{- $image := required "image: build deploy/docker/Dockerfile, push it, and set this value to its name" .root.Values.image }}
{{- $node := mergeOverwrite (deepCopy .root.Values.defaults) .values }}
{{- $isRpc := eq .role "rpc" }}
{{- $host := printf "%s.%s" $name $release.Namespace }}
{{- $hosts := list $name $host (printf "%s.svc" $host) (printf "%s.svc.cluster.local" $host) }}
{{- $executors := list }}
{{- range $other, $values := .root.Values.executors }}
  {{- if ne $values.rollup ($node.rollup | default "") }}
    {{- $executors = append $executors (printf "%s=http://%s-%s:21003" $values.rollup $release.Name $other) }}
  {{- end }}
{{- end }}
{{- $settings := mergeOverwrite (dict "rpc.executors" $executors) $node.settings }}
{{- $_ := set $settings "rpc.allowed_hosts" (concat $hosts (get $settings "rpc.allowed_hosts" | default list)) }}
{{- $_ := set $settings "rpc.listen" "0.0.0.0:21003" }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "sequencer.nodeLabels" . | nindent 4 }}
spec:
  selector: {{- include "sequencer.nodeLabels" . | nindent 4 }}
  {{- if $isRpc }}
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
  template:
    metadata:
      labels: {{- include "sequencer.nodeLabels" . | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      nodeSelector: {{ toJson $node.nodeSelector }}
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
            matchLabels: {{- include "sequencer.roleLabels" . | nindent 14 }}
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
            - | {{- .root.Files.Get "files/prepare.sh" | trim | nindent 14 }}
            - prepare
          args:
            {{- range $setting, $value := $settings }}
            - {{ $setting | quote }}
            - {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
            {{- end }}
          env:
            - {name: ROLE, value: {{ .role }}}
          {{ include "sequencer.securityContext" . }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            {{- if $isRpc }}
            - {name: genesis, mountPath: /genesis, readOnly: true}
            {{- else }}
            - {name: secret, mountPath: /secret, readOnly: true}
            - {name: keys, mountPath: /keys}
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
          readinessProbe: {httpGet: {path: /health, port: rpc}, periodSeconds: 5, timeoutSeconds: 5}
          resources: {{ toJson $node.resources }}
          {{ include "sequencer.securityContext" . }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            {{- if not $isRpc }}
            - {name: keys, mountPath: /keys, readOnly: true}
            {{- end }}
            {{- if $node.geth }}
            - {name: geth, mountPath: /usr/local/sbin, readOnly: true}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- if $isRpc }}
        - {name: genesis, configMap: {name: {{ $release.Name }}-genesis}}
        {{- else }}
        - {name: secret, secret: {secretName: {{ $name }}-keys, defaultMode: 0440}}
        - {name: keys, emptyDir: {medium: Memory}}
        {{- end }}
        {{- if $node.geth }}
        - {name: geth, emptyDir: {}}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $node.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ $node.storage | quote }}}}
{{- end }}
