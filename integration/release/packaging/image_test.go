//go:build long

package packaging

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/dev/golden"

	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

const (
	image = "localhost/raftdv-test:image"
	// buildTimeout bounds the image build, which compiles the etcd server and both of etcd's tools.
	buildTimeout = 18 * time.Minute
	// waitTimeout bounds each wait for a cluster to reach a state.
	waitTimeout = time.Minute
	// grace is a member's shutdown grace period in seconds, the same as in the examples.
	grace = 30
)

// A rig is a container engine together with a network of hosts.
type rig struct {
	*Engine
	hosts []*Host
}

func newRig(t *testing.T) *rig {
	t.Helper()
	testenv.Require(t, append(testenv.Programs("buildah", "podman", "crun", "conmon", "unshare", "nsenter", "ip", "nft", "git", "make"), testenv.Root())...)
	hub, hosts, err := NewHub(t.Context(), 3)
	if err != nil {
		testenv.SkipOrFail(t, "cannot create the test network: "+err.Error(), testenv.Bridges()...)
	}
	t.Cleanup(func() {
		for _, h := range hosts {
			h.Close()
		}
		hub.Close()
	})
	e, err := NewEngine(t.TempDir(), hub)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		// The test's own context is already canceled during cleanup.
		ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
		defer cancel()
		if err := e.Clear(ctx); err != nil {
			t.Error(err)
		}
	})
	return &rig{e, hosts}
}

// This test builds the image from the Dockerfile and runs each deployment in docs/examples with it.
func TestImageRunsExampleDeployments(t *testing.T) {
	r := newRig(t)
	ctx, cancel := context.WithTimeout(t.Context(), buildTimeout)
	defer cancel()
	volumes, err := r.GoBase(ctx, false)
	if err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	if err := r.Build(ctx, checkout(t), image, volumes); err != nil {
		t.Fatal(err)
	}
	t.Logf("built in %v", time.Since(began).Round(time.Second))
	t.Run("layout", func(t *testing.T) { testLayout(t, r) })
	t.Run("compose", func(t *testing.T) { testCompose(t, r) })
	t.Run("statefulset", func(t *testing.T) { testStatefulSet(t, r) })
	t.Run("member", func(t *testing.T) { testMember(t, r) })
	t.Run("shared memory", func(t *testing.T) { testSharedMemory(t, r) })
	t.Run("static pod", func(t *testing.T) { testStaticPod(t, r) })
}

// checkout returns a copy of the working tree with its git history and uncommitted changes, but
// without build output.
func checkout(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "dv")
	run(t, "git", "clone", "-q", "--no-hardlinks", ".", dir)
	run(t, "git", "-C", dir, "rm", "-q", "-r", ".")
	for name := range strings.SplitSeq(strings.TrimSuffix(run(t, "git", "ls-files", "-z", "-co", "--exclude-standard"), "\x00"), "\x00") {
		info, err := os.Stat(filepath.Join(root, name))
		if os.IsNotExist(err) {
			continue // deleted but not yet committed
		}
		text, err2 := os.ReadFile(filepath.Join(root, name))
		to := filepath.Join(dir, name)
		err3 := os.MkdirAll(filepath.Dir(to), 0o755)
		if err := cmp.Or(err, err2, err3); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(to, text, info.Mode()); err != nil {
			t.Fatal(err)
		}
	}
	run(t, "git", "-C", dir, "reset", "-q")
	return dir
}

