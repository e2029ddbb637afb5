# An observer on each control-plane node of kubeadm: docs/beside.md. Nothing of
# etcd is changed or restarted. Take --dry-run out when the logs say what you
# expect. For RKE2 see there.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: raftdv-beside
  namespace: kube-system
spec:
  selector:
    matchLabels: {app: raftdv-beside}
  template:
    metadata:
      labels: {app: raftdv-beside}
    spec:
      nodeSelector: {node-role.kubernetes.io/control-plane: ""}
      tolerations:
        - {key: node-role.kubernetes.io/control-plane, operator: Exists, effect: NoSchedule}
      priorityClassName: system-node-critical
      automountServiceAccountToken: false
      # It finds etcd's process by its peer port, and reads the certificates
      # through that process. The nodes' firewalls have to pass UDP 2381.
      hostNetwork: true
      hostPID: true
      containers:
        - name: observer
          image: localhost/raftdv/etcd:3.7.3-dv
          imagePullPolicy: IfNotPresent
          command:
            - raftdv
            - sidecar
            - --from-manifest=/etc/kubernetes/manifests/etcd.yaml
            - --listen-metrics=127.0.0.1:2384
            - --dry-run
          # No limit on the processor: an observer that runs late stands aside.
          resources:
            requests: {cpu: 20m, memory: 64Mi}
          securityContext:
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              add: [SYS_PTRACE, DAC_READ_SEARCH, BPF, PERFMON] # the last two see a disk that hangs
          volumeMounts:
            - {name: manifests, mountPath: /etc/kubernetes/manifests, readOnly: true}
            - {name: tracing, mountPath: /sys/kernel/tracing, readOnly: true}
      volumes:
        - {name: manifests, hostPath: {path: /etc/kubernetes/manifests}}
        - {name: tracing, hostPath: {path: /sys/kernel/tracing}}
