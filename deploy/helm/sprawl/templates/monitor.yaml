{{- $name := include "sprawl.name" . }}
{{- if .Values.serviceMonitor.enabled }}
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
    - {port: {{ .name }}, path: /metrics, interval: {{ $.Values.serviceMonitor.interval }}{{ if $.Values.tls.existingSecret }}, scheme: https, tlsConfig: {insecureSkipVerify: true}{{ end }}}
    {{- end }}
{{- end }}