func testLayout(t *testing.T, r *rig) {
	err := r.Mounted(t.Context(), image, func(dir string) error {
		lines, err := Layout(dir)
		if err != nil {
			return err
		}
		const licenses = "/usr/share/doc/raftdv/THIRD-PARTY"
		lines = slices.DeleteFunc(lines, func(line string) bool { return strings.Contains(line, licenses+"/") })
		for _, name := range []string{"etcd-dv", "raftdv", "etcdctl", "etcdutl"} {
			if err := checkLicenses(filepath.Join(dir, "usr/local/bin", name), filepath.Join(dir, licenses)); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		golden.Compare(t, "testdata/image.txt", strings.Join(lines, "\n")+"\n")
		return CheckPrograms(filepath.Join(dir, "usr/local/bin"))
	})
	if err != nil {
		t.Error(err)
	}
	got, err := r.Inspect(t.Context(), image)
	if err != nil {
		t.Fatal(err)
	}
	want := ImageConfig{
		ExposedPorts: map[string]struct{}{"2379/tcp": {}, "2380/tcp": {}, "2380/udp": {}},
		Env:          []string{"PATH=/usr/local/bin"}, Cmd: []string{"/usr/local/bin/etcd-dv"}, WorkingDir: "/var/lib/etcd/",
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("image configuration = %+v, want %+v", got, want)
	}
}

// testCompose runs each service of compose.yaml on its own host, behind the documented firewall.
func testCompose(t *testing.T, r *rig) {
	services, err := ReadManifest(t.Context(), checker(t), "compose", filepath.Join(root, "docs/examples/compose/compose.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	rules := documentedFirewall(t)
	for _, h := range r.hosts {
		if err := h.Firewall(t.Context(), rules); err != nil {
			t.Fatal(err)
		}
	}
	members := r.start(t, r.hosts, services, nil, nil)
	for _, m := range members {
		awaitContainers(t, members, "member is healthy", func(ctx context.Context) error {
			_, err := m.Exec(ctx, m.Check...)
			return err
		})
	}
	writeAndRead(t, members, "one")
	waitForRoute(t, members, "udp")

	// Negative control: the reported route must change when UDP is blocked.
	blocked := members[1]
	const first = "iif lo accept"
	if err := blocked.Host.Firewall(t.Context(), strings.Replace(rules, first, "udp dport 2380 drop; "+first, 1)); err != nil {
		t.Fatal(err)
	}
	awaitContainers(t, members, "route falls back to stream", func(ctx context.Context) error { return checkRoute(ctx, blocked, "stream") })
	writeAndRead(t, members, "two")
	checkDownReason(t, blocked, members)
	if err := blocked.Host.Firewall(t.Context(), rules); err != nil {
		t.Fatal(err)
	}
	waitForRoute(t, members, "udp")

	members[0].checkEtcdCompatibility(t)
	members[0].runDocumentedCommands(t)
	stopAll(t, members)
	for _, h := range r.hosts {
		if err := h.Firewall(t.Context(), ""); err != nil {
			t.Fatal(err)
		}
	}
}

// checkDownReason waits until the member whose UDP traffic is blocked reports that its UDP link is
// down, with a reason that the runbook explains.
func checkDownReason(t *testing.T, blocked *Container, members []*Container) {
	t.Helper()
	page, err := os.ReadFile(runbook)
	if err != nil {
		t.Fatal(err)
	}
	awaitContainers(t, members, "status explains why udp is down", func(ctx context.Context) error {
		s, err := blocked.State(ctx)
		if err != nil {
			return err
		}
		for _, p := range s.Peers {
			for _, l := range p.Links {
				if l.Fabric == "udp" && explained(string(page), l.DownReason) {
					return nil
				}
			}
		}
		return fmt.Errorf("the runbook explains none of the reasons that %s reports: %+v", blocked.Name, s.Peers)
	})
}

// checkEtcdCompatibility verifies that the container has the same commands as etcd's image, and
// that etcdctl supports the variables that the examples use.
func (c *Container) checkEtcdCompatibility(t *testing.T) {
	t.Helper()
	ours, err := c.Exec(t.Context(), "etcd-dv", "--version")
	if err != nil || !strings.Contains(ours, "raftdv Hook: etcd server") {
		t.Errorf("etcd-dv --version: %q, %v", ours, err)
	}
	if theirs, err := c.Exec(t.Context(), "etcd", "--version"); err != nil || theirs != ours {
		t.Errorf("etcd --version: %q, %v, want %q", theirs, err, ours)
	}
	for _, args := range [][]string{{"etcdutl", "version"}, {"raftdv", "--version"}, {"raftdv", "doctor"}} {
		if _, err := c.Exec(t.Context(), args...); err != nil {
			t.Error(err)
		}
	}
	help, err := c.Exec(t.Context(), "etcdctl", "options")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range etcdctlVars {
		if flag := "--" + strings.ToLower(strings.TrimPrefix(name, "ETCDCTL_")); !strings.Contains(help, flag+" ") {
			t.Errorf("etcdctl has no %s for %s", flag, name)
		}
	}
}

// runDocumentedCommands runs the etcdctl commands from the operations guide in the container. Only
// the member's data directory is writable.
func (c *Container) runDocumentedCommands(t *testing.T) {
	t.Helper()
	page, err := os.ReadFile(operations)
	if err != nil {
		t.Fatal(err)
	}
	for command, want := range map[string]string{
		"etcdctl endpoint health --cluster":                   "http://etcd3:2379 is healthy",
		"etcdctl endpoint status --cluster --write-out=table": "RAFT APPLIED INDEX",
		"etcdctl snapshot save before.db":                     "Snapshot saved at before.db",
	} {
		if !strings.Contains(string(page), command) {
			t.Errorf("the operations guide no longer shows %s", command)
		}
		out, err := c.engine.podmanCommand(t.Context(), append([]string{"exec", c.id}, strings.Fields(command)...)...).CombinedOutput()
		if err != nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: %v: %s", command, err, out)
		}
	}
}

// testStatefulSet runs the pods of statefulset.yaml with their restricted security context, and
// requests the URLs of their probes.
func testStatefulSet(t *testing.T, r *rig) {
	all, err := ReadManifest(t.Context(), checker(t), "kubernetes", filepath.Join(root, "docs/examples/kubernetes/statefulset.yaml"))
	if err != nil || len(all) != 1 {
		t.Fatal(all, err)
	}
	var pods []ProcessSpec
	var names []string
	for i := range r.hosts {
		pod := all[0]
		pod.Name = fmt.Sprintf("etcd-%d", i)
		pod.Env = slices.Clone(pod.Env)
		for j, v := range pod.Env {
			pod.Env[j].Value = cmp.Or(map[string]string{"metadata.name": pod.Name, "metadata.namespace": "ns"}[v.Field], v.Value)
		}
		if pod.Env, err = expand(pod.Env); err != nil {
			t.Fatal(err)
		}
		pods, names = append(pods, pod), append(names, pod.Name+".etcd-peers.ns.svc")
	}
	members := r.start(t, r.hosts, pods, names, []string{
		"--read-only", "--read-only-tmpfs=false", "--user", "65532:65532", "--cap-drop", "all", "--security-opt", "no-new-privileges",
	})
	for _, m := range members {
		for _, path := range []string{"/readyz", "/livez"} {
			awaitContainers(t, members, path, func(ctx context.Context) error { return m.Host.get(ctx, "http://127.0.0.1:2381"+path) })
		}
	}
	writeAndRead(t, members, "one")
	waitForRoute(t, members, "udp")
	stopAll(t, members)
}

// get requests url from the host's network and returns an error unless the status is 200.
func (h *Host) get(ctx context.Context, url string) error {
	client := &http.Client{Transport: &http.Transport{DialContext: h.Dial, DisableKeepAlives: true}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, maxTail))
		return fmt.Errorf("GET %s: %s: %s", url, resp.Status, text)
	}
	return nil
}

