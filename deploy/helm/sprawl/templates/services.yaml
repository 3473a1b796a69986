{{- $name := include "sprawl.name" . }}
{{- $listeners := include "sprawl.listeners" . | fromYamlArray }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "sprawl.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "sprawl.selector" . | nindent 4 }}
  ports:
    {{- range $at, $_ := concat $listeners (include "sprawl.httpPorts" . | fromYamlArray) }}
    {{- if not .host }}
    - {name: {{ quote .name }}, port: {{ .port }}, targetPort: {{ if $at }}{{ quote .name }}{{ else }}9092{{ end }}}
    {{- end }}
    {{- end }}
---
# Gives each pod a DNS name, even before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels:
    {{- include "sprawl.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "sprawl.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: 9092}
    - {name: gossip, port: 9092, targetPort: gossip, protocol: UDP}
{{- range $listeners }}
{{- if .host }}
{{- $type := .type | default "LoadBalancer" }}
{{- if and (eq $type "NodePort") (not .nodePort) (or (lt (int .port) 30000) (gt (int .port) 32767)) }}
{{- fail (printf "listener %s: a NodePort must be in the range 30000 to 32767. If your cluster uses another range, also set nodePort" .name) }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ .name }}
  labels:
    {{- include "sprawl.labels" $ | nindent 4 }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $type }}
  {{- with pick . "loadBalancerClass" "loadBalancerSourceRanges" "externalTrafficPolicy" "ipFamilyPolicy" }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  selector:
    {{- include "sprawl.selector" $ | nindent 4 }}
  ports:
    - {name: {{ quote .name }}, port: {{ .port }}, targetPort: {{ quote .name }}{{ if or .nodePort (eq $type "NodePort") }}, nodePort: {{ .nodePort | default .port }}{{ end }}}
{{- end }}
{{- end }}
