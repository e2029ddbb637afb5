//go:build long

package kubernetes

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/internal/dev/toolchain"
)

// previousEtcd is the version of etcd that kubeadm 1.34 installs.
const previousEtcd = "3.6.5"

// TestDocumentedMigrationToEtcdDVAndBackWorks follows the instructions in docs/operators/kubernetes.md. It
// migrates kubeadm's etcd 3.6 to etcd-dv, runs "kubeadm upgrade", and returns to stock etcd. It
// also makes the mistakes that the document warns of.
func TestDocumentedMigrationToEtcdDVAndBackWorks(t *testing.T) {
	requirePrograms(t, "etcdctl", "ldd")
	page, err := os.ReadFile(repository + "/docs/operators/kubernetes.md")
	must(t, err)
	s := newSite(t, members, buildPreviousEtcd(t))
	api := startStacked(s.members[0])
	api.create(configMaps, object("before-swap"))

	// Take the image name from the ClusterConfiguration in the documentation, as kubeadm interprets
	// it.
	section := regexp.MustCompile("(?s)```yaml\n(.*?) *```").FindSubmatch(page)[1]
	api.configure(regexp.MustCompile(`(?m)^   `).ReplaceAllString(string(section), ""))
	images, err := api.kubeadm("config images list --config=" + kubeadmConfig)
	must(t, err)
	image := regexp.MustCompile(`\S+/etcd:\S+`).FindString(images)
	if filepath.Base(image) != filepath.Base(s.dvImage) {
		t.Fatalf("kubeadm asks for the image %q, but the project builds %q", image, s.dvImage)
	}
	s.binaries[image] = s.binaries[s.dvImage]

	old := map[*node][]byte{}
	for _, n := range s.leaderLast() {
		old[n] = n.read(manifestPath(etcd))
		n.setImage(image)
		s.restartMember(n)
		n.awaitMember()
	}
	s.awaitStorageVersion("3.7.0")
	poll.NoError(t, "the API server is ready", func() error { return api.get("/readyz", nil) })
	api.create(configMaps, object("after-swap"))
	s.checkKubeadmUpgrade(api, image)
	s.checkOldManifestFails(s.members[1], old[s.members[1]])

	for _, command := range regexp.MustCompile(`(?m)^ +etcdctl (downgrade .*)`).FindAllSubmatch(page, -1) {
		api.etcdctl(string(command[1]))
	}
	s.awaitStorageVersion("3.6.0")
	for _, n := range s.leaderLast() {
		n.write(manifestPath(etcd), old[n])
		s.restartMember(n)
		n.awaitMember()
	}
	if status := api.etcdctl("endpoint status --cluster"); strings.Count(status, ", "+previousEtcd+", ") != members {
		t.Errorf("not all members run etcd %s:\n%s", previousEtcd, status)
	}
	poll.NoError(t, "the API server finds all objects", func() error {
		return errors.Join(api.get(configMaps+"/before-swap", nil), api.get(configMaps+"/after-swap", nil))
	})
	api.create(configMaps, object("after-going-back"))
}

// buildPreviousEtcd builds stock etcd at previousEtcd, in a module of its own.
func buildPreviousEtcd(t *testing.T) string {
	const server = "go.etcd.io/etcd/server/v3"
	dir := t.TempDir()
	must(t, os.WriteFile(dir+"/go.mod", []byte("module previous\n"), 0o600))
	if _, err := toolchain.Go(t.Context(), dir, "get", server+"@v"+previousEtcd); err != nil {
		testenv.SkipOrFail(t, err.Error(), testenv.Modules())
	}
	_, err := toolchain.Go(t.Context(), dir, "build", "-mod=mod", "-o", "etcd", server)
	must(t, err)
	return dir + "/etcd"
}

func (n *node) etcdctl(args string) string {
	n.t.Helper()
	dir := n.path(pki + "/etcd")
	out, err := n.run(slices.Concat([]string{
		"etcdctl", "--cacert=" + dir + "/ca.crt", "--cert=" + dir + "/healthcheck-client.crt", "--key=" + dir + "/healthcheck-client.key",
	}, strings.Fields(args))...)
	must(n.t, err)
	return out
}

