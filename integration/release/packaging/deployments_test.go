//go:build long

package packaging

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/raftdv/status"
)

// certificates writes certificates under the file names that the examples use, and returns their
// directory.
func (r *rig) certificates(t *testing.T) string {
	t.Helper()
	var addrs []net.IP
	for _, h := range r.hosts {
		addrs = append(addrs, net.ParseIP(h.Addr))
	}
	dir := t.TempDir()
	info, err := cluster.Certificates(filepath.Join(dir, "made"), addrs...)
	if err != nil {
		t.Fatal(err)
	}
	for name, from := range map[string]string{
		"ca.crt": info.TrustedCAFile, "server.crt": info.CertFile, "server.key": info.KeyFile, "peer.crt": info.CertFile, "peer.key": info.KeyFile,
	} {
		text, err := os.ReadFile(from)
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, name), text, 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// testMember runs member.yaml with TLS on three hosts that publish its ports, under the system call
// filter of etcd-dv.service.
func testMember(t *testing.T, r *rig) {
	var list []string
	for i, h := range r.hosts {
		list = append(list, fmt.Sprintf("m%d=https://%s:2380", i+1, h.Addr))
	}
	var starts []ProcessSpec
	var behind []*Host
	for i, h := range r.hosts {
		s, err := ReadManifest(t.Context(), checker(t), "compose", filepath.Join(root, "docs/examples/compose/member.yaml"),
			"HOST="+h.Addr, fmt.Sprintf("NAME=m%d", i+1), "CLUSTER="+strings.Join(list, ","))
		if err != nil {
			t.Fatal(err)
		}
		inner, err := h.NewNATNamespace(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { inner.Close() })
		starts, behind = append(starts, s...), append(behind, inner)
	}
	args := []string{"--volume", r.certificates(t) + ":/etc/etcd-dv:ro"}
	args = append(args, r.seccompArgs(t)...)
	members := r.start(t, behind, starts, nil, args)
	for _, m := range members {
		m.Status = []string{"--endpoints=https://127.0.0.1:2379", "--cacert=/etc/etcd-dv/ca.crt", "--cert=/etc/etcd-dv/server.crt", "--key=/etc/etcd-dv/server.key"}
		awaitContainers(t, members, "member is healthy", func(ctx context.Context) error {
			_, err := m.Exec(ctx, m.Check...)
			return err
		})
	}
	writeAndRead(t, members, "one")
	waitForRoute(t, members, "udp")
	for _, m := range members {
		s, err := m.State(t.Context())
		if err != nil || slices.ContainsFunc(s.Peers, func(p status.Peer) bool { return !p.TLS }) {
			t.Errorf("%s does not use TLS with all of its peers (error %v): %+v", m.Name, err, s.Peers)
		}
	}
	stopAll(t, members)

	// Negative control: the member must fail under a filter that allows too few system calls.
	calls := filepath.Join(t.TempDir(), "little.json")
	if err := SyscallFilter(t.Context(), "@default", calls); err != nil {
		t.Fatal(err)
	}
	if m, err := r.Run(t.Context(), image, behind[0], starts[0], "--security-opt", "seccomp="+calls); err == nil {
		if code, err := m.Wait(t.Context()); err != nil || code == 0 {
			t.Errorf("with only @default allowed, the member exited with code %d, error %v; want a failure", code, err)
		}
	}
}

// seccompArgs returns the podman arguments that apply the SystemCallFilter of etcd-dv.service.
func (r *rig) seccompArgs(t *testing.T) []string {
	t.Helper()
	needsSystemd(t)
	text, err := os.ReadFile(filepath.Join(root, "docs/examples/systemd/etcd-dv.service"))
	if err != nil {
		t.Fatal(err)
	}
	_, rest, ok := strings.Cut(string(text), "\nSystemCallFilter=")
	if !ok {
		t.Fatal("etcd-dv.service has no SystemCallFilter")
	}
	filter, _, _ := strings.Cut(rest, "\n")
	path := filepath.Join(t.TempDir(), "seccomp.json")
	if err := SyscallFilter(t.Context(), filter, path); err != nil {
		t.Fatal(err)
	}
	return []string{"--security-opt", "seccomp=" + path, "--security-opt", "no-new-privileges"}
}

// testSharedMemory runs the services of compose.yaml with a shared volume, under the unit's system
// call filter. The members must use shared memory although they are in separate network namespaces.
func testSharedMemory(t *testing.T, r *rig) {
	services, err := ReadManifest(t.Context(), checker(t), "compose", filepath.Join(root, "docs/examples/compose/compose.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	for i, s := range services {
		env := slices.DeleteFunc(slices.Clone(s.Env), func(v Var) bool { return v.Name == "ETCD_DV_FABRICS" })
		services[i].Env = append(env, Var{Name: "ETCD_DV_SHM_DIR", Value: "/run/shared/dv"})
		if err := CheckProcessSpec(services[i]); err != nil {
			t.Fatal(err)
		}
	}
	for _, h := range r.hosts {
		if err := h.Firewall(t.Context(), ""); err != nil {
			t.Fatal(err)
		}
	}
	members := r.start(t, r.hosts, services, nil, append(r.seccompArgs(t), "--volume", t.TempDir()+":/run/shared"))
	waitForRoute(t, members, "shm")
	writeAndRead(t, members, "one")
	stopAll(t, members)
}

// testStaticPod runs the static pod as a single-member control plane.
func testStaticPod(t *testing.T, r *rig) {
	starts, err := ReadManifest(t.Context(), checker(t), "kubernetes", filepath.Join(root, "docs/examples/kubernetes/static-pod.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	if err := r.hosts[0].Firewall(t.Context(), ""); err != nil {
		t.Fatal(err)
	}
	const mounted = "/etc/kubernetes/pki/etcd"
	members := r.start(t, r.hosts, starts, nil, []string{"--volume", r.certificates(t) + ":" + mounted + ":ro"})
	pod := members[0]
	for _, path := range []string{"/readyz", "/livez"} {
		awaitContainers(t, members, path, func(ctx context.Context) error { return pod.Host.get(ctx, "http://127.0.0.1:2381"+path) })
	}
	ctl := []string{"etcdctl", "--endpoints=https://127.0.0.1:2379", "--cacert=" + mounted + "/ca.crt", "--cert=" + mounted + "/server.crt", "--key=" + mounted + "/server.key"}
	if out, err := pod.Exec(t.Context(), append(ctl, "put", "key", "value")...); err != nil || out != "OK" {
		t.Errorf("put: %q, %v", out, err)
	}
	pod.Status = ctl[1:]
	if s, err := pod.State(t.Context()); err != nil || len(s.Peers) != 0 ||
		!slices.ContainsFunc(s.Fabrics, func(f status.Fabric) bool { return f.Name == "udp" && f.Error == "" }) {
		t.Errorf("State() = %+v, %v; want no peers and a working UDP transport", s, err)
	}
	stopAll(t, members)
}

// This test builds the Dockerfile's verbs stage on Debian. The server must load libibverbs and its
// drivers, and then fail because there is no RDMA device.
func TestRDMAImageLoadsVerbsLibrary(t *testing.T) {
	testenv.Require(t, append(testenv.Debian(), testenv.Programs("debootstrap")...)...)
	r := newRig(t)
	volumes, err := r.GoBase(t.Context(), true)
	if err != nil {
		t.Fatal(err)
	}
	if err := r.Build(t.Context(), checkout(t), image, volumes, "--target", "verbs", "--build-arg", "DEBIAN_IMAGE="+goBase); err != nil {
		t.Fatal(err)
	}
	m, err := r.Run(t.Context(), image, r.hosts[0], ProcessSpec{Command: []string{"etcd-dv", "--dv-fabrics=verbs", "--dv-mode=require"}})
	if err != nil {
		t.Fatal(err)
	}
	if code, err := m.Wait(t.Context()); err != nil || code == 0 || !strings.Contains(m.Logs(t.Context()), "this machine has no RDMA device") {
		t.Errorf("server exited with code %d, error %v; want a failure for lack of a device: %s", code, err, m.Logs(t.Context()))
	}
}
