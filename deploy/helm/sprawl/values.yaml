# Number of pods. A cluster of three survives the loss of one. A change restarts no other pod. Pods that go first move
# their replicas to the others. A cluster cannot shrink to one or two pods; 0 stops all, and keeps the data.
replicas: 3

# A node uses one core. `auto`: a node for each whole core in `resources`, if each gets 1Gi of memory; one node with
# autoscaling. Pod 2 runs the nodes 2, 1002, 2002 and so on. A lower number removes no node that has data.
nodesPerPod: auto

# "0.3" keeps what charts before 0.4 did, where no value says otherwise: routing `any`, no authorizer, one node in a pod.
# Empty: a new cluster takes "0.4", and an existing one keeps its defaults. The pods store this choice on their volumes.
defaults: ""

# Name of the services and pods, if the chart is part of another. Empty: the release's name. It cannot change later.
fullnameOverride: ""

image:
  repository: sprawl
  # Empty: the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
# [{name: my-registry}]
imagePullSecrets: []

# Addresses for clients, at most five. The nodes also use the first one. Add new ones at the end.
#   name, port   A port of the service RELEASE.
#   routing      `direct`: clients go on to the pods. `any`: clients stay at the service, and each node answers for all.
#                Default: direct, but `any` with TLS, because direct needs a certificate that is also valid for
#                *.RELEASE-nodes.NAMESPACE.svc. After a change, restart the clients.
#   host         The name that clients outside use. The listener gets its own service, RELEASE-NAME, and routing `any`.
#   type         Type of that service: LoadBalancer (default), NodePort (`port` is the node port), or ClusterIP for a gateway.
#   annotations, nodePort, loadBalancerClass, loadBalancerSourceRanges, externalTrafficPolicy, ipFamilyPolicy   As in that service.
#   tlsSecret    A certificate instead of that in `tls`, for a listener with `host`.
#   trustedProxies   Addresses or ranges of the load balancer, if it sends the PROXY protocol (docs/how-to/load-balancer.md).
#   insecure     Allows `host` without TLS or without logins.
listeners:
  - {name: kafka, port: 9092}
  # - {name: outside, port: 9094, host: kafka.example.com}

# Kubernetes secret with the cluster's secret under the key `secret`: `head -c 32 /dev/urandom | base64`. Empty: the first
# pod creates it. For this, the pods may create secrets in their namespace. To rotate it: docs/how-to/leaked-credential.md.
existingSecret: ""

# Certificate for clients and for the HTTP API: a secret with tls.key and tls.crt, for example from cert-manager. The
# certificate must be valid for RELEASE.NAMESPACE.svc. With `clientAuth: required`, clients log in with certificates that the
# secret's ca.crt has signed. The nodes' certificate must then also be valid for clients.
tls:
  existingSecret: ""
  clientAuth: none

# First users with passwords: a secret with the key `users`, one NAME:PASSWORD per line. A new cluster reads it once. Later,
# use `sprawl-admin user`. The user in the first line is the super user, unless `settings` has super.users. In the pods,
# `sprawl-admin` logs in as the super user, so keep that password in the secret up to date.
users:
  existingSecret: ""

# true: clients need ACLs. false: each client may do everything. `auto`: true if there are `users`.
authorizer: auto

# Topics, ACLs, quotas and groups' settings (docs/how-to/topics-in-git.md), as YAML or from `--set-file apply.file=FILE`.
# The job RELEASE-apply applies them after each install and upgrade. `prune` removes what the file claims and does not list.
apply:
  file:
  prune: false

# The cluster's id, 22 characters. Empty: derived from the release's name and namespace.
clusterId: ""

# Broker settings with Kafka's names; docs/configuration.md lists them. By default, topics have three replicas and
# min.insync.replicas=2, or less with fewer pods. Lists may be YAML lists: {super.users: [User:admin, User:ops]}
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
# Before that, a pod waits until the cluster can do without it, or moves its replicas away if `replicas` was lowered. It
# has the longer of these two times for either. Then the pod stops, whatever the harm.
stopWaitSeconds: 900
leaveSeconds: 21600

# The name of a pod. Adds the pod RELEASE-recovery with its volume (docs/inside/containers.md#a-lost-majority).
recoveryOf: ""

# Such as s3://bucket/prefix. Gives each new topic the cloud tier, and the cluster a backup (docs/tiers.md).
bucket: ""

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

# For a node on each core, raise the memory limit with the cores: 1Gi for each.
resources:
  requests: {cpu: "1", memory: 1Gi}
  limits: {memory: 2Gi}

# For the Prometheus operator.
serviceMonitor:
  enabled: false
  interval: 15s

nodeSelector: {}
tolerations: []

# Merged into the template of the pods. Items of lists are merged by `name`; lists without names are replaced.
# {spec: {priorityClassName: high, containers: [{name: sprawl, livenessProbe: {timeoutSeconds: 10}}]}}
podOverlay: {}
