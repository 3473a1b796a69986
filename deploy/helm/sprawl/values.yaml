# Number of nodes. A cluster of three survives the loss of one.
replicas: 3

image:
  repository: sprawl
  tag: latest
  pullPolicy: IfNotPresent

# Kubernetes secret with the cluster's secret under the key `secret`: `head -c 32 /dev/urandom | base64`. Empty: the first
# pod creates it. For this, the pods may create secrets in their namespace.
existingSecret: ""

# Certificate for clients and for the HTTP API: a secret with tls.key and tls.crt, for example from cert-manager. The
# certificate must be valid for RELEASE.NAMESPACE.svc. With `clientAuth: required`, clients log in with certificates that the
# secret's ca.crt has signed. The nodes' certificate must then also be valid for clients.
tls:
  existingSecret: ""
  clientAuth: none

# First users with passwords: a secret with the key `users`, one NAME:PASSWORD per line. A new cluster reads it once. Later,
# use `sprawl-admin user`.
users:
  existingSecret: ""

# The cluster's id, 22 characters. Empty: derived from the release's name and namespace.
clusterId: ""

# Broker settings with Kafka's names; docs/configuration.md lists them. By default, topics have three replicas and
# min.insync.replicas=2, or less with fewer nodes. Lists may be YAML lists: {super.users: [User:admin, User:ops]}
settings: {}

# Pods spread over zones, and each node gets its zone as broker.rack, so that replicas spread too. Your own broker.rack goes
# first. From Kubernetes 1.35 on, pods know their zone. Before that, or with another label, set `readNodes`: the chart then
# creates a cluster role that lets the pods read machines. An empty label turns all this off.
zones:
  label: topology.kubernetes.io/zone
  whenUnsatisfiable: ScheduleAnyway
  readNodes: false

# Seconds that a stopping node has to hand over its partitions and to complete requests.
drainSeconds: 40

# Further environment variables of the nodes, such as OTEL_EXPORTER_OTLP_ENDPOINT, and secrets or config maps with
# variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for the cloud tier.
env: []
envFrom: []

# For roles of the cloud provider: {eks.amazonaws.com/role-arn: ARN}, {iam.gke.io/gcp-service-account: ADDRESS} or
# {azure.workload.identity/client-id: ID}. Azure also needs the pod label {azure.workload.identity/use: "true"}.
serviceAccount:
  annotations: {}
podLabels: {}

# Lets the controller change the number of pods (docs/balancer.md). New clusters start with `replicas` pods. `helm upgrade`
# and syncs of Argo CD keep the present number. A cluster with a single pod gets `replicas` pods again when it restarts.
autoscaling:
  enabled: false

# Volume of each pod. Kubernetes allows no other size later. To enlarge the volumes, change the size in their claims
# (`kubectl edit pvc data-RELEASE-0` and so on), delete the stateful set without its pods (`--cascade=orphan`), and run
# `helm upgrade` with the new size and the present number of `replicas`.
storage:
  size: 20Gi
  className: ""

resources:
  requests: {cpu: "1", memory: 1Gi}
  limits: {memory: 2Gi}

# For the Prometheus operator.
serviceMonitor:
  enabled: false
  interval: 15s

nodeSelector: {}
tolerations: []
