# A patch to statefulset.yaml for nodes with RDMA network cards. See docs/operators/rdma.md.
#
# The pods move to their nodes' network, where no NetworkPolicy applies. Clients
# and peers therefore need certificates, and Prometheus must use the client port.
# The nodes' ports 2379 to 2381 must be free, which rules out a control plane's.
#
# A pod cannot set its own limit on locked memory and inherits that of the node's
# container runtime. Set LimitMEMLOCK=infinity in the runtime's systemd unit.
#
# 1. Store a certificate for server and client authentication. It must name
#    etcd-client.etcd.svc, and NAME.etcd-peers.etcd.svc for etcd-0 to etcd-2.
#
#   kubectl -n etcd create secret generic etcd-tls --from-file=ca.crt --from-file=tls.crt --from-file=tls.key
#
# 2. Give each member a second peer URL, or the patch makes the cluster lose its
#    quorum. "etcdctl member list" shows each ID and NAME.
#
#   kubectl -n etcd exec etcd-0 -- etcdctl member update ID --peer-urls=http://NAME.etcd-peers.etcd.svc:2380,https://NAME.etcd-peers.etcd.svc:2380
#
# 3. Delete the policy, which would shut out the members that have moved. Then
#    patch, and move your clients to https.
#
#   kubectl -n etcd delete networkpolicy etcd
#   kubectl -n etcd patch statefulset etcd --patch-file integration/deploy/kubernetes/rdma.yaml
#
# 4. When all pods have been replaced, remove each member's first URL.
#
#   kubectl -n etcd exec etcd-0 -- etcdctl member update ID --peer-urls=https://NAME.etcd-peers.etcd.svc:2380
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: etcd
spec:
  template:
    spec:
      # The RDMA devices use the node's addresses.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      containers:
        - name: etcd
          # Built from ../images/rdma.Dockerfile.
          image: localhost/raftdv-verbs/etcd:3.7.5-dv
          # Flags replace the listeners' variables. If statefulset.yaml is applied
          # again, the two conflict, and etcd exits instead of listening without TLS.
          args:
            - --listen-client-urls=https://0.0.0.0:2379
            - --listen-peer-urls=https://0.0.0.0:2380
            - --listen-metrics-urls=http://127.0.0.1:2381
          env:
            - {name: ETCD_LISTEN_CLIENT_URLS, $patch: delete}
            - {name: ETCD_LISTEN_PEER_URLS, $patch: delete}
            - {name: ETCD_LISTEN_METRICS_URLS, $patch: delete}
            # These are repeated to keep them ahead of the variables that use them.
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: ETCD_NAME
              value: $(POD_NAME)
            - name: ETCD_ADVERTISE_CLIENT_URLS
              value: https://$(POD_NAME).etcd-peers.$(POD_NAMESPACE).svc:2379
            - name: ETCD_INITIAL_ADVERTISE_PEER_URLS
              value: https://$(POD_NAME).etcd-peers.$(POD_NAMESPACE).svc:2380
            - name: ETCD_INITIAL_CLUSTER
              value: >-
                etcd-0=https://etcd-0.etcd-peers.$(POD_NAMESPACE).svc:2380,etcd-1=https://etcd-1.etcd-peers.$(POD_NAMESPACE).svc:2380,etcd-2=https://etcd-2.etcd-peers.$(POD_NAMESPACE).svc:2380
            - name: ETCD_DV_FABRICS
              value: verbs,udp,stream
            - {name: ETCD_TRUSTED_CA_FILE, value: /etc/etcd-dv/ca.crt}
            - {name: ETCD_CERT_FILE, value: /etc/etcd-dv/tls.crt}
            - {name: ETCD_KEY_FILE, value: /etc/etcd-dv/tls.key}
            - {name: ETCD_CLIENT_CERT_AUTH, value: "true"}
            - {name: ETCD_PEER_TRUSTED_CA_FILE, value: /etc/etcd-dv/ca.crt}
            - {name: ETCD_PEER_CERT_FILE, value: /etc/etcd-dv/tls.crt}
            - {name: ETCD_PEER_KEY_FILE, value: /etc/etcd-dv/tls.key}
            - {name: ETCD_PEER_CLIENT_CERT_AUTH, value: "true"}
            # A client's certificate has the same CA, and must not pass for a member's.
            - name: ETCD_PEER_CERT_ALLOWED_HOSTNAME
              value: $(POD_NAME).etcd-peers.$(POD_NAMESPACE).svc
            # Settings for etcdctl and raftdv under "kubectl exec".
            - name: ETCDCTL_ENDPOINTS
              value: $(ETCD_ADVERTISE_CLIENT_URLS)
            - {name: ETCDCTL_CACERT, value: /etc/etcd-dv/ca.crt}
            - {name: ETCDCTL_CERT, value: /etc/etcd-dv/tls.crt}
            - {name: ETCDCTL_KEY, value: /etc/etcd-dv/tls.key}
          startupProbe: {httpGet: {host: 127.0.0.1}}
          livenessProbe: {httpGet: {host: 127.0.0.1}}
          readinessProbe: {httpGet: {host: 127.0.0.1}}
          resources:
            # Exposes /dev/infiniband to the container. The resource name comes
            # from the example in
            # https://github.com/Mellanox/k8s-rdma-shared-dev-plugin.
            limits: {rdma/hca_shared_devices_a: 1}
          volumeMounts:
            - {name: tls, mountPath: /etc/etcd-dv, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: etcd-tls, defaultMode: 0440}
