# What to change in statefulset.yaml for nodes whose network cards do RDMA
# (docs/rdma.md):
#
#   kubectl -n etcd patch statefulset etcd --patch-file docs/examples/kubernetes/rdma.yaml
#
# No pod can say how much memory it may lock. It has the limit of the node's
# container runtime: give that one LimitMEMLOCK=infinity in its systemd unit.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: etcd
spec:
  template:
    spec:
      # The cards' addresses are the node's.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      containers:
        - name: etcd
          # docker build --target verbs
          image: localhost/raftdv-verbs/etcd:3.7.3-dv
          env:
            - name: ETCD_DV_FABRICS
              value: verbs,udp,stream
          resources:
            # Passes /dev/infiniband on. The name is that of the example in
            # https://github.com/Mellanox/k8s-rdma-shared-dev-plugin.
            limits: {rdma/hca_shared_devices_a: 1}
