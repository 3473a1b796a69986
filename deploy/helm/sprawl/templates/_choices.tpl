{{- /* Decides what the values leave open. */}}

{{- /* The number of pods, which a stopped cluster keeps. Refuses a smaller number if the pods cannot leave safely. */}}
{{- define "sprawl.size" -}}
{{- $name := include "sprawl.name" . }}
{{- $wanted := int .Values.replicas }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 | int }}
{{- $present := $running | default (lookup "v1" "ConfigMap" .Release.Namespace (print $name "-size") | dig "data" "replicas" 1) | int }}
{{- if and $wanted (lt $wanted $present) (not .Values.autoscaling.enabled) }}
{{- if lt $wanted 3 }}
{{- fail (printf "replicas=%d: too few pods would remain for the replicas of partitions and the metadata quorum. Keep replicas=%d, or copy the topics to a smaller release with `sprawl-admin link`" $wanted (min $present 3)) }}
{{- end }}
{{- if not $running }}
{{- fail (printf "replicas=%d: the pods are stopped, so they cannot move their replicas away. Upgrade with replicas=%d, wait for `kubectl rollout status statefulset/%s`, then scale in" $wanted $present $name) }}
{{- end }}
{{- end }}
{{- $wanted | default $present }}
{{- end }}

{{- define "sprawl.hasLogins" -}}
{{- if or .Values.users.existingSecret (and .Values.tls.existingSecret (eq .Values.tls.clientAuth "required")) }}true{{ end }}
{{- end }}

{{- define "sprawl.authorizes" -}}
{{- if not (kindIs "bool" .Values.authorizer) }}
{{- if .Values.users.existingSecret }}true{{ end }}
{{- else if .Values.authorizer }}
{{- if not (include "sprawl.hasLogins" .) }}
{{- fail "authorizer=true requires authentication: set users.existingSecret, or tls.existingSecret and tls.clientAuth=required" }}
{{- end }}true
{{- end }}
{{- end }}

{{- /* The values that a cluster with the defaults of chart 0.3 must set, and has not (kubernetes_pod.py). */}}
{{- define "sprawl.unsetValues" -}}
{{- $unset := list }}
{{- range .Values.listeners | default (list dict) }}
{{- if not (or .host .routing) }}{{ $unset = list "`routing: any` in each listener" }}{{ end }}
{{- end }}
{{- if not (kindIs "bool" .Values.authorizer) }}{{ $unset = append $unset "`authorizer: false`" }}{{ end }}
{{- if eq (.Values.nodesPerPod | default "auto" | toString) "auto" }}{{ $unset = append $unset "`nodesPerPod: 1`" }}{{ end }}
{{- join ", " $unset }}
{{- end }}

