{{- $name := include "sprawl.name" . }}
{{- if .Values.serviceMonitor.enabled }}
{{- $login := .Values.serviceMonitor.existingSecret }}
{{- if and (include "sprawl.hasLogins" .) (not $login) }}
{{- fail "/metrics requires authentication: set serviceMonitor.existingSecret to a Secret with Prometheus' `username` and `password` (with client certificates only: tls.crt and tls.key), and allow that user to describe the cluster" }}
{{- end }}
{{- $hasPassword := or .Values.users.existingSecret (not (include "sprawl.hasLogins" .)) }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels:
    {{- include "sprawl.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "sprawl.selector" . | nindent 6 }}
  endpoints:
    {{- range include "sprawl.httpPorts" . | fromYamlArray }}
    - port: {{ .name }}
      path: /metrics
      interval: {{ $.Values.serviceMonitor.interval }}
      {{- if and $login $hasPassword }}
      basicAuth:
        username: {name: {{ $login }}, key: username}
        password: {name: {{ $login }}, key: password}
      {{- end }}
      {{- if $.Values.tls.existingSecret }}
      scheme: https
      tlsConfig:
        insecureSkipVerify: true
        {{- if not $hasPassword }}
        cert: {secret: {name: {{ $login }}, key: tls.crt}}
        keySecret: {name: {{ $login }}, key: tls.key}
        {{- end }}
      {{- end }}
    {{- end }}
{{- end }}
