{{- $apply := .Values.apply | default dict }}
{{- if and $apply.file (int .Values.replicas) }}
{{- $name := printf "%s-apply" (include "sprawl.name" .) }}
{{- $nodes := (include "sprawl.overlaidPod" . | fromYaml).spec }}
{{- $node := first $nodes.containers }}
{{- $listener := include "sprawl.listeners" . | fromYamlArray | first }}
{{- with kindIs "map" $apply.file | ternary (toJson $apply.file) "" | regexFind `"[^"]+":-?([0-9]{16,}|[0-9.]+e\+[0-9]+)` }}
{{- fail (printf "apply.file has %s, and Helm rounds numbers of this size: put the number in quotes" .) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels:
    {{- include "sprawl.labels" . | nindent 4 }}
data:
  file.yaml: {{ kindIs "string" $apply.file | ternary $apply.file (toYaml $apply.file) | toJson }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels:
    {{- include "sprawl.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      {{- /* The services and the budget must not select this pod. */}}
      labels: {app.kubernetes.io/name: sprawl-apply, app.kubernetes.io/instance: {{ include "sprawl.name" . }}}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      {{- pick $nodes "securityContext" "nodeSelector" "tolerations" "imagePullSecrets" | toYaml | nindent 6 }}
      containers:
        - name: apply
          {{- pick $node "image" "imagePullPolicy" "securityContext" | toYaml | nindent 10 }}
          env:
            {{- range $node.env }}
            {{- if regexMatch "^(XDG_CONFIG_HOME|KAFKA_(SUPER_USERS|SASL_ENABLED_MECHANISMS|SSL_CLIENT_AUTH))$" .name }}
            - {{ toJson . }}
            {{- end }}
            {{- end }}
            - {name: KAFKA_ADVERTISED_LISTENERS, value: "{{ $listener.kafkaName }}://{{ $listener.address }}"}
          command: [python, /opt/sprawl/kubernetes_pod.py, apply]
          args:
            - /etc/sprawl/apply/file.yaml
            - --bootstrap-server={{ $listener.address }}
            {{- if $apply.prune }}
            - --prune
            {{- end }}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {cpu: "1", memory: 512Mi}
          volumeMounts:
            - {name: apply, mountPath: /etc/sprawl/apply, readOnly: true}
            {{- range $node.volumeMounts }}
            {{- if eq .name "tmp" "tls" "users" }}
            - {{ toJson . }}
            {{- end }}
            {{- end }}
      volumes:
        - {name: apply, configMap: {name: {{ $name }}}}
        {{- range $nodes.volumes }}
        {{- if eq .name "tmp" "tls" "users" }}
        - {{ toJson . }}
        {{- end }}
        {{- end }}
{{- end }}
