{{- define "sprawl.variables" -}}
{{- range $name, $value := include "sprawl.mergedVariables" . | fromJson }}
- {name: {{ $name }}, value: {{ quote $value }}}
{{- end }}
{{- range .Values.env }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- /* Each variable once: `env` wins over `settings`, and `settings` over the chart's own. */}}
{{- define "sprawl.mergedVariables" -}}
{{- $variables := include "sprawl.ownVariables" . | fromYaml }}
{{- range $key, $value := .Values.settings }}
{{- $name := $key | replace "_" "__" | replace "." "_" | replace "-" "___" | upper }}
{{- $_ := set $variables (print "KAFKA_" $name) (include "sprawl.value" (dict "key" $key "value" $value)) }}
{{- end }}
{{- range .Values.env }}{{ $_ := unset $variables .name }}{{ end }}
{{- toJson $variables }}
{{- end }}

{{- /* No variable depends on `replicas`, or a change of size would restart all pods. kubernetes_pod.py adds the rest. */}}
{{- define "sprawl.ownVariables" -}}
{{- $pod := printf "$(POD_NAME).%s" (include "sprawl.podDomain" .) }}
CLUSTER_ID: {{ include "sprawl.clusterId" . | quote }}
POD_NODES: {{ include "sprawl.nodesPerPod" . | quote }}
{{- with include "sprawl.unsetValues" . }}
POD_UNSET_VALUES: {{ quote . }}
{{- end }}
{{- with include "sprawl.idleCores" . }}
POD_IDLE_CORES: {{ quote . }}
{{- end }}
SPRAWL_HOST: $(POD_MACHINE)
SPRAWL_PEER_HOST: {{ $pod }}
SPRAWL_SHUTDOWN_TIMEOUT_MS: "{{ mul .Values.drainSeconds 1000 }}"
XDG_CONFIG_HOME: /tmp
{{- with .Values.bucket }}
KAFKA_SPRAWL_TIER_URL: {{ quote . }}
KAFKA_REMOTE_LOG_STORAGE_SYSTEM_ENABLE: "true"
KAFKA_SPRAWL_TIER_BY_DEFAULT: "true"
{{- end }}
{{- if not .Values.existingSecret }}
SPRAWL_CLUSTER_SECRET_FILE: /run/sprawl/cluster.secret
{{- end }}

{{- $bound := list }}
{{- $advertised := list }}
{{- $protocols := list }}
{{- range $at, $_ := include "sprawl.listeners" . | fromYamlArray }}
{{- $bound = append $bound (printf "%s://0.0.0.0:%v" .kafkaName .podPort) }}
{{- $address := eq .routing "direct" | ternary (printf "%s:%v" $pod .podPort) .address }}
{{- $advertised = append $advertised (printf "%s://%s" .kafkaName $address) }}
{{- $protocols = append $protocols (printf "%s:%s" .kafkaName .protocol) }}
{{ if $at }}KAFKA_LISTENER_NAME_{{ .kafkaName }}_{{ end }}SPRAWL_ROUTING: {{ .routing }}
{{- if .trustedProxies }}
KAFKA_LISTENER_NAME_{{ .kafkaName }}_SPRAWL_TRUSTED_PROXIES: {{ join "," .trustedProxies | quote }}
{{- end }}
{{- if .tlsSecret }}
KAFKA_LISTENER_NAME_{{ .kafkaName }}_SSL_KEYSTORE_LOCATION: /etc/sprawl/tls-{{ .name }}/tls.key,/etc/sprawl/tls-{{ .name }}/tls.crt
{{- end }}
{{- end }}
KAFKA_LISTENERS: {{ join "," $bound | quote }}
KAFKA_ADVERTISED_LISTENERS: {{ join "," $advertised | quote }}
KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: {{ join "," $protocols | quote }}

{{- if .Values.tls.existingSecret }}
SPRAWL_HTTP_LISTENER: https://0.0.0.0:9644
KAFKA_SSL_KEYSTORE_LOCATION: /etc/sprawl/tls/tls.key,/etc/sprawl/tls/tls.crt
{{- if ne .Values.tls.clientAuth "none" }}
KAFKA_SSL_CLIENT_AUTH: {{ .Values.tls.clientAuth }}
KAFKA_SSL_TRUSTSTORE_LOCATION: /etc/sprawl/tls/ca.crt
{{- end }}
{{- if include "sprawl.hasLogins" . }}
SPRAWL_INSECURE: "false"
{{- end }}
{{- end }}
{{- if .Values.users.existingSecret }}
KAFKA_SASL_ENABLED_MECHANISMS: SCRAM-SHA-512
SPRAWL_INITIAL_USERS_FILE: /etc/sprawl/users/users
{{- if not .Values.tls.existingSecret }}
{{- /* Without TLS, sprawl-admin sends a password only to its own machine. */}}
SPRAWL_HTTP: 127.0.0.1:9644
{{- end }}
{{- end }}
{{- if include "sprawl.authorizes" . }}
KAFKA_AUTHORIZER_CLASS_NAME: StandardAuthorizer
POD_FIRST_SUPER_USER: "true"
{{- end }}
{{- if .Values.autoscaling.enabled }}
SPRAWL_AUTOSCALE_COMMAND: python /opt/sprawl/kubernetes_scale.py {{ include "sprawl.name" . }} {nodes}
{{- end }}
{{- end }}
