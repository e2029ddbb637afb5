# An experiment in eight parts, each in a pod:
#
#   kubectl create namespace storm
#   kubectl -n storm create configmap storm-spec --from-file=spec.yaml=docs/examples/three-rounds.yaml
#   kubectl -n storm apply -f docs/examples/storm/job.yaml
#   kubectl -n storm wait --for=condition=complete --timeout=1h job/storm
#   kubectl -n storm apply -f docs/examples/storm/merge.yaml
#
# Image: build the Dockerfile's target "lab", push it to a registry that your nodes use, and replace
# "localhost/raftdv-lab/etcd:3.7.3-dv" below. A pod that is evicted or fails is replaced, and its part
# goes on where it ended: at most the trials that were under way are lost.
#
# Volumes that ignore fsGroup, as some NFS ones do, have to be writable for user 65532.
#
# Parts are as many as completions; the number behind --shard=auto/ is the same.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: storm-runs
  labels: {app: storm}
spec:
  # All pods write here, each to a folder of its own.
  accessModes: [ReadWriteMany]
  resources:
    requests: {storage: 1Gi}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: storm
  labels: {app: storm}
spec:
  completionMode: Indexed
  completions: 8
  parallelism: 8
  backoffLimitPerIndex: 5
  template:
    metadata:
      labels: {app: storm}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      # The trials that are under way end, and are kept.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: storm
          image: localhost/raftdv-lab/etcd:3.7.3-dv
          command:
            - raftdv-lab
            - storm
            - /spec/spec.yaml
            - --shard=auto/8
            - --jobs=2
            - --dir=/runs/part-$(JOB_COMPLETION_INDEX)
          resources:
            requests: {cpu: "2", memory: 512Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: spec, mountPath: /spec, readOnly: true}
            - {name: runs, mountPath: /runs}
      volumes:
        - name: spec
          configMap: {name: storm-spec}
        - name: runs
          persistentVolumeClaim: {claimName: storm-runs}
