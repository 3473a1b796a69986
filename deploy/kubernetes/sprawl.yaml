# Three brokers behind one service: `sprawl:9092`, or `sprawl.NAMESPACE.svc:9092` from other namespaces. First create the secret:
#   kubectl create secret generic sprawl-cluster --from-literal=secret="$(head -c 32 /dev/urandom | base64)"
# To scale, change `replicas` in both the ConfigMap and the StatefulSet.
# `python -m tools.manifests` generates this file from the Helm chart.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: sprawl
  labels:
    app.kubernetes.io/name: sprawl
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: sprawl
---
# The pods read the replica count from this ConfigMap, so that scaling does not restart them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: sprawl-size
  labels:
    app.kubernetes.io/name: sprawl
data:
  replicas: "3"
---
# A stopping pod reads the replica count to distinguish a scale-in from a restart.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: sprawl-scale
  labels:
    app.kubernetes.io/name: sprawl
rules:
  - {apiGroups: [apps], resources: [statefulsets/scale], verbs: [get], resourceNames: [sprawl]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: sprawl-scale
  labels:
    app.kubernetes.io/name: sprawl
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: sprawl-scale}
subjects:
  - {kind: ServiceAccount, name: default}
---
apiVersion: v1
kind: Service
metadata:
  name: sprawl
  labels:
    app.kubernetes.io/name: sprawl
spec:
  selector:
    app.kubernetes.io/name: sprawl
  ports:
    - {name: "kafka", port: 9092, targetPort: 9092}
    - {name: "http", port: 9644, targetPort: "http"}
---
# Gives each pod a DNS name, even before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: sprawl-nodes
  labels:
    app.kubernetes.io/name: sprawl
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: sprawl
  ports:
    - {name: kafka, port: 9092, targetPort: 9092}
    - {name: gossip, port: 9092, targetPort: gossip, protocol: UDP}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: sprawl
  labels:
    app.kubernetes.io/name: sprawl
spec:
  serviceName: sprawl-nodes
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: sprawl
  template:
    metadata:
      annotations:
        prometheus.io/port: "9644"
        prometheus.io/scheme: http
        prometheus.io/scrape: "true"
      labels:
        app.kubernetes.io/name: sprawl
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: sprawl
              topologyKey: kubernetes.io/hostname
            weight: 100
      containers:
      - command:
        - python
        - /opt/sprawl/kubernetes_pod.py
        - start
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: POD_MACHINE
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        - name: POD_ZONE
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['topology.kubernetes.io/zone']
        - name: SPRAWL_CLUSTER_SECRET
          valueFrom:
            secretKeyRef:
              key: secret
              name: sprawl-cluster
        - name: CLUSTER_ID
          value: 4L6g3nShT-eMCtK--X86sw
        - name: KAFKA_ADVERTISED_LISTENERS
          value: PLAINTEXT://sprawl.$(POD_NAMESPACE).svc:9092
        - name: KAFKA_LISTENERS
          value: PLAINTEXT://0.0.0.0:9092
        - name: KAFKA_LISTENER_SECURITY_PROTOCOL_MAP
          value: PLAINTEXT:PLAINTEXT
        - name: POD_NODES
          value: "1"
        - name: SPRAWL_HOST
          value: $(POD_MACHINE)
        - name: SPRAWL_PEER_HOST
          value: $(POD_NAME).sprawl-nodes.$(POD_NAMESPACE).svc
        - name: SPRAWL_ROUTING
          value: any
        - name: SPRAWL_SHUTDOWN_TIMEOUT_MS
          value: "40000"
        - name: XDG_CONFIG_HOME
          value: /tmp
        image: sprawl:0.11.0
        imagePullPolicy: IfNotPresent
        lifecycle:
          preStop:
            exec:
              command:
              - python
              - /opt/sprawl/kubernetes_stop.py
              - "21600"
        livenessProbe:
          httpGet:
            path: /livez
            port: http
            scheme: HTTP
          terminationGracePeriodSeconds: 60
          timeoutSeconds: 5
        name: sprawl
        ports:
        - containerPort: 9092
          name: kafka
        - containerPort: 9092
          name: gossip
          protocol: UDP
        - containerPort: 9644
          name: http
        readinessProbe:
          httpGet:
            path: /availablez
            port: http
            scheme: HTTP
          periodSeconds: 5
          timeoutSeconds: 5
        resources:
          limits:
            memory: 2Gi
          requests:
            cpu: "1"
            memory: 1Gi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 450
          httpGet:
            path: /startupz
            port: http
            scheme: HTTP
          periodSeconds: 2
          terminationGracePeriodSeconds: 60
        volumeMounts:
        - mountPath: /var/lib/sprawl
          name: data
        - mountPath: /tmp
          name: tmp
        - mountPath: /etc/sprawl/size
          name: size
          readOnly: true
      securityContext:
        fsGroup: 1000
        runAsGroup: 1000
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 21660
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/name: sprawl
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - emptyDir:
          medium: Memory
        name: tmp
      - configMap:
          name: sprawl-size
        name: size
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
