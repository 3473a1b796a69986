{{- /* A pod with the volume, settings and credentials of one node's pod, in which no node runs. */}}
{{- with .Values.recoveryOf }}
{{- $name := include "sprawl.name" $ }}
{{- if not (regexMatch (printf "^%s-[0-9]+$" $name) .) }}
{{- fail (printf "recoveryOf=%s: specify a pod whose volume has survived, such as %s-2" . $name) }}
{{- end }}
{{- $pod := include "sprawl.overlaidPod" $ | fromYaml }}
{{- $node := first $pod.spec.containers }}
{{- $variables := list (dict "name" "POD_NAME" "value" .) }}
{{- range $node.env }}{{ if ne .name "POD_NAME" }}{{ $variables = append $variables . }}{{ end }}{{ end }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-recovery
  {{- /* The services and the budget must not select this pod. */}}
  labels: {{ set $pod.metadata.labels "app.kubernetes.io/name" "sprawl-recovery" | toJson }}
spec:
  terminationGracePeriodSeconds: 1
  {{- omit $pod.spec "terminationGracePeriodSeconds" "topologySpreadConstraints" "initContainers" "containers" "volumes" | toYaml | nindent 2 }}
  initContainers:
    {{- range $pod.spec.initContainers }}
    {{- if ne .name "size" }}
    - {{ toJson . }}
    {{- end }}
    {{- end }}
  containers:
    - command: [sleep, infinity]
      env: {{ toJson $variables }}
      {{- pick $node "name" "image" "imagePullPolicy" "securityContext" "envFrom" "resources" "volumeMounts" | toYaml | nindent 6 }}
  volumes:
    - {name: data, persistentVolumeClaim: {claimName: data-{{ . }}}}
    {{- toYaml $pod.spec.volumes | nindent 4 }}
{{- end }}
