//go:build long

package deploy

import (
	"fmt"
	"testing"

	"github.com/raftdv/dv/integration/rig/hosts"
)

const statefulSetFile = "integration/deploy/kubernetes/statefulset.yaml"

// localVolume takes the name of a node.
const localVolume = `apiVersion: v1
kind: PersistentVolume
metadata: {name: %[1]s}
spec:
  capacity: {storage: 8Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /srv}
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [%[1]s]}]
`

// startStatefulSet applies the sample StatefulSet, and returns its members once they use UDP.
func startStatefulSet(t *testing.T, n *hosts.Network) []member {
	t.Helper()
	first := n.Hosts[0]
	first.Run(t, "systemd-run --setenv=HOME "+testdata+"/cluster-dns "+first.Addr)

	var members []member
	for i, h := range n.Hosts {
		h.WriteFile(t, "/root/volume.yaml", fmt.Sprintf(localVolume, h.Name))
		h.Run(t, "kubectl apply -f /root/volume.yaml")

		pod := fmt.Sprintf("etcd-%d", i)
		members = append(members, member{name: pod, host: first, prefix: "kubectl -n etcd exec " + pod + " --"})
	}

	first.Run(t, documented(t, statefulSetFile, "create namespace"))
	first.Run(t, "cd /src && "+documented(t, statefulSetFile, "apply"))
	awaitRollout(t, first, image)
	awaitRoute(t, members, "udp")
	return members
}

func TestStatefulSetSwitchesToStockEtcdAndBack(t *testing.T) {
	t.Parallel()
	const stockImage = "localhost/stock/etcd:1"

	n, _ := startKubernetes(t, "/usr/bin/etcd")
	first := n.Hosts[0]
	for _, h := range n.Hosts {
		packImage(t, h, stockImage, "etcd", "/usr/bin/etcd /usr/bin/etcdctl")
	}
	members := startStatefulSet(t, n)
	put(t, members, "before")

	setImage := documented(t, switchingPage, "set image")
	first.Run(t, replace(t, setImage, "IMAGE", stockImage))
	awaitRollout(t, first, stockImage)
	put(t, members, "between")

	first.Run(t, replace(t, setImage, "IMAGE", image))
	awaitRollout(t, first, image)
	awaitRoute(t, members, "udp")
	wantKeys(t, members, "before", "between")
	checkBackupCronJob(t, first, "before", "between")
}

// awaitRollout waits until all pods of the StatefulSet are ready, and checks their image.
func awaitRollout(t *testing.T, h *hosts.Host, want string) {
	t.Helper()
	h.Run(t, "kubectl -n etcd rollout status statefulset/etcd")
	got := h.Run(t, "kubectl -n etcd get pods -o json | jq -r '.items[].status.containerStatuses[].image' | sort -u")
	if got != want {
		t.Fatalf("the pods run %q, want %s", got, want)
	}
}
