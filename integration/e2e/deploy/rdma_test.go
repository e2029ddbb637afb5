//go:build long

package deploy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/hosts"
	"github.com/raftdv/dv/internal/dev/testcert"
)

const rdmaPatchFile = "integration/deploy/kubernetes/rdma.yaml"

// The nodes have no RDMA cards, so the test keeps the ordinary image and leaves out the fabric verbs.
func TestRDMAPatchOpensOnlyPortsThatNeedCertificates(t *testing.T) {
	t.Parallel()
	n := prepareKubernetes(t, "/usr/bin/etcd")
	for _, h := range n.Hosts {
		// The sample needs the ports of the control plane's etcd.
		h.Run(t, `sed -Ei 's/\b2(379|380|381)\b/3\1/g' /etc/kubernetes/manifests/*.yaml`)
	}
	startKubelets(t, n)
	members := startStatefulSet(t, n)
	put(t, members, "before")

	first := n.Hosts[0]
	storeCertificates(t, first)
	updatePeerURLs(t, members, "--peer-urls=http:")
	patchForRDMA(t, n)
	updatePeerURLs(t, members, "--peer-urls=https:")
	awaitRoute(t, members, "udp")
	put(t, members, "after")
	wantKeys(t, members, "before")

	for _, h := range n.Hosts {
		checkNodePorts(t, h)
	}

	// The original manifest does not bring its listeners to the nodes' network.
	first.Run(t, "cd /src && "+documented(t, statefulSetFile, "apply"))
	first.Await(t, "kubectl -n etcd logs etcd-2 | grep 'conflicting environment variable'")
	put(t, members[:2], "after-apply")
}

// storeCertificates creates the sample's Secret. Every node can use the certificates, and those of a
// client, in /scratch/rdma.
func storeCertificates(t *testing.T, h *hosts.Host) {
	t.Helper()
	authority := testcert.NewAuthority("deployment")
	for name, names := range map[string][]string{
		"tls":    {"etcd-client.etcd.svc", "etcd-0.etcd-peers.etcd.svc", "etcd-1.etcd-peers.etcd.svc", "etcd-2.etcd-peers.etcd.svc"},
		"client": {"10.0.0.11", "10.0.0.12", "10.0.0.13"}, // These pass etcd's check of a peer's address.
	} {
		files := authority.Files(t, names...)
		h.Copy(t, files.TrustedCAFile, "/scratch/rdma/ca.crt")
		h.Copy(t, files.CertFile, "/scratch/rdma/"+name+".crt")
		h.Copy(t, files.KeyFile, "/scratch/rdma/"+name+".key")
	}
	h.Run(t, "cd /scratch/rdma && "+documented(t, rdmaPatchFile, "create secret"))
}

// updatePeerURLs runs the sample's command that contains words for each member.
func updatePeerURLs(t *testing.T, members []member, words string) {
	t.Helper()
	command := documented(t, rdmaPatchFile, words)
	for _, m := range members {
		id := strings.TrimSpace(m.await(t, "etcdctl endpoint status | cut -d, -f2"))
		m.host.Await(t, replace(t, replace(t, command, "ID", id), "NAME", m.name))
	}
}

// patchForRDMA applies the sample, and waits until it has replaced all pods.
func patchForRDMA(t *testing.T, n *hosts.Network) {
	t.Helper()
	first := n.Hosts[0]
	for _, h := range n.Hosts {
		// This stands in for the device plugin.
		const capacity = `{"status": {"capacity": {"rdma/hca_shared_devices_a": "1"}}}`
		first.Run(t, "kubectl patch node "+h.Name+" --subresource=status --patch='"+capacity+"'")
	}

	patch := replace(t, read(t, rdmaPatchFile), "raftdv-verbs/", "raftdv/")
	first.WriteFile(t, "/root/"+rdmaPatchFile, replace(t, patch, "verbs,", ""))
	first.Run(t, documented(t, rdmaPatchFile, "delete networkpolicy"))
	first.Run(t, "cd /root && "+documented(t, rdmaPatchFile, "patch statefulset"))
	awaitRollout(t, first, image)
}

// checkNodePorts checks where the member on h listens, and whom it serves there.
func checkNodePorts(t *testing.T, h *hosts.Host) {
	t.Helper()
	const listeners = `ss -Htlnp | awk '/"etcd"/ && $4 !~ /:33(79|80|81)$/ { print $4 }' | LC_ALL=C sort | xargs`
	if got, want := h.Run(t, listeners), "*:2379 *:2380 127.0.0.1:2381"; got != want {
		t.Errorf("the member on %s listens at %s, want %s", h.Name, got, want)
	}

	const (
		asMember = "--cert tls.crt --key tls.key"
		asClient = "--cert client.crt --key client.key"
	)
	for _, c := range []struct {
		scheme string
		port   int
		flags  string
		served bool
	}{
		{"http", 2379, "", false},
		{"https", 2379, "", false},
		{"https", 2379, asClient, true},
		{"http", 2380, "", false},
		{"https", 2380, "", false},
		{"https", 2380, asClient, false},
		{"https", 2380, asMember, true},
	} {
		request := fmt.Sprintf("curl -fsS --http1.1 --insecure %s %s://%s:%d/version", c.flags, c.scheme, h.Addr, c.port)
		if _, err := h.Try("cd /scratch/rdma && " + request); (err == nil) != c.served {
			t.Errorf("%s: got the error %v, want served = %t", request, err, c.served)
		}
	}
}
