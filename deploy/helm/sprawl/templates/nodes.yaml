{{- $zones := .Values.zones | default dict }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "sprawl.labels" . | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}-nodes
  # With autoscaling, an upgrade keeps the present number of pods. Argo CD renders the chart without the cluster at hand,
  # and would reset the number with each sync. So it gets none, and the first pod starts the others.
  {{- $present := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
  {{- if not .Values.autoscaling.enabled }}
  replicas: {{ .Values.replicas }}
  {{- else if $present }}
  replicas: {{ $present.spec.replicas }}
  {{- else if lookup "v1" "Namespace" "" .Release.Namespace }}
  replicas: {{ .Values.replicas }}
  {{- end }}
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "sprawl.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "sprawl.labels" . | nindent 8 }}
        {{- range $name, $value := .Values.podLabels }}
        {{ $name }}: {{ $value | quote }}
        {{- end }}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9644"
        {{- if .Values.tls.existingSecret }}
        prometheus.io/scheme: https
        {{- end }}
    spec:
      # Handing leaders over and draining take their time.
      terminationGracePeriodSeconds: {{ add .Values.drainSeconds 20 }}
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
                    {{- include "sprawl.selector" . | nindent 20 }}
      {{- if $zones.label }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: {{ $zones.label }}
          whenUnsatisfiable: {{ $zones.whenUnsatisfiable }}
          labelSelector:
            matchLabels:
              {{- include "sprawl.selector" . | nindent 14 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if include "sprawl.hasAccount" . }}
      serviceAccountName: {{ .Release.Name }}
      {{- end }}
      {{- $grows := and .Values.autoscaling.enabled (gt (int .Values.replicas) 1) }}
      {{- if or $grows (not .Values.existingSecret) }}
      initContainers:
      {{- end }}
      {{- if $grows }}
        - name: size
          image: {{ .Values.image.repository }}:{{ .Values.image.tag }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: ["/bin/sh", "-c", '[ "${POD_NAME##*-}" != 0 ] || exec python /opt/sprawl/kubernetes_scale.py {{ .Release.Name }} {{ .Values.replicas }} --if-alone']
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      {{- end }}
      {{- if not .Values.existingSecret }}
        - name: secret
          image: {{ .Values.image.repository }}:{{ .Values.image.tag }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [python, /opt/sprawl/kubernetes_secret.py, {{ include "sprawl.secret" . }}, /run/sprawl/cluster.secret]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: secret, mountPath: /run/sprawl}
      {{- end }}
      containers:
        - name: sprawl
          image: {{ .Values.image.repository }}:{{ .Values.image.tag }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          # The pod's number is the node's.
          command: ["/bin/sh", "-c", 'KAFKA_NODE_ID="${POD_NAME##*-}" exec python /opt/sprawl/entrypoint.py']
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            {{- if include "sprawl.readsNodes" . }}
            - {name: POD_MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: POD_ZONE_LABEL, value: {{ $zones.label | quote }}}
            {{- else if $zones.label }}
            - {name: POD_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['{{ $zones.label }}']"}}}
            {{- end }}
            # Where the other nodes find this one.
            - {name: SPRAWL_HOST, value: "$(POD_NAME).{{ .Release.Name }}-nodes"}
            {{- if .Values.existingSecret }}
            - {name: SPRAWL_CLUSTER_SECRET, valueFrom: {secretKeyRef: {name: {{ .Values.existingSecret }}, key: secret}}}
            {{- else }}
            - {name: SPRAWL_CLUSTER_SECRET_FILE, value: /run/sprawl/cluster.secret}
            {{- end }}
            - {name: CLUSTER_ID, value: {{ include "sprawl.clusterId" . | quote }}}
            - {name: SPRAWL_ROUTING, value: any}
            - {name: SPRAWL_SEEDS, value: {{ include "sprawl.seeds" . | quote }}}
            - {name: SPRAWL_EXPECTED_NODES, value: {{ .Values.replicas | quote }}}
            - {name: SPRAWL_SHUTDOWN_TIMEOUT_MS, value: "{{ mul .Values.drainSeconds 1000 }}"}
            - {name: KAFKA_LISTENERS, value: "{{ include "sprawl.protocol" . }}://0.0.0.0:9092"}
            - {name: KAFKA_ADVERTISED_LISTENERS, value: "{{ include "sprawl.protocol" . }}://{{ .Release.Name }}.$(POD_NAMESPACE).svc:9092"}
            {{- if .Values.tls.existingSecret }}
            - {name: SPRAWL_HTTP_LISTENER, value: "https://0.0.0.0:9644"}
            - {name: KAFKA_SSL_KEYSTORE_LOCATION, value: "/etc/sprawl/tls/tls.key,/etc/sprawl/tls/tls.crt"}
            {{- if ne .Values.tls.clientAuth "none" }}
            - {name: KAFKA_SSL_CLIENT_AUTH, value: {{ .Values.tls.clientAuth }}}
            - {name: KAFKA_SSL_TRUSTSTORE_LOCATION, value: /etc/sprawl/tls/ca.crt}
            {{- end }}
            {{- if or .Values.users.existingSecret (eq .Values.tls.clientAuth "required") }}
            - {name: SPRAWL_INSECURE, value: "false"}
            {{- end }}
            {{- end }}
            {{- if .Values.users.existingSecret }}
            - {name: KAFKA_SASL_ENABLED_MECHANISMS, value: SCRAM-SHA-512}
            - {name: SPRAWL_INITIAL_USERS_FILE, value: /etc/sprawl/users/users}
            {{- end }}
            {{- $copies := min 3 .Values.replicas }}
            {{- $own := dict "default.replication.factor" $copies "min.insync.replicas" (gt $copies 2 | ternary 2 1) }}
            {{- range $key, $value := merge (dict) .Values.settings $own }}
            - {name: KAFKA_{{ $key | replace "_" "__" | replace "." "_" | replace "-" "___" | upper }}, value: {{ include "sprawl.value" (dict "key" $key "value" $value) | quote }}}
            {{- end }}
            {{- if .Values.autoscaling.enabled }}
            - {name: SPRAWL_AUTOSCALE_COMMAND, value: "python /opt/sprawl/kubernetes_scale.py {{ .Release.Name }} {nodes}"}
            {{- end }}
            {{- range .Values.env }}
            - {{ toJson . }}
            {{- end }}
          {{- with .Values.envFrom }}
          envFrom:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: gossip, containerPort: 9092, protocol: UDP}
            - {name: http, containerPort: 9644}
          startupProbe:
            httpGet: {path: /startupz, port: http{{ if .Values.tls.existingSecret }}, scheme: HTTPS{{ end }}}
            periodSeconds: 2
            failureThreshold: 450
          livenessProbe:
            httpGet: {path: /livez, port: http{{ if .Values.tls.existingSecret }}, scheme: HTTPS{{ end }}}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: http{{ if .Values.tls.existingSecret }}, scheme: HTTPS{{ end }}}
            periodSeconds: 5
          lifecycle:
            preStop:
              exec: {command: ["sleep", "5"]}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/sprawl}
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.tls.existingSecret }}
            - {name: tls, mountPath: /etc/sprawl/tls, readOnly: true}
            {{- end }}
            {{- if .Values.users.existingSecret }}
            - {name: users, mountPath: /etc/sprawl/users, readOnly: true}
            {{- end }}
            {{- if not .Values.existingSecret }}
            - {name: secret, mountPath: /run/sprawl, readOnly: true}
            {{- end }}
      volumes:
        {{- if not .Values.existingSecret }}
        - {name: secret, emptyDir: {medium: Memory}}
        {{- end }}
        - {name: tmp, emptyDir: {medium: Memory}}
        {{- if .Values.tls.existingSecret }}
        - {name: tls, secret: {secretName: {{ .Values.tls.existingSecret }}, defaultMode: 0440}}
        {{- end }}
        {{- if .Values.users.existingSecret }}
        - {name: users, secret: {secretName: {{ .Values.users.existingSecret }}, defaultMode: 0440}}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.storage.size }}}}
