{{- $name := include "sprawl.name" . }}
# The pods read the replica count from this ConfigMap, so that scaling does not restart them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-size
  labels:
    {{- include "sprawl.labels" . | nindent 4 }}
data:
  replicas: {{ include "sprawl.size" . | quote }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "sprawl.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  {{- /* With autoscaling, an upgrade keeps the present number of pods. Argo CD renders the chart without the cluster at hand,
  and would reset the number with each sync. So it gets none, and the first pod starts the others. */}}
  {{- $present := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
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
    {{- include "sprawl.overlaidPod" . | nindent 4 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.storage.size }}}}
