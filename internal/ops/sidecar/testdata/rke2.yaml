# The shape of the static pod that RKE2 writes. Its configuration file is like that of k3s.
apiVersion: v1
kind: Pod
metadata: {name: etcd, namespace: kube-system}
spec:
  hostNetwork: true
  containers:
  - name: etcd
    command: [etcd]
    args: [--config-file=testdata/k3s-config]
