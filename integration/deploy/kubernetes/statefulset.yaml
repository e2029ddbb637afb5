# A three-member etcd-dv cluster in one namespace:
#
#   kubectl create namespace etcd
#   kubectl -n etcd apply -f integration/deploy/kubernetes/statefulset.yaml
#
# Build the image, push it to a registry that your nodes can reach, and replace
# "localhost/raftdv/etcd:3.7.5-dv" below. Peers and clients do not use TLS. The
# NetworkPolicy at the end restricts the peer port to members, if your network
# plugin enforces policies.
#
# The cluster always has three members. Scaling the StatefulSet does not add or
# remove etcd members.
apiVersion: v1
kind: Service
metadata:
  name: etcd-peers
  labels: {app: etcd-dv}
spec:
  # Each pod gets a DNS name before it is ready, because a member becomes ready
  # only after it has reached its peers.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: etcd-dv}
  ports:
    - {name: peer, port: 2380, targetPort: peer, protocol: TCP}
    - {name: peer-udp, port: 2380, targetPort: peer-udp, protocol: UDP}
---
apiVersion: v1
kind: Service
metadata:
  name: etcd-client
  labels: {app: etcd-dv}
spec:
  selector: {app: etcd-dv}
  ports:
    - {name: client, port: 2379, targetPort: client, protocol: TCP}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: etcd
  labels: {app: etcd-dv}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: etcd-dv}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: etcd
  labels: {app: etcd-dv}
spec:
  serviceName: etcd-peers
  replicas: 3
  # The first start needs two members running at once. Updates still replace one
  # pod at a time.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels: {app: etcd-dv}
  template:
    metadata:
      labels: {app: etcd-dv}
    spec:
      # Kubernetes derives variables such as ETCD_CLIENT_PORT from Service names,
      # and etcd warns about unknown ETCD_* variables.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: etcd-dv}
      containers:
        - name: etcd
          image: localhost/raftdv/etcd:3.7.5-dv
          imagePullPolicy: IfNotPresent
          # Stock images have this command too, so the image alone selects the server.
          command: [etcd]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: ETCD_NAME
              value: $(POD_NAME)
            # Use a subdirectory, because the mount point may contain lost+found.
            - name: ETCD_DATA_DIR
              value: /var/lib/etcd/data
            - name: ETCD_LISTEN_CLIENT_URLS
              value: http://0.0.0.0:2379
            - name: ETCD_ADVERTISE_CLIENT_URLS
              value: http://$(POD_NAME).etcd-peers.$(POD_NAMESPACE).svc:2379
            - name: ETCD_LISTEN_PEER_URLS
              value: http://0.0.0.0:2380
            - name: ETCD_INITIAL_ADVERTISE_PEER_URLS
              value: http://$(POD_NAME).etcd-peers.$(POD_NAMESPACE).svc:2380
            - name: ETCD_LISTEN_METRICS_URLS
              value: http://0.0.0.0:2381
            - name: ETCD_INITIAL_CLUSTER
              value: >-
                etcd-0=http://etcd-0.etcd-peers.$(POD_NAMESPACE).svc:2380,etcd-1=http://etcd-1.etcd-peers.$(POD_NAMESPACE).svc:2380,etcd-2=http://etcd-2.etcd-peers.$(POD_NAMESPACE).svc:2380
            - name: ETCD_INITIAL_CLUSTER_STATE
              value: new
            - name: ETCD_INITIAL_CLUSTER_TOKEN
              value: etcd-dv
            # The peer transport uses UDP where the network allows it, and TCP
            # otherwise.
            - name: ETCD_DV_MODE
              value: auto
            - name: ETCD_DV_FABRICS
              value: udp,stream
          ports:
            - {name: client, containerPort: 2379, protocol: TCP}
            - {name: peer, containerPort: 2380, protocol: TCP}
            - {name: peer-udp, containerPort: 2380, protocol: UDP}
            - {name: metrics, containerPort: 2381, protocol: TCP}
          startupProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 15
            failureThreshold: 8
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 1
            timeoutSeconds: 15
            failureThreshold: 3
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 8Gi}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: etcd
  labels: {app: etcd-dv}
spec:
  podSelector:
    matchLabels: {app: etcd-dv}
  policyTypes: [Ingress]
  ingress:
    # Members reach each other on the peer port, TCP and UDP.
    - from:
        - podSelector:
            matchLabels: {app: etcd-dv}
      ports:
        - {port: peer, protocol: TCP}
        - {port: peer-udp, protocol: UDP}
    # Clients and probes may come from anywhere.
    - ports:
        - {port: client, protocol: TCP}
        - {port: metrics, protocol: TCP}
