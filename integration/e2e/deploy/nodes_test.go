//go:build long

package deploy

import (
	"fmt"
	"os/exec"
	"testing"

	"github.com/raftdv/dv/integration/rig/hosts"
	"github.com/raftdv/dv/internal/dev/testenv"
)

const (
	etcdManifest = "/etc/kubernetes/manifests/etcd.yaml"
	etcdPKI      = "/etc/kubernetes/pki/etcd"
	// ctrImages is the command that manages a node's images.
	ctrImages = "ctr --namespace=k8s.io images"
)

var (
	nodePrograms         = []string{"kubeadm", "kubectl", "kubelet"}
	controlPlanePrograms = []string{"kube-apiserver", "kube-controller-manager", "kube-scheduler"}
)

// kubeadmConfig takes the node's name and address, the version of Kubernetes, and etcd's initial
// cluster. The only controller manager and scheduler need no lease, which a restart of etcd would end.
const kubeadmConfig = `apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
nodeRegistration: {name: %s, criSocket: "unix:///run/containerd/containerd.sock"}
localAPIEndpoint: {advertiseAddress: %s}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: %s
encryptionAlgorithm: ECDSA-P256
etcd: {local: {extraArgs: [{name: initial-cluster, value: %q}]}}
controllerManager: {extraArgs: [{name: leader-elect, value: "false"}]}
scheduler: {extraArgs: [{name: leader-elect, value: "false"}]}
`

// kubeletUnit takes the node's address.
const kubeletUnit = `[Service]
ExecStart=/usr/bin/kubelet --config=` + testdata + `/kubelet.yaml --kubeconfig=/root/.kube/config --node-ip=%s
`

// podNetwork takes the subnet of a node's pods. The MTU is that of a typical overlay network.
const podNetwork = `{
	"cniVersion": "0.3.1", "name": "pods", "type": "bridge", "isDefaultGateway": true, "mtu": 1450,
	"ipam": {"type": "host-local", "subnet": %q}
}`

func requireKubernetes(t *testing.T) {
	t.Helper()
	hosts.Require(t)
	testenv.Require(t, testenv.Programs(nodePrograms...)...)
	testenv.Require(t, testenv.Programs(controlPlanePrograms...)...)
}

// bootNodes boots hosts that have kubeadm's certificates and the image, and whose kubelets are ready to
// start.
func bootNodes(t *testing.T, count int) *hosts.Network {
	t.Helper()
	requireKubernetes(t)
	path := imageArchive(t)
	n := boot(t, count)

	for _, h := range n.Hosts {
		copyPrograms(t, h, nodePrograms)
		version := h.Run(t, "kubeadm version --output=short | grep -o '^v[0-9.]*'")
		config := fmt.Sprintf(kubeadmConfig, h.Name, h.Addr, version, initialCluster(n, "https"))
		h.WriteFile(t, "/etc/kubeadm.yaml", config)
		h.WriteFile(t, "/etc/systemd/system/kubelet.service", fmt.Sprintf(kubeletUnit, h.Addr))
		connectPods(t, n, h)

		h.Copy(t, "testdata/containerd.toml", "/etc/containerd/config.toml")
		h.Run(t, "systemctl start containerd && "+ctrImages+" import "+path)
		packImage(t, h, "localhost/pause:1", "busybox sleep inf", "/usr/bin/busybox")
		h.LogOnFailure(t, "tail /var/log/pods/*/*/*.log")
	}

	first := n.Hosts[0]
	initPhases(t, first, "certs all", "kubeconfig all")
	first.Run(t, "install -D /etc/kubernetes/super-admin.conf /root/.kube/config")
	for _, h := range n.Hosts[1:] {
		const shared = "/etc/kubernetes/pki/{,etcd/}ca.{crt,key} /root/.kube"
		n.Run(t, "ssh m1 sudo tar -cP "+shared+" | ssh "+h.Name+" sudo tar -xP")
		initPhases(t, h, "certs all")
	}
	return n
}

// startKubernetes starts a cluster of three nodes. Each has kubeadm's static pod of etcd, whose image
// contains the given program of the hosts. The rest of the control plane runs on the first node.
func startKubernetes(t *testing.T, etcd string) (*hosts.Network, []member) {
	t.Helper()
	n := prepareKubernetes(t, etcd)
	startKubelets(t, n)
	return n, hostMembers(n, withTLS(etcdPKI))
}

// prepareKubernetes boots the nodes of startKubernetes, and writes their static pods' manifests.
func prepareKubernetes(t *testing.T, etcd string) *hosts.Network {
	t.Helper()
	n := bootNodes(t, 3)
	first := n.Hosts[0]
	imageOf := func(component string) string {
		return first.Run(t, "kubeadm config images list --config=/etc/kubeadm.yaml | grep /"+component+":")
	}

	copyPrograms(t, first, controlPlanePrograms)
	for _, program := range controlPlanePrograms {
		packImage(t, first, imageOf(program), program, "/usr/bin/"+program)
	}
	initPhases(t, first, "control-plane all")
	for _, h := range n.Hosts {
		packImage(t, h, imageOf("etcd"), "etcd", etcd)
		initPhases(t, h, "etcd local")
	}
	return n
}

// startKubelets starts the nodes of prepareKubernetes, and waits until they are ready.
func startKubelets(t *testing.T, n *hosts.Network) {
	t.Helper()
	for _, h := range n.Hosts {
		h.Run(t, "systemctl start kubelet")
	}

	first := n.Hosts[0]
	first.LogOnFailure(t, "kubectl get nodes,pods --all-namespaces --output=wide; kubectl events -A | tail -20")
	first.Await(t, "curl -fsS --insecure https://127.0.0.1:6443/readyz")
	first.Await(t, "kubectl wait --for=condition=Ready node m1 m2 m3")
}

// copyPrograms installs commands of this machine on a host.
func copyPrograms(t *testing.T, h *hosts.Host, programs []string) {
	t.Helper()
	for _, program := range programs {
		path, err := exec.LookPath(program)
		must(t, err)
		h.Copy(t, path, "/usr/bin/"+program)
	}
}

// connectPods gives h a subnet for its pods, and routes to the subnets of the other hosts.
func connectPods(t *testing.T, n *hosts.Network, h *hosts.Host) {
	t.Helper()
	for i, owner := range n.Hosts {
		subnet := fmt.Sprintf("10.1.%d.0/24", i)
		if owner == h {
			h.WriteFile(t, "/etc/cni/net.d/pods.conf", fmt.Sprintf(podNetwork, subnet))
		} else {
			h.Run(t, "ip route add "+subnet+" via "+owner.Addr)
		}
	}
}

// packImage gives a node an image that contains programs of that node, and runs command by default.
func packImage(t *testing.T, h *hosts.Host, name, command, programs string) {
	t.Helper()
	h.Run(t, fmt.Sprintf("%s/pack-image %s %q %s >/tmp/image.tar", testdata, name, command, programs))
	h.Run(t, ctrImages+" import /tmp/image.tar && rm /tmp/image.tar")
}

// initPhases runs phases of "kubeadm init".
func initPhases(t *testing.T, h *hosts.Host, phases ...string) {
	t.Helper()
	for _, phase := range phases {
		h.Run(t, "kubeadm init phase "+phase+" --config=/etc/kubeadm.yaml")
	}
}
