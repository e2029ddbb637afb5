//go:build e2e

package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	grpcstatus "google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

// parentEnv makes the test binary act as the parent process that TestMembersExitWithParent kills.
// Its value is the path of the etcd binary.
const parentEnv = "RAFTDV_TEST_PARENT"

func TestMain(m *testing.M) {
	if bin := os.Getenv(parentEnv); bin != "" {
		parent(bin)
	}
	goleak.VerifyTestMain(m)
}

func program(t *testing.T, p Program) string {
	t.Helper()
	path, err := Build(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	return path
}

func newCluster(t *testing.T, cfg Config) *Cluster {
	t.Helper()
	if cfg.Binary == "" {
		cfg.Binary = program(t, Etcd)
	}
	c, err := New(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func put(t *testing.T, cli *clientv3.Client, key string) {
	t.Helper()
	poll.NoError(t, "a put of "+key+" succeeds", func() error {
		// Each attempt has its own timeout, because a put that was forwarded to a dead leader never
		// completes.
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := cli.Put(ctx, key, key)
		return err
	})
}

func count(t *testing.T, m *Member) int64 {
	t.Helper()
	cli, err := m.Client()
	if err != nil {
		t.Fatal(err)
	}
	defer cli.Close()
	resp, err := cli.Get(t.Context(), "k", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		t.Fatal(err)
	}
	return resp.Count
}

func exited(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return true
	}
	// A zombie has exited too, even if it has not been reaped.
	_, rest, _ := strings.Cut(string(stat), ") ")
	return strings.HasPrefix(rest, "Z")
}

func TestClusterSurvivesKillRestartAndPause(t *testing.T) {
	c := newCluster(t, Config{})
	cli, err := c.Client()
	if err != nil {
		t.Fatal(err)
	}
	defer cli.Close()
	put(t, cli, "k1")

	leader, err := c.Leader(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	old := leader.Pid()
	leader.Kill()
	if !exited(old) || leader.Pid() != 0 {
		t.Errorf("%s is still running after Kill: pid %d, previously %d", leader.Name, leader.Pid(), old)
	}
	if err := leader.Pause(); !errors.Is(err, ErrNotRunning) {
		t.Errorf("Pause() of a dead member = %v, want ErrNotRunning", err)
	}
	put(t, cli, "k2")
	next, err := c.Leader(t.Context())
	if err != nil || next == leader {
		t.Fatalf("Leader() after killing %s = %v, %v, want another member", leader.Name, next, err)
	}
	if err := leader.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := leader.Start(); err == nil {
		t.Error("Start() of a running member succeeded")
	}
	if n := count(t, leader); n != 2 {
		t.Errorf("%s has %d keys after its restart, want 2", leader.Name, n)
	}
	if err := next.Pause(); err != nil {
		t.Fatal(err)
	}
	put(t, cli, "k3")
	if err := next.Resume(); err != nil {
		t.Fatal(err)
	}

	var pids []int
	for _, m := range c.Members() {
		pids = append(pids, m.Pid())
	}
	c.Close()
	for _, p := range pids {
		if !exited(p) {
			t.Errorf("process %d outlived Close", p)
		}
	}
	if _, err := os.Stat(c.Dir()); err == nil {
		t.Errorf("%s outlived Close", c.Dir())
	}
}

func TestAddAndRemoveMember(t *testing.T) {
	c := newCluster(t, Config{Size: 1})
	cli, err := c.Client()
	if err != nil {
		t.Fatal(err)
	}
	defer cli.Close()
	put(t, cli, "k1")
	m, err := c.Add(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if n := count(t, m); n != 1 {
		t.Errorf("the new member has %d keys, want 1", n)
	}
	if err := c.Remove(t.Context(), m); err != nil {
		t.Fatal(err)
	}
	if n := len(c.Members()); n != 1 || m.Pid() != 0 {
		t.Errorf("after Remove: %d members and pid %d, want 1 member and pid 0", n, m.Pid())
	}
	if _, err := os.Stat(m.Dir); err == nil {
		t.Error("the removed member's directory still exists")
	}
	put(t, cli, "k2")
}

func TestTLSRequiresClientCertificate(t *testing.T) {
	c := newCluster(t, Config{Size: 1, TLS: true})
	m := c.Members()[0]
	cli, err := c.Client()
	if err != nil {
		t.Fatal(err)
	}
	defer cli.Close()
	put(t, cli, "k1")
	hc, err := m.HTTPClient()
	if err != nil {
		t.Fatal(err)
	}
	defer hc.CloseIdleConnections()
	resp, err := hc.Get(m.ClientURL + "/health")
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if f := c.Flags(); f["endpoints"] != m.ClientURL || f["cacert"] == "" || f["cert"] == "" || f["key"] == "" {
		t.Errorf("Flags() = %v, want the endpoint and all TLS flags", f)
	}
	// As a negative control, a client without a certificate must be rejected.
	c.tls.cert, c.tls.key = "", ""
	bare, err := m.HTTPClient()
	if err != nil {
		t.Fatal(err)
	}
	defer bare.CloseIdleConnections()
	if resp, err := bare.Get(m.ClientURL + "/health"); err == nil {
		resp.Body.Close()
		t.Error("a client without a certificate was accepted")
	}
}

func TestMemberKeepsDataWhenItsBinaryIsReplaced(t *testing.T) {
	c := newCluster(t, Config{Size: 1})
	m := c.Members()[0]
	cli, err := c.Client()
	if err != nil {
		t.Fatal(err)
	}
	defer cli.Close()
	put(t, cli, "k1")
	m.Stop()
	m.SetBinary(program(t, EtcdDV))
	if err := m.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	exe, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", m.Pid()))
	if err != nil || exe != m.Binary() {
		t.Errorf("the member runs %s (error %v), want %s", exe, err, m.Binary())
	}
	if n := count(t, m); n != 1 {
		t.Errorf("%d keys, want 1", n)
	}
}

func TestFailedStartCleansUp(t *testing.T) {
	dir := t.TempDir()
	_, err := New(t.Context(), Config{Binary: program(t, Etcd), Dir: dir, Args: []string{"--no-such-flag"}})
	if err == nil || !strings.Contains(err.Error(), "process exited") || !strings.Contains(err.Error(), "no-such-flag") {
		t.Errorf("New() = %v, want an error that reports the exit and includes the member's log", err)
	}
	left, err := os.ReadDir(dir)
	if err != nil || len(left) != 0 {
		t.Errorf("New() failed but left files behind: %v (error %v)", left, err)
	}
}

func TestStartTimeoutKillsProcess(t *testing.T) {
	mute := filepath.Join(t.TempDir(), "mute")
	if err := os.WriteFile(mute, []byte("#!/bin/sh\necho $$ >&2\nexec sleep 1000\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	_, err := New(t.Context(), Config{Binary: mute, Size: 1, StartTimeout: time.Second})
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("New() = %v, want a deadline error", err)
	}
	lines := strings.Fields(err.Error())
	// the error ends with the log, to which the script wrote its pid
	pid, convErr := strconv.Atoi(lines[len(lines)-1])
	if convErr != nil || !exited(pid) {
		t.Errorf("process %d outlived the failed start (%v): %v", pid, convErr, err)
	}
}

func TestConfigReportsAllErrors(t *testing.T) {
	err := Config{Binary: "/no/such/file", Size: -1, StopTimeout: -1}.Validate()
	for _, want := range []string{"make build", "Size is -1", "StopTimeout"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
	if _, err := New(t.Context(), Config{Binary: t.TempDir()}); err == nil || !strings.Contains(err.Error(), "not an executable file") {
		t.Errorf("New() with a directory as the binary = %v, want an error", err)
	}
}

func TestEnvironDropsEtcdVariables(t *testing.T) {
	t.Setenv("ETCD_NAME", "stray")
	env := strings.Join(environ(map[string]string{"ETCD_DV_MODE": "off"}), "\n")
	if strings.Contains(env, "stray") || !strings.Contains(env, "ETCD_DV_MODE=off") || !strings.Contains(env, "PATH=") {
		t.Errorf("got:\n%s", env)
	}
}

func TestFreePortReturnsUnusedPorts(t *testing.T) {
	seen := map[int]bool{}
	for range 50 {
		p, err := FreePort()
		if err != nil {
			t.Fatal(err)
		}
		defer releasePort(p)
		if seen[p] {
			t.Errorf("FreePort() returned %d twice", p)
		}
		seen[p] = true

		// Another process would make the same attempt.
		if other, err := reservePort(p); err == nil {
			other.Close()
			t.Errorf("port %d could be reserved a second time", p)
		}
	}
	for _, network := range []string{"tcp", "udp"} {
		var port int
		if network == "tcp" {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			port = l.Addr().(*net.TCPAddr).Port
		} else {
			l, err := net.ListenPacket("udp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			port = l.LocalAddr().(*net.UDPAddr).Port
		}
		if bindable(port) {
			t.Errorf("%s port %d is in use but was reported as free", network, port)
		}
	}
}

// Members must not outlive a parent that is killed before it can clean up.
func TestMembersExitWithParent(t *testing.T) {
	dir := t.TempDir()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), parentEnv+"="+program(t, Etcd), "TMPDIR="+dir)
	pidFile := filepath.Join(dir, "pid")
	cmd.Dir = dir
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var pid int
	poll.Until(t, "a member has started", func() bool {
		text, _ := os.ReadFile(pidFile)
		pid, _ = strconv.Atoi(string(text))
		return pid != 0
	})
	if exited(pid) {
		t.Error("the member exited before its parent")
	}
	cmd.Process.Signal(syscall.SIGKILL)
	cmd.Wait()
	poll.Until(t, "the member has exited", func() bool { return exited(pid) })
}

// parent runs when parentEnv is set. It starts a cluster, writes the member's pid to a file, and
// waits to be killed.
func parent(bin string) {
	c, err := New(context.Background(), Config{Binary: bin, Size: 1})
	if err != nil {
		panic(err)
	}
	if err := os.WriteFile("pid.tmp", []byte(strconv.Itoa(c.Members()[0].Pid())), 0o644); err != nil {
		panic(err)
	}
	if err := os.Rename("pid.tmp", "pid"); err != nil {
		panic(err)
	}
	<-make(chan struct{})
}

// A running cluster must stay available while its members move from http to https peer URLs one at
// a time. Afterwards all peer traffic must be encrypted.
func TestRollingMigrationToPeerTLS(t *testing.T) {
	files, err := makeTLS(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	c := newCluster(t, Config{Binary: program(t, EtcdDV), Args: []string{
		"--peer-cert-file", files.cert, "--peer-key-file", files.key, "--peer-trusted-ca-file", files.ca, "--peer-client-cert-auth",
	}})
	cli, err := c.Client()
	if err != nil {
		t.Fatal(err)
	}
	defer cli.Close()
	list, err := cli.MemberList(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range c.Members() {
		i := slices.IndexFunc(list.Members, func(l *etcdserverpb.Member) bool { return l.Name == m.Name })
		m.PeerURL = strings.Replace(m.PeerURL, "http:", "https:", 1)
		if _, err := cli.MemberUpdate(t.Context(), list.Members[i].ID, []string{m.PeerURL}); err != nil {
			t.Fatal(err)
		}
		put(t, cli, "k-updated-"+m.Name)
		m.Stop()
		put(t, cli, "k-without-"+m.Name)
		if err := m.Restart(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	for _, m := range c.Members() {
		var s status.Member
		poll.Until(t, m.Name+" reaches all peers over udp with TLS", func() bool {
			s = transportOf(t, m)
			return len(s.Peers) == 2 &&
				!slices.ContainsFunc(s.Peers, func(p status.Peer) bool { return p.Route != mesh.FabricUDP || !p.TLS })
		})
		if n := count(t, m); n != 6 {
			t.Errorf("%s has %d keys, want 6", m.Name, n)
		}
	}
}

// transportOf returns the state that an etcd-dv member serves at /debug/dv.
func transportOf(t *testing.T, m *Member) status.Member {
	hc, err := m.HTTPClient()
	if err != nil {
		t.Fatal(err)
	}
	defer hc.CloseIdleConnections()
	resp, err := hc.Get(m.WebURL() + "/debug/dv")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var all []status.Member
	if err := json.NewDecoder(resp.Body).Decode(&all); err != nil || len(all) != 1 {
		t.Fatalf("got %d transports (error %v), want 1", len(all), err)
	}
	return all[0]
}

// With etcd's authentication enabled, the admin API must require a token. The metrics listener,
// which is often open to anyone, must serve no gRPC at all.
func TestAdminAPIRequiresAuthentication(t *testing.T) {
	port, err := FreePort()
	if err != nil {
		t.Fatal(err)
	}
	metrics := fmt.Sprintf("127.0.0.1:%d", port)
	c := newCluster(t, Config{Binary: program(t, EtcdDV), Size: 1, Args: []string{"--listen-metrics-urls", "http://" + metrics}})
	cli, err := c.Client()
	if err != nil {
		t.Fatal(err)
	}
	defer cli.Close()
	ask := func(addr, token string) codes.Code {
		conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		ctx := t.Context()
		if token != "" {
			ctx = metadata.AppendToOutgoingContext(ctx, "token", token)
		}
		_, err = adminpb.NewAdminClient(conn).State(ctx, &adminpb.StateRequest{})
		return grpcstatus.Code(err)
	}
	clients := strings.TrimPrefix(c.Members()[0].ClientURL, "http://")
	if code := ask(clients, ""); code != codes.OK {
		t.Errorf("with authentication disabled, the client listener returned %v, want OK", code)
	}
	if code := ask(metrics, ""); code != codes.Unavailable {
		t.Errorf("the metrics listener returned %v, want Unavailable", code)
	}
	for _, do := range []func() error{
		func() error { _, err := cli.UserAdd(t.Context(), "root", "secret"); return err },
		func() error { _, err := cli.UserGrantRole(t.Context(), "root", "root"); return err },
		func() error { _, err := cli.AuthEnable(t.Context()); return err },
	} {
		if err := do(); err != nil {
			t.Fatal(err)
		}
	}
	r, err := cli.Authenticate(t.Context(), "root", "secret")
	if err != nil {
		t.Fatal(err)
	}
	if code := ask(clients, ""); code != codes.Unauthenticated {
		t.Errorf("without a token, the client listener returned %v, want Unauthenticated", code)
	}
	if code := ask(clients, r.Token); code != codes.OK {
		t.Errorf("with a valid token, the client listener returned %v, want OK", code)
	}

	if _, err := c.Members()[0].States(t.Context()); err == nil {
		t.Error("the debug page was served without a token")
	}
	c.SetAuthToken(r.Token)
	if states, err := c.Members()[0].States(t.Context()); len(states) != 1 {
		t.Errorf("with a valid token, the debug page shows no member: %v", err)
	}
}