// start runs one member on each host. The members resolve each other by the given host names, or by
// their own names if names is nil.
func (r *rig) start(t *testing.T, on []*Host, starts []ProcessSpec, names, args []string) (members []*Container) {
	t.Helper()
	var hosts []string
	for i, s := range starts {
		name := s.Name
		if names != nil {
			name = names[i]
		}
		hosts = append(hosts, "--add-host", name+":"+on[i].Addr)
	}
	for i, s := range starts {
		data := t.TempDir()
		if err := os.Chmod(data, 0o777); err != nil {
			t.Fatal(err)
		}
		m, err := r.Run(t.Context(), image, on[i], s, slices.Concat(hosts, args, []string{"--volume", data + ":/var/lib/etcd"})...)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if t.Failed() {
				t.Logf("%s:\n%s", m.Name, m.Logs(context.Background()))
			}
			r.podman(context.Background(), "rm", "--force", "--time", "0", m.id)
		})
		members = append(members, m)
	}
	return members
}

// awaitContainers waits until check succeeds. If it does not, the test logs the state of the members
// and ends.
func awaitContainers(t *testing.T, members []*Container, what string, check func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()

	// The last check runs after waitTimeout, and its error should name the cause.
	checking, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()

	if err := poll.Retry(ctx, func() error { return check(checking) }); err != nil {
		for _, m := range members {
			s, _ := m.State(t.Context())
			t.Logf("%s: %+v", m.Name, s)
		}
		t.Fatalf("waiting until %s: timed out after %v: %v", what, waitTimeout, err)
	}
}

// writeAndRead writes through the first member and reads through the last.
func writeAndRead(t *testing.T, members []*Container, value string) {
	t.Helper()
	if out, err := members[0].Exec(t.Context(), "etcdctl", "put", "key", value); err != nil || out != "OK" {
		t.Fatalf("put: %q, %v", out, err)
	}
	out, err := members[len(members)-1].Exec(t.Context(), "etcdctl", "get", "key", "--print-value-only")
	if err != nil || out != value {
		t.Fatalf("get: %q, %v, want %q", out, err, value)
	}
}

// waitForRoute waits until every member reaches both peers over the transport named by path, such
// as udp.
func waitForRoute(t *testing.T, members []*Container, path string) {
	t.Helper()
	for _, m := range members {
		awaitContainers(t, members, "peers are reached over "+path, func(ctx context.Context) error { return checkRoute(ctx, m, path) })
	}
}

func checkRoute(ctx context.Context, m *Container, path string) error {
	s, err := m.State(ctx)
	if err != nil {
		return err
	}
	for _, p := range s.Peers {
		if p.Route != path {
			return fmt.Errorf("%s reaches %s over %s, want %s", m.Name, p.Member, p.Route, path)
		}
	}
	if len(s.Peers) != 2 {
		return fmt.Errorf("%s has %d peers, want 2", m.Name, len(s.Peers))
	}
	return nil
}

// stopAll verifies that every member, running as PID 1 of its container, exits cleanly on SIGTERM
// within the grace period.
func stopAll(t *testing.T, members []*Container) {
	t.Helper()
	for _, m := range members {
		if code, err := m.Stop(t.Context(), grace); err != nil || code != 0 {
			t.Errorf("%s exited with code %d, error %v; want 0", m.Name, code, err)
		}
	}
}
