{{- /* The template of the nodes' pods, before `podOverlay`. */}}
{{- define "sprawl.pod" -}}
{{- $name := include "sprawl.name" . }}
{{- $zones := .Values.zones | default dict }}
{{- $listeners := include "sprawl.listeners" . | fromYamlArray }}
{{- $scheme := empty .Values.tls.existingSecret | ternary "HTTP" "HTTPS" }}
{{- $stopSeconds := add .Values.drainSeconds 20 }}
{{- $waitSeconds := .Values.stopWaitSeconds | default 900 | max (.Values.leaveSeconds | default 21600) }}
{{- $secrets := dict "tls" .Values.tls.existingSecret "users" .Values.users.existingSecret }}
{{- range $listeners }}{{ $_ := set $secrets (print "tls-" .name) .tlsSecret }}{{ end }}
metadata:
  labels:
    {{- include "sprawl.labels" . | nindent 4 }}
    {{- range $label, $value := .Values.podLabels }}
    {{ $label }}: {{ $value | quote }}
    {{- end }}
  annotations:
    prometheus.io/scrape: "true"
    prometheus.io/port: "9644"
    prometheus.io/scheme: {{ lower $scheme }}
spec:
  terminationGracePeriodSeconds: {{ add $waitSeconds $stopSeconds }}
  securityContext:
    runAsNonRoot: true
    runAsUser: 1000
    runAsGroup: 1000
    fsGroup: 1000
    seccompProfile: {type: RuntimeDefault}
  affinity:
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels:
                {{- include "sprawl.selector" . | nindent 16 }}
  {{- if $zones.label }}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: {{ $zones.label }}
      whenUnsatisfiable: {{ $zones.whenUnsatisfiable }}
      labelSelector:
        matchLabels:
          {{- include "sprawl.selector" . | nindent 10 }}
  {{- end }}
  {{- range $field := list "nodeSelector" "tolerations" "imagePullSecrets" }}
  {{- with index $.Values $field }}
  {{ $field }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  {{- if include "sprawl.hasAccount" . }}
  serviceAccountName: {{ $name }}
  {{- end }}
  {{- if or .Values.autoscaling.enabled (not .Values.existingSecret) }}
  initContainers:
  {{- end }}
  {{- if .Values.autoscaling.enabled }}
    - name: size
      {{- include "sprawl.container" . | nindent 6 }}
      command: ["/bin/sh", "-c", '[ "${POD_NAME##*-}" != 0 ] || exec python /opt/sprawl/kubernetes_scale.py {{ $name }} "$(cat /etc/sprawl/size/replicas)" --if-alone']
      env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
      volumeMounts:
        - {name: size, mountPath: /etc/sprawl/size, readOnly: true}
  {{- end }}
  {{- if not .Values.existingSecret }}
    - name: secret
      {{- include "sprawl.container" . | nindent 6 }}
      command: [python, /opt/sprawl/kubernetes_secret.py, {{ include "sprawl.secret" . }}, /run/sprawl/cluster.secret]
      volumeMounts:
        - {name: secret, mountPath: /run/sprawl}
  {{- end }}
  containers:
    - name: sprawl
      {{- include "sprawl.container" . | nindent 6 }}
      command: [python, /opt/sprawl/kubernetes_pod.py, start]
      env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: POD_MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        {{- if include "sprawl.readsNodes" . }}
        - {name: POD_ZONE_LABEL, value: {{ $zones.label | quote }}}
        {{- else if $zones.label }}
        - {name: POD_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['{{ $zones.label }}']"}}}
        {{- end }}
        {{- if .Values.existingSecret }}
        - {name: SPRAWL_CLUSTER_SECRET, valueFrom: {secretKeyRef: {name: {{ .Values.existingSecret }}, key: secret}}}
        {{- end }}
        {{- include "sprawl.variables" . | nindent 8 }}
      {{- with .Values.envFrom }}
      envFrom: {{ toJson . }}
      {{- end }}
      ports:
        {{- range $listeners }}
        - {name: {{ quote .name }}, containerPort: {{ .podPort }}}
        {{- end }}
        - {name: gossip, containerPort: 9092, protocol: UDP}
        {{- range include "sprawl.httpPorts" . | fromYamlArray }}
        - {name: {{ .name }}, containerPort: {{ .port }}}
        {{- end }}
      startupProbe:
        httpGet: {path: /startupz, port: http, scheme: {{ $scheme }}}
        periodSeconds: 2
        failureThreshold: 450
        terminationGracePeriodSeconds: {{ $stopSeconds }}
      livenessProbe:
        httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
        timeoutSeconds: 5
        terminationGracePeriodSeconds: {{ $stopSeconds }}
      readinessProbe:
        httpGet: {path: /availablez, port: http, scheme: {{ $scheme }}}
        periodSeconds: 5
        timeoutSeconds: 5
      lifecycle:
        preStop:
          exec: {command: [python, /opt/sprawl/kubernetes_stop.py, "{{ $waitSeconds }}"]}
      resources: {{ toJson .Values.resources }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/sprawl}
        - {name: tmp, mountPath: /tmp}
        - {name: size, mountPath: /etc/sprawl/size, readOnly: true}
        {{- range $volume, $secret := $secrets }}
        {{- if $secret }}
        - {name: {{ $volume }}, mountPath: /etc/sprawl/{{ $volume }}, readOnly: true}
        {{- end }}
        {{- end }}
        {{- if not .Values.existingSecret }}
        - {name: secret, mountPath: /run/sprawl, readOnly: true}
        {{- end }}
  volumes:
    - {name: tmp, emptyDir: {medium: Memory}}
    - {name: size, configMap: {name: {{ $name }}-size}}
    {{- range $volume, $secret := $secrets }}
    {{- if $secret }}
    - {name: {{ $volume }}, secret: {secretName: {{ $secret }}, defaultMode: 0440}}
    {{- end }}
    {{- end }}
    {{- if not .Values.existingSecret }}
    - {name: secret, emptyDir: {medium: Memory}}
    {{- end }}
{{- end }}

{{- define "sprawl.overlaidPod" -}}
{{- $pod := include "sprawl.pod" . | fromYaml }}
{{- with $pod.Error }}{{ fail (printf "the values produce an invalid pod: %s" .) }}{{ end }}
{{- include "sprawl.overlay" (dict "base" $pod "overlay" .Values.podOverlay) }}
{{- toYaml $pod }}
{{- end }}

{{- /* The fields that all containers share. */}}
{{- define "sprawl.container" -}}
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}