func (s *site) awaitStorageVersion(want string) {
	s.t.Helper()
	for _, n := range s.members {
		n.await(etcd, func() error {
			status, err := n.memberStatus()
			if err == nil && status.StorageVersion != want {
				err = fmt.Errorf("the storage version is %s, want %s", status.StorageVersion, want)
			}
			return err
		})
	}
}

// checkOldManifestFails restores a 3.6 manifest without a downgrade, checks that etcd refuses to
// start, and recovers the member as documented.
func (s *site) checkOldManifestFails(n *node, old []byte) {
	current := n.read(manifestPath(etcd))
	n.write(manifestPath(etcd), old)
	s.restartMember(n)
	poll.NoError(s.t, "etcd "+previousEtcd+" refuses the data of 3.7", func() error {
		if n.processes[etcd].Running() {
			return errors.New("etcd is still running")
		}
		return nil
	})
	if tail := n.logTail(etcd); !strings.Contains(tail, `version \"3.7.0\" is not supported`) {
		s.t.Fatalf("etcd %s exited for another reason than the version of its data:\n%s", previousEtcd, tail)
	}
	n.write(manifestPath(etcd), current)
	s.restartMember(n)
	n.awaitMember()
}

// checkKubeadmUpgrade checks that "kubeadm upgrade" accepts and keeps image, and
// that it rejects a tag that is not a version.
func (s *site) checkKubeadmUpgrade(api *server, image string) {
	api.register()
	// kubeadm runs cp to back up etcd's data, with /dev/null as its input.
	api.install("cp")
	api.write(os.DevNull, nil)
	_, err := api.kubeadm("init phase upload-config all --config=" + kubeadmConfig + " --kubeconfig=" + kubeconfig)
	must(s.t, err)
	// The manifests must match the configuration, or kubeadm waits for a kubelet to restart the pods.
	api.initPhases("kubeconfig kubelet", "control-plane all", "etcd local")
	const upgrade = "upgrade node phase control-plane --certificate-renewal=false --kubeconfig=" + kubeconfig

	api.setImage("example.com/etcd:devel")
	if out, err := api.kubeadm(upgrade); err == nil || !strings.Contains(out, `could not parse "devel" as version`) {
		s.t.Errorf("kubeadm upgrade did not reject the tag devel:\n%s", out)
	}
	api.setImage(image)
	out, err := api.kubeadm(upgrade)
	must(s.t, err)
	if got := api.container(etcd).Image; got != image {
		s.t.Errorf("kubeadm upgrade replaced the image %s with %s:\n%s", image, got, out)
	}
}

// register creates what "kubeadm upgrade" expects of a node with a kubelet: the
// Node, the kubelet's configuration, and the mirror pods.
func (s *server) register() {
	s.create("/api/v1/nodes", fmt.Sprintf(`{"metadata": {"name": %q, "labels": {"node-role.kubernetes.io/control-plane": ""}}}`, s.name))
	s.write("/var/lib/kubelet/instance-config.yaml", []byte(`{"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
		"containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock"}`))
	for _, component := range []string{etcd, apiServer, controllerManager, "kube-scheduler"} {
		s.create("/api/v1/namespaces/kube-system/pods", fmt.Sprintf(`{
			"metadata": {"name": "%[1]s-%[2]s", "labels": {"component": %[1]q, "tier": "control-plane"}, "annotations": {
				"kubernetes.io/config.mirror": "0", "kubernetes.io/config.hash": "0",
				"kubeadm.kubernetes.io/etcd.advertise-client-urls": %[3]q,
				"kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint": "%[4]s:6443"}},
			"spec": {"nodeName": %[2]q, "containers": [{"name": %[1]q, "image": %[1]q}]}}`, component, s.name, s.clientURL(), s.address()))
	}
}

// install copies a binary of this machine and its shared libraries to the node.
func (n *node) install(program string) {
	path, err := exec.LookPath(program)
	must(n.t, err)
	libraries, _ := exec.CommandContext(n.t.Context(), "ldd", path).Output() // ldd fails for a static binary
	for _, file := range append(regexp.MustCompile(`/\S+`).FindAllString(string(libraries), -1), path) {
		data, err := os.ReadFile(file)
		must(n.t, err)
		n.write(file, data)
		must(n.t, os.Chmod(n.path(file), 0o700))
	}
}
