# A cluster of three behind one service: any node answers for all of them (sprawl.routing=any), so that clients need
# nothing but `sprawl:9092` (`sprawl.NAMESPACE.svc:9092` from other namespaces). First the secret, by which the nodes know each other:
#   kubectl create secret generic sprawl-cluster --from-literal=secret="$(head -c 32 /dev/urandom | base64)"
apiVersion: v1
kind: Service
metadata:
  name: sprawl
  labels: {app.kubernetes.io/name: sprawl}
spec:
  selector: {app.kubernetes.io/name: sprawl}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: http, port: 9644, targetPort: http}
---
# How the nodes find each other, also before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: sprawl-nodes
  labels: {app.kubernetes.io/name: sprawl}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: sprawl}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: gossip, port: 9092, targetPort: gossip, protocol: UDP}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: sprawl
  labels: {app.kubernetes.io/name: sprawl}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: sprawl}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: sprawl
  labels: {app.kubernetes.io/name: sprawl}
spec:
  serviceName: sprawl-nodes
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: sprawl}
  template:
    metadata:
      labels: {app.kubernetes.io/name: sprawl}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9644"
    spec:
      # Handing leaders over and draining take their time.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: sprawl}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: sprawl}
      containers:
        - name: sprawl
          image: sprawl:latest
          imagePullPolicy: IfNotPresent
          # The pod's number is the node's.
          command: ["/bin/sh", "-c", 'KAFKA_NODE_ID="${POD_NAME##*-}" exec python /opt/sprawl/entrypoint.py']
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            # Becomes broker.rack. Pods have this label from Kubernetes 1.35 on.
            - {name: POD_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            # Where the other nodes find this one.
            - {name: SPRAWL_HOST, value: "$(POD_NAME).sprawl-nodes"}
            - {name: SPRAWL_CLUSTER_SECRET, valueFrom: {secretKeyRef: {name: sprawl-cluster, key: secret}}}
            - {name: CLUSTER_ID, value: 4L6g3nShT-eMCtK--X86sw}
            - {name: SPRAWL_ROUTING, value: any}
            - {name: SPRAWL_SEEDS, value: "sprawl-0.sprawl-nodes:9092,sprawl-1.sprawl-nodes:9092,sprawl-2.sprawl-nodes:9092"}
            - {name: SPRAWL_EXPECTED_NODES, value: "3"}
            - {name: SPRAWL_SHUTDOWN_TIMEOUT_MS, value: "40000"}
            - {name: KAFKA_LISTENERS, value: "PLAINTEXT://0.0.0.0:9092"}
            - {name: KAFKA_ADVERTISED_LISTENERS, value: "PLAINTEXT://sprawl.$(POD_NAMESPACE).svc:9092"}
            - {name: KAFKA_DEFAULT_REPLICATION_FACTOR, value: "3"}
            - {name: KAFKA_MIN_INSYNC_REPLICAS, value: "2"}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: gossip, containerPort: 9092, protocol: UDP}
            - {name: http, containerPort: 9644}
          startupProbe:
            httpGet: {path: /startupz, port: http}
            periodSeconds: 2
            failureThreshold: 450
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
          lifecycle:
            preStop:
              exec: {command: ["sleep", "5"]}
          resources:
            requests: {cpu: "1", memory: 1Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/sprawl}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {medium: Memory}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