{{- /* A quantity of Kubernetes as a whole number, rounded down. */}}
{{- define "sprawl.quantity" -}}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) }}
{{- $factors := dict "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- mulf (trimSuffix $unit (toString .)) (get $factors $unit | default 1) | int64 }}
{{- end }}

{{- define "sprawl.cores" -}}
{{- $resources := .Values.resources | default dict }}
{{- include "sprawl.quantity" (dig "requests" "cpu" (dig "limits" "cpu" 1 $resources) $resources) }}
{{- end }}

{{- define "sprawl.nodesPerPod" -}}
{{- $nodes := .Values.nodesPerPod | default "auto" | toString }}
{{- if ne $nodes "auto" }}
{{- if and .Values.autoscaling.enabled (ne $nodes "1") }}
{{- fail "autoscaling requires one broker per pod: set nodesPerPod=1, or autoscaling.enabled=false" }}
{{- end }}
{{- $nodes }}
{{- else if .Values.autoscaling.enabled }}1
{{- else }}
{{- $resources := .Values.resources | default dict }}
{{- $bytes := include "sprawl.quantity" (dig "limits" "memory" "64Gi" $resources) }}
{{- min (include "sprawl.cores" .) (div $bytes 1073741824) 64 | max 1 }}
{{- end }}
{{- end }}

{{- /* Says why `nodesPerPod: auto` leaves cores without a node; empty if it does not. */}}
{{- define "sprawl.idleCores" -}}
{{- $nodes := include "sprawl.nodesPerPod" . | int }}
{{- $cores := include "sprawl.cores" . | int }}
{{- if and (lt $nodes $cores) (eq (.Values.nodesPerPod | default "auto" | toString) "auto") -}}
Each pod has {{ $cores }} cores, but its brokers use only {{ $nodes }}, because
{{- if .Values.autoscaling.enabled }} autoscaling requires one broker per pod. Request one core
{{- else if eq $nodes 64 }} that is the limit. Use more pods
{{- else }} each broker needs 1Gi of memory. Set resources.limits.memory={{ min $cores 64 }}Gi
{{- end }}
{{- end }}
{{- end }}

{{- define "sprawl.httpPorts" -}}
{{- range $node := until (include "sprawl.nodesPerPod" . | int) }}
- {name: http{{ if $node }}-{{ $node }}{{ end }}, port: {{ add 9644 $node }}}
{{- end }}
{{- end }}

{{- /*
The listeners, each also with protocol, routing, podPort, kafkaName and address. Their ports in a pod are 100 apart,
because each further node takes the next port. The first listener has the name of its protocol.
*/}}
{{- define "sprawl.listeners" -}}
{{- $names := list "http" "gossip" "nodes" "plaintext" "ssl" }}
{{- $ports := list 9644 }}
{{- $mayGoDirect := not (hasKey (.Values.settings | default dict) "advertised.listeners") }}
{{- range $at, $listener := .Values.listeners | default (list (dict "name" "kafka" "port" 9092)) }}
{{- $encrypts := or .tlsSecret $.Values.tls.existingSecret }}
{{- if has .name $names }}
{{- fail (printf "listener %s: this name is taken, choose another one" .name) }}
{{- else if not .host }}
{{- if has (int .port) $ports }}{{ fail (printf "listener %s: port %v is taken, choose another one" .name .port) }}{{ end }}
{{- $ports = append $ports (int .port) }}
{{- else if not $at }}
{{- fail (printf "listener %s: the first listener carries inter-broker traffic, and cannot have a host. Put {name: kafka, port: 9092} before it" .name) }}
{{- else if eq (.routing | default "any") "direct" }}
{{- fail (printf "listener %s: external clients cannot reach individual pods. Remove `routing: direct`" .name) }}
{{- else if not (or .insecure (and $encrypts (include "sprawl.hasLogins" $))) }}
{{- fail (printf "listener %s would be exposed without TLS or authentication: set tls.existingSecret and users.existingSecret, or accept the risk with `insecure: true`" .name) }}
{{- end }}
{{- $names = append $names .name }}
{{- $protocol := print (empty $.Values.users.existingSecret | ternary "" "SASL_") (empty $encrypts | ternary "PLAINTEXT" "SSL") }}
- {{ dict
      "protocol" $protocol
      "routing" (and $mayGoDirect (not .host) (not $encrypts) | ternary "direct" "any")
      "podPort" (add 9092 (mul $at 100))
      "kafkaName" (eq $at 0 | ternary $protocol (upper .name))
      "address" (printf "%s:%v" (.host | default (include "sprawl.serviceHost" $)) .port)
    | merge (deepCopy $listener) | toJson }}
{{- end }}
{{- end }}

{{- /* Merges `overlay` into `base`, in place. A null removes a field. Items of lists are merged by their names. */}}
{{- define "sprawl.overlay" -}}
{{- range $key, $new := .overlay }}
{{- $old := get $.base $key }}
{{- if kindIs "invalid" $new }}
{{- $_ := unset $.base $key }}
{{- else if and (kindIs "map" $old) (kindIs "map" $new) }}
{{- include "sprawl.overlay" (dict "base" $old "overlay" $new) }}
{{- else if and (kindIs "slice" $old) (kindIs "map" (first $old)) (hasKey (first $old) "name") }}
{{- $byName := dict }}
{{- range $old }}{{ $_ := set $byName .name . }}{{ end }}
{{- range $new }}
{{- if hasKey $byName (required (printf "podOverlay: each item of %s needs a name" $key) .name) }}
{{- include "sprawl.overlay" (dict "base" (get $byName .name) "overlay" .) }}
{{- else }}
{{- $_ := set $.base $key (append (get $.base $key) .) }}
{{- end }}
{{- end }}
{{- else }}
{{- $_ := set $.base $key $new }}
{{- end }}
{{- end }}
{{- end }}
