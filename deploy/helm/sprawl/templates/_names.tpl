{{- define "sprawl.name" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{- define "sprawl.selector" -}}
app.kubernetes.io/name: sprawl
app.kubernetes.io/instance: {{ include "sprawl.name" . }}
{{- end }}

{{- define "sprawl.labels" -}}
{{ include "sprawl.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "sprawl.secret" -}}
{{ .Values.existingSecret | default (printf "%s-cluster" (include "sprawl.name" .)) }}
{{- end }}

{{- /* 16 bytes in URL-safe base64: hexadecimal digits are among its characters, and the last one has four bits to spare. */}}
{{- define "sprawl.clusterId" -}}
{{ .Values.clusterId | default (printf "%sA" (printf "%s/%s" .Release.Namespace (include "sprawl.name" .) | sha256sum | trunc 21)) }}
{{- end }}

{{- define "sprawl.serviceHost" -}}
{{ include "sprawl.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "sprawl.podDomain" -}}
{{ include "sprawl.name" . }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{- /* The pods need an account of their own to create the secret, to scale, to read their zone, or for a role of the cloud provider. */}}
{{- define "sprawl.hasAccount" -}}
{{- if or (not .Values.existingSecret) .Values.autoscaling.enabled .Values.serviceAccount.annotations (include "sprawl.readsNodes" .) }}true{{ end }}
{{- end }}

{{- /* `helm upgrade --reuse-values` of an older release has no `zones`. */}}
{{- define "sprawl.readsNodes" -}}
{{- with .Values.zones }}{{ if and .label .readNodes }}true{{ end }}{{ end }}
{{- end }}

{{- /* The value of a setting as Kafka writes it. Large numbers arrive as floats, which would be written as 6.048e+08. */}}
{{- define "sprawl.value" -}}
{{- if kindIs "slice" .value }}
{{- $separator := eq .key "super.users" "sprawl.openid.allowed" | ternary ";" "," }}
{{- range $at, $item := .value }}{{ if $at }}{{ $separator }}{{ end }}{{ include "sprawl.value" (dict "key" $.key "value" $item) }}{{ end }}
{{- else if kindIs "map" .value }}
{{- fail (printf "settings.%s has nested keys: write the full dotted name as one key. In --set, put a backslash before each dot" .key) }}
{{- else if and (kindIs "float64" .value) (ge (float64 .value) 9.223372036854775807e18) }}
{{- fail (printf "settings.%s is so large that Helm would round it: put the number in quotes" .key) }}
{{- else if kindIs "float64" .value }}{{ toJson .value }}
{{- else if not (kindIs "invalid" .value) }}{{ .value }}
{{- end }}
{{- end }}
