//go:build long

package kubernetes

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/internal/dev/poll"
)

const (
	// waitTimeout bounds the run time of a command.
	waitTimeout = 2 * time.Minute
	// gracePeriod is how long a kubelet waits between SIGTERM and SIGKILL.
	gracePeriod = 30 * time.Second
	// tailBytes is how much of a log is shown when a process exits unexpectedly.
	tailBytes = 4 << 10

	pki        = "/etc/kubernetes/pki"
	kubeconfig = "/etc/kubernetes/super-admin.conf"
	// kubeadmConfig is where a node keeps its configuration for kubeadm.
	kubeadmConfig = "/kubeadm.yaml"
)

// Names of the programs that run on nodes. Each except haproxy has a static pod manifest with the
// same name.
const (
	etcd              = "etcd"
	apiServer         = "kube-apiserver"
	controllerManager = "kube-controller-manager"
	haproxy           = "haproxy"
)

// A node is a network namespace and a directory that serves as its root file system.
type node struct {
	t         *testing.T
	name      string
	index     int    // index in the netns.Network
	namespace string // path of the network namespace
	root      string
	processes map[string]*cluster.Process // the latest run of each component
	// prepareEtcd, if not nil, is called before etcd starts, as described at cluster.Placement.Prepare.
	prepareEtcd func() error
}

func (n *node) address() string { return netns.Host(n.index) }

// path converts a path on the node to a path on this machine.
func (n *node) path(onNode string) string { return filepath.Join(n.root, onNode) }

func (n *node) read(onNode string) []byte {
	n.t.Helper()
	data, err := os.ReadFile(n.path(onNode))
	must(n.t, err)
	return data
}

func (n *node) write(onNode string, data []byte) {
	n.t.Helper()
	must(n.t, os.MkdirAll(filepath.Dir(n.path(onNode)), 0o700))
	must(n.t, os.WriteFile(n.path(onNode), data, 0o600))
}

// dial connects from inside the node, so a cut in the network does not separate
// the test from the node's own processes.
func (n *node) dial(ctx context.Context, address string) (net.Conn, error) {
	return netns.Inside(n.namespace, func() (net.Conn, error) { return new(net.Dialer).DialContext(ctx, "tcp", address) })
}

// run runs a command in the node's network namespace and returns its output.
func (n *node) run(command ...string) (string, error) {
	ctx, cancel := context.WithTimeout(n.t.Context(), waitTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, "nsenter", append([]string{"--net=" + n.namespace, "--"}, command...)...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s on %s: %w\n%s", strings.Join(command, " "), n.name, err, out)
	}
	return string(out), err
}

// kubeadm runs kubeadm with the node's directory as its root.
func (n *node) kubeadm(args string) (string, error) {
	return n.run(slices.Concat([]string{"kubeadm", "--rootfs=" + n.root}, strings.Fields(args))...)
}

// configure writes the node's configuration for kubeadm. etcdSection is the
// top-level key "etcd" of the ClusterConfiguration, with its value.
func (n *node) configure(etcdSection string) {
	n.t.Helper()
	version, err := n.run("kubeadm", "version", "--output=short")
	must(n.t, err)
	// kubeadm would look the version up on the Internet if none were given.
	n.write(kubeadmConfig, fmt.Appendf(nil, `apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: %s}
nodeRegistration: {name: %s, criSocket: "unix:///run/containerd/containerd.sock"}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: %s
encryptionAlgorithm: ECDSA-P256
%s
`, n.address(), n.name, regexp.MustCompile(`v[0-9.]+`).FindString(version), etcdSection))
}

// initPhases runs phases of "kubeadm init".
func (n *node) initPhases(phases ...string) {
	n.t.Helper()
	for _, phase := range phases {
		_, err := n.kubeadm("init phase " + phase + " --config=" + kubeadmConfig)
		must(n.t, err)
	}
}

func manifestPath(component string) string { return "/etc/kubernetes/manifests/" + component + ".yaml" }

// A container is the part of a static pod that the tests run.
type container struct {
	Image   string
	Command []string
}

func parseContainer(t *testing.T, manifest []byte) container {
	t.Helper()
	var pod struct {
		Spec struct{ Containers []container }
	}
	must(t, yaml.Unmarshal(manifest, &pod))
	return pod.Spec.Containers[0]
}

func (n *node) container(component string) container {
	n.t.Helper()
	return parseContainer(n.t, n.read(manifestPath(component)))
}

// setImage changes the image in the manifest of etcd, and nothing else.
func (n *node) setImage(image string) {
	n.t.Helper()
	path := manifestPath(etcd)
	n.write(path, bytes.Replace(n.read(path), []byte("image: "+n.container(etcd).Image), []byte("image: "+image), 1))
}

// startPod runs binary with the arguments in the component's manifest, overridden
// by flags. It maps the paths in the arguments to the node's directory.
func (n *node) startPod(component, binary string, flags ...string) {
	n.t.Helper()
	args := n.container(component).Command[1:]
	for _, flag := range flags {
		name, _, _ := strings.Cut(flag, "=")
		args = append(slices.DeleteFunc(args, func(arg string) bool { return strings.HasPrefix(arg, name+"=") }), flag)
	}
	command := []string{binary}
	for _, arg := range args {
		command = append(command, strings.Replace(arg, "=/", "="+n.root+"/", 1))
	}
	n.start(component, nil, command...)
}

// start runs a component in the node's network namespace until the test ends.
func (n *node) start(component string, env []string, command ...string) {
	n.t.Helper()
	var prepare func() error
	if component == etcd {
		prepare = n.prepareEtcd
	}

	p, err := cluster.StartProcess("nsenter", append([]string{"--net=" + n.namespace, "--"}, command...),
		append(env, "PATH="+os.Getenv("PATH")), n.path(component+".log"), prepare)
	must(n.t, err)
	n.t.Cleanup(func() { p.End(syscall.SIGKILL, 0) })
	n.processes[component] = p
}

// log returns the output of all runs of a component.
func (n *node) log(component string) string { return string(n.read(component + ".log")) }

func (n *node) logTail(component string) string {
	log := n.log(component)
	return log[max(0, len(log)-tailBytes):]
}

// await waits until ready returns nil. It fails the test if the component exits.
func (n *node) await(component string, ready func() error) {
	n.t.Helper()
	poll.NoError(n.t, component+" on "+n.name+" is ready", func() error {
		if !n.processes[component].Running() {
			n.t.Fatalf("%s on %s exited:\n%s", component, n.name, n.logTail(component))
		}
		return ready()
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
