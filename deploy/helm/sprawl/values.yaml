# Number of pods. Three pods tolerate the loss of one. Scaling restarts no other pod, and removed pods first move their
# replicas to the remaining ones. You cannot scale in to one or two pods; 0 stops all pods and keeps the data.
replicas: 3

# Brokers per pod; each uses one core. `auto` runs one per whole core in `resources`, provided that each gets 1Gi of memory,
# and only one with autoscaling. Pod 2 runs brokers 2, 1002, 2002 and so on. Lowering this never removes a broker with data.
nodesPerPod: auto

# Name of the services and pods, for use as a subchart. Defaults to the release name, and cannot be changed later.
fullnameOverride: ""

image:
  repository: sprawl
  # Defaults to the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
# Example: [{name: my-registry}]
imagePullSecrets: []

# Up to five client listeners. The first also carries inter-broker traffic, so add new ones at the end.
#   name, port   A port of the service RELEASE.
#   routing      `direct`: clients bootstrap at the service, then connect to the pods. `any`: clients use only the service,
#                and every broker serves all requests. The default is `direct`, or `any` with TLS, because `direct` needs a
#                certificate that also covers *.RELEASE-nodes.NAMESPACE.svc. Restart the clients after a change.
#   host         The hostname for external clients. The listener gets its own service, RELEASE-NAME, and routing `any`.
#   type         Type of that service: LoadBalancer (default), NodePort (`port` is the node port), or ClusterIP for a gateway.
#   annotations, nodePort, loadBalancerClass, loadBalancerSourceRanges, externalTrafficPolicy, ipFamilyPolicy   Passed to that service.
#   tlsSecret    A certificate that overrides the one in `tls`, for a listener with `host`.
#   trustedProxies   Addresses or ranges of the load balancer, if it sends the PROXY protocol (docs/how-to/load-balancer.md).
#   insecure     Allows `host` without TLS or without authentication.
listeners:
  - {name: kafka, port: 9092}
  # - {name: outside, port: 9094, host: kafka.example.com}

# A Secret with the cluster secret under the key `secret`; generate one with `head -c 32 /dev/urandom | base64`. If empty, the
# first pod creates it, so the pods get permission to create Secrets in their namespace. To rotate it, see
# docs/how-to/rotation.md.
existingSecret: ""

# TLS for the listeners and the HTTP API: a Secret with tls.key and tls.crt, for example from cert-manager. The certificate
# must cover RELEASE.NAMESPACE.svc. `clientAuth: required` enables mTLS with client certificates signed by the Secret's
# ca.crt. The brokers' certificate must then also be valid for client authentication.
tls:
  existingSecret: ""
  clientAuth: none

# Initial SCRAM users: a Secret with the key `users`, one NAME:PASSWORD per line. A new cluster reads it once; afterwards, use
# `sprawl-admin user`. The first user is the super user, unless `settings` has super.users. Inside the pods, `sprawl-admin`
# authenticates as the super user, so keep that password up to date in the Secret.
users:
  existingSecret: ""

# Enforces ACLs. With false, every client has full access. `auto` is true if `users` is set.
authorizer: auto

# Topics, ACLs, quotas and group settings (docs/how-to/topics-in-git.md), inline or from `--set-file apply.file=FILE`. The Job
# RELEASE-apply applies them after each install and upgrade. `prune` deletes resources that the file claims but does not list.
apply:
  file:
  prune: false

# The cluster ID (22 characters). By default it is derived from the release name and namespace.
clusterId: ""

# Broker settings with Kafka's names; docs/configuration.md lists them. By default, topics have three replicas and
# min.insync.replicas=2, or less with fewer pods. Lists may be YAML lists: {super.users: [User:admin, User:ops]}
settings: {}

# Spreads pods across zones and sets each broker's broker.rack to its zone, unless you set broker.rack yourself, so that
# replicas are spread too. Kubernetes 1.35 and later pass the zone to the pod. With earlier versions or another label, set
# `readNodes`, which creates a ClusterRole that lets the pods read Node objects. An empty label disables zone awareness.
zones:
  label: topology.kubernetes.io/zone
  whenUnsatisfiable: ScheduleAnyway
  readNodes: false

# Time for a stopping broker to hand over leadership and complete its requests.
drainSeconds: 40
# Before it stops, a pod waits until the cluster stays available without it, or moves its replicas away if `replicas` was
# lowered. The larger of these two values is the timeout in both cases. The pod then stops even if that is unsafe.
stopWaitSeconds: 900
leaveSeconds: 21600

# For quorum recovery: the name of a surviving pod. Adds the pod RELEASE-recovery, which mounts that pod's volume
# (docs/containers.md#a-lost-majority).
recoveryOf: ""

# Enables tiered storage for new topics, and the cluster's backup (docs/tiers.md). Example: s3://bucket/prefix
bucket: ""

# Additional environment variables for the brokers, such as OTEL_EXPORTER_OTLP_ENDPOINT, and Secrets or ConfigMaps with
# variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for tiered storage.
env: []
envFrom: []

# Annotations for a cloud IAM role: {eks.amazonaws.com/role-arn: ARN}, {iam.gke.io/gcp-service-account: ADDRESS} or
# {azure.workload.identity/client-id: ID}. Azure also needs the pod label {azure.workload.identity/use: "true"}.
serviceAccount:
  annotations: {}
podLabels: {}

# Lets the controller scale the pods (docs/balancer.md). A new cluster starts with `replicas` pods, and `helm upgrade` and
# Argo CD syncs keep the current count. A cluster with a single pod returns to `replicas` pods when it restarts.
autoscaling:
  enabled: false

# The volume of each pod. A StatefulSet's volume size is immutable, so to expand the volumes, resize their claims
# (`kubectl edit pvc data-RELEASE-0` and so on), delete the StatefulSet without its pods (`--cascade=orphan`), and run
# `helm upgrade` with the new size and the current number of `replicas`.
storage:
  size: 20Gi
  className: ""

# To run one broker per core, allow 1Gi of memory per core.
resources:
  requests: {cpu: "1", memory: 1Gi}
  limits: {memory: 2Gi}

# Creates a ServiceMonitor for the Prometheus Operator. With authentication, Prometheus logs in with `existingSecret`: a Secret
# with the keys `username` and `password` if `users` is set, and otherwise with tls.crt and tls.key. Its user needs DESCRIBE
# on the cluster.
serviceMonitor:
  enabled: false
  interval: 15s
  existingSecret: ""

nodeSelector: {}
tolerations: []

# Merged into the pod template. List items are merged by `name`; lists without names are replaced.
# Example: {spec: {priorityClassName: high, containers: [{name: sprawl, livenessProbe: {timeoutSeconds: 10}}]}}
podOverlay: {}
