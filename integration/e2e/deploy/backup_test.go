//go:build long

package deploy

import (
	"fmt"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/hosts"
)

const (
	backupPage  = "docs/operators/backup.md"
	cronJobFile = "integration/deploy/kubernetes/backup.yaml"
)

// backupVolume takes the name of a node. The kubelet gives the pod's group access to the directory.
const backupVolume = `apiVersion: v1
kind: PersistentVolume
metadata: {name: backup}
spec:
  capacity: {storage: 40Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /var/backups/etcd}
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [%s]}]
`

// checkBackupTimer enables the timer on a host of installUnit, and restores what its service writes.
func checkBackupTimer(t *testing.T, h *hosts.Host, keys ...string) {
	t.Helper()
	const soon = "[Timer]\nOnActiveSec=1ms\nAccuracySec=1ms\nRandomizedDelaySec=0\n"
	h.WriteFile(t, "/etc/systemd/system/raftdv-backup.timer.d/soon.conf", soon)
	h.Run(t, "systemctl daemon-reload")
	h.Run(t, documented(t, backupPage, "systemctl enable"))
	h.Await(t, "journalctl --unit=raftdv-backup --grep='saved /var/lib/raftdv-backup/'")
	checkRestore(t, h, "/var/lib/raftdv-backup", keys)
}

// checkBackupCronJob runs the sample CronJob in the cluster of startStatefulSet, and restores what it writes.
func checkBackupCronJob(t *testing.T, h *hosts.Host, keys ...string) {
	t.Helper()
	h.WriteFile(t, "/root/backup-volume.yaml", fmt.Sprintf(backupVolume, h.Name))
	h.Run(t, "mkdir -p /var/backups/etcd && kubectl apply -f /root/backup-volume.yaml")
	h.Run(t, "cd /src && "+documented(t, cronJobFile, "apply"))
	h.Run(t, documented(t, cronJobFile, "create job"))
	h.Await(t, "kubectl -n etcd wait --for=condition=Complete job/first-backup")
	checkRestore(t, h, "/var/backups/etcd", keys)
}

// checkRestore restores the only backup in a directory of h on this machine, and looks for keys that put has written.
func checkRestore(t *testing.T, h *hosts.Host, dir string, keys []string) {
	t.Helper()
	file := "/" + t.Name() + ".db"
	h.Run(t, "cp "+dir+"/etcd-*.db /scratch"+file)

	c, err := cluster.New(t.Context(), cluster.Config{Size: 1, Binary: build(t, cluster.EtcdDV)})
	must(t, err)
	defer c.Close()
	m := c.Members()[0]
	must(t, fault.OpenSnapshot(c, scratch+file).Restore(m))
	must(t, m.Restart(t.Context()))

	cli, err := m.Client()
	must(t, err)
	defer cli.Close()
	for _, key := range keys {
		response, err := cli.Get(t.Context(), key)
		if must(t, err); response.Count != 1 {
			t.Errorf("the backup lacks the key %s", key)
		}
	}
}
