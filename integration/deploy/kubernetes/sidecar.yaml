# Runs the failover sidecar on each kubeadm control-plane node, without changing
# or restarting etcd. Remove --dry-run once the logs show the decisions that you
# expect. The sidecar documentation also covers RKE2.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: raftdv-sidecar
  namespace: kube-system
spec:
  selector:
    matchLabels: {app: raftdv-sidecar}
  template:
    metadata:
      labels: {app: raftdv-sidecar}
    spec:
      nodeSelector: {node-role.kubernetes.io/control-plane: ""}
      tolerations:
        - {key: node-role.kubernetes.io/control-plane, operator: Exists, effect: NoSchedule}
      priorityClassName: system-node-critical
      automountServiceAccountToken: false
      # The sidecar finds the etcd process by its peer port and reads the
      # certificates through that process. Firewalls must allow UDP port 2381
      # between the nodes.
      hostNetwork: true
      hostPID: true
      containers:
        - name: sidecar
          image: localhost/raftdv/etcd:3.7.5-dv
          imagePullPolicy: IfNotPresent
          command:
            - raftdv
            - sidecar
            - --from-manifest=/etc/kubernetes/manifests/etcd.yaml
            - --listen-metrics=127.0.0.1:2384
            - --dry-run
          # There is no CPU limit, because a sidecar that is scheduled late stops
          # acting.
          resources:
            requests: {cpu: 20m, memory: 64Mi}
          securityContext:
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              add: [SYS_PTRACE, DAC_READ_SEARCH, BPF, PERFMON] # BPF and PERFMON detect disk stalls
          volumeMounts:
            - {name: manifests, mountPath: /etc/kubernetes/manifests, readOnly: true}
      volumes:
        - {name: manifests, hostPath: {path: /etc/kubernetes/manifests}}
