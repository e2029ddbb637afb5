# Daily backups of the cluster in statefulset.yaml, of which the latest seven stay:
#
#   kubectl -n etcd apply -f integration/deploy/kubernetes/backup.yaml
#
# To make one now:
#
#   kubectl -n etcd create job --from=cronjob/etcd-backup first-backup
#
# Replace the image as in statefulset.yaml, and choose a storage class that does not
# share its fate with the members' volumes. For TLS or a password, set ETCDCTL_CACERT,
# ETCDCTL_CERT, ETCDCTL_KEY or ETCDCTL_USER from a Secret.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: etcd-backup
  labels: {app: etcd-backup}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    # Seventeen databases at etcd's default quota: seven backups, the one being written,
    # two doubtful ones, and the seven that stay from before a restore.
    requests: {storage: 40Gi}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: etcd-backup
  labels: {app: etcd-backup}
spec:
  schedule: "17 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: 3600
      backoffLimit: 3
      # A doubtful backup is saved and fails the job. Another attempt would settle nothing.
      podFailurePolicy:
        rules:
          - action: FailJob
            onExitCodes: {containerName: backup, operator: In, values: [3]}
      template:
        metadata:
          labels: {app: etcd-backup}
        spec:
          restartPolicy: Never
          enableServiceLinks: false
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: localhost/raftdv/etcd:3.7.5-dv
              imagePullPolicy: IfNotPresent
              command: [raftdv, backup, --keep=7, /backup]
              env:
                - name: POD_NAMESPACE
                  valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
                # With all members listed, one that has founded a cluster of its own is noticed.
                - name: ETCDCTL_ENDPOINTS
                  value: >-
                    http://etcd-0.etcd-peers.$(POD_NAMESPACE).svc:2379,http://etcd-1.etcd-peers.$(POD_NAMESPACE).svc:2379,http://etcd-2.etcd-peers.$(POD_NAMESPACE).svc:2379
              resources:
                requests: {cpu: 100m, memory: 64Mi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: backup, mountPath: /backup}
          volumes:
            - name: backup
              persistentVolumeClaim: {claimName: etcd-backup}
