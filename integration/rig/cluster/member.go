package cluster

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/internal/base/chans"
)

const (
	// probeEvery and probeTimeout are the interval and the timeout of readiness probes.
	probeEvery   = 50 * time.Millisecond
	probeTimeout = time.Second
	// tailBytes is how much of a member's log is included in errors.
	tailBytes = 4 << 10
)

// ErrNotRunning is returned by calls that need a running member.
var ErrNotRunning = errors.New("the member is not running")

// A Member is one member of a Cluster, running or not.
type Member struct {
	Name      string
	Dir       string // directory that contains the member's data and log
	ClientURL string
	PeerURL   string

	cluster *Cluster
	place   Placement
	tls     *tlsFiles
	httpURL string // set with Config.SplitHTTP

	mu      sync.Mutex
	binary  string
	state   string // value of --initial-cluster-state
	proc    *Process
	sidecar *Process // nil if there is none
}

// DataDir returns the member's --data-dir.
func (m *Member) DataDir() string { return filepath.Join(m.Dir, "data") }

// LogPath returns the file that collects the member's output across restarts.
func (m *Member) LogPath() string { return filepath.Join(m.Dir, "log") }

// Pid returns the process id, or 0 if the member is not running.
func (m *Member) Pid() int {
	if p := m.process(); p != nil && p.Running() {
		return p.cmd.Process.Pid
	}
	return 0
}

func (m *Member) process() *Process {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.proc
}

// Binary returns the path of the binary that the next Start runs.
func (m *Member) Binary() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.binary
}

// SetBinary makes the next Start run another binary on the same data.
func (m *Member) SetBinary(path string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.binary = path
}

// Start runs the member's process. It does not wait for it to be ready.
func (m *Member) Start() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.proc != nil && m.proc.Running() {
		return fmt.Errorf("start %s: already running", m.Name)
	}
	if err := os.MkdirAll(m.Dir, 0o755); err != nil {
		return err
	}

	command := slices.Concat(m.place.Command, []string{m.binary}, m.args())
	p, err := StartProcess(command[0], command[1:], environ(m.cluster.cfg.Env), m.LogPath(), m.place.Prepare)
	if err != nil {
		return fmt.Errorf("member %s: %w", m.Name, err)
	}
	m.proc = p
	if m.sidecar != nil || m.cluster.cfg.Sidecar == nil {
		return nil
	}

	command = slices.Concat(m.place.Command, m.cluster.cfg.Sidecar, []string{"--"}, m.args())
	m.sidecar, err = StartProcess(command[0], command[1:], environ(nil), m.SidecarLogPath(), nil)
	if err != nil {
		return fmt.Errorf("sidecar of %s: %w", m.Name, err)
	}
	return nil
}

// SidecarLogPath returns the file that collects the output of the member's sidecar.
func (m *Member) SidecarLogPath() string { return filepath.Join(m.Dir, "observer.log") }

// SidecarPid returns the process ID of the member's sidecar, or 0 if none is running.
func (m *Member) SidecarPid() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.sidecar != nil && m.sidecar.Running() {
		return m.sidecar.cmd.Process.Pid
	}
	return 0
}

// KillSidecar kills the member's sidecar. The next Start starts a new one.
func (m *Member) KillSidecar() {
	m.mu.Lock()
	p := m.sidecar
	m.sidecar = nil
	m.mu.Unlock()
	if p != nil {
		p.End(syscall.SIGKILL, 0)
	}
}

func (m *Member) args() []string {
	c := m.cluster
	args := []string{
		"--name", m.Name,
		"--data-dir", m.DataDir(),
		"--listen-client-urls", m.ClientURL, "--advertise-client-urls", m.ClientURL,
		"--listen-peer-urls", m.PeerURL, "--initial-advertise-peer-urls", m.PeerURL,
		"--initial-cluster", c.initialCluster(),
		"--initial-cluster-token", c.token,
		"--initial-cluster-state", m.state,
	}
	if m.httpURL != "" {
		args = append(args, "--listen-client-http-urls", m.httpURL)
	}
	args = append(args, m.tls.peerArgs()...)
	if c.cfg.TLS {
		args = append(args, m.tls.clientArgs()...)
	}
	return slices.Concat(args, c.extraArgs(), m.place.BinaryArgs[m.binary], m.place.Args)
}

// WaitReady waits until the member serves a linearizable read, which requires a leader. It fails if
// the process exits or ctx is done.
func (m *Member) WaitReady(ctx context.Context) error {
	p := m.process()
	if p == nil {
		return fmt.Errorf("member %s: %w", m.Name, ErrNotRunning)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stop := task.Start(ctx, func(ctx context.Context) {
		if chans.Await(ctx, p.done) {
			cancel(fmt.Errorf("process exited: %w", p.err))
		}
	})
	defer stop()

	if err := m.WaitAnswer(ctx); err != nil {
		return fmt.Errorf("%w:\n%s", err, m.LogTail())
	}
	return nil
}

// WaitAnswer waits until the member's address serves a linearizable read. Unlike WaitReady, it is
// meant for a process that the caller started itself, and not through Start.
func (m *Member) WaitAnswer(ctx context.Context) error {
	cli, err := m.Client()
	if err != nil {
		return err
	}
	defer cli.Close()

	if err := task.Retry(ctx, probeEvery, func() error { return ready(ctx, cli) }); err != nil {
		return fmt.Errorf("member %s is not ready: %w (last error: %v)", m.Name, context.Cause(ctx), err)
	}
	return nil
}

func ready(ctx context.Context, cli *clientv3.Client) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, err := cli.Get(ctx, "\x00ready")
	return err
}

// Stop sends SIGTERM and waits for the member to exit. It kills the member after
// Config.StopTimeout. Stop does nothing if the member is not running.
func (m *Member) Stop() { m.end(syscall.SIGTERM) }

// Kill sends SIGKILL and waits for the member to exit.
func (m *Member) Kill() { m.end(syscall.SIGKILL) }

func (m *Member) end(sig syscall.Signal) {
	if p := m.process(); p != nil {
		p.End(sig, m.cluster.cfg.StopTimeout)
	}
}

// Pause suspends the process with SIGSTOP, which simulates a hung host.
func (m *Member) Pause() error { return m.Signal(syscall.SIGSTOP) }

// WaitPaused waits until the kernel reports that the process has stopped after Pause.
func (m *Member) WaitPaused(ctx context.Context) error {
	for {
		p, err := procfs.NewProc(m.Pid())
		if err != nil {
			return fmt.Errorf("wait for %s to pause: %w", m.Name, err)
		}
		stat, err := p.Stat()
		if err != nil || stat.State == "T" {
			return err
		}
		if !task.Sleep(ctx, time.Millisecond) {
			return fmt.Errorf("wait for %s to pause: process state is %s: %w", m.Name, stat.State, context.Cause(ctx))
		}
	}
}

// Resume continues a paused process.
func (m *Member) Resume() error { return m.Signal(syscall.SIGCONT) }

// Signal sends a signal to the process, and does not wait for its effect.
func (m *Member) Signal(sig syscall.Signal) error {
	p := m.process()
	if p == nil || p.Signal(sig) != nil {
		return fmt.Errorf("send signal %q to member %s: %w", sig, m.Name, ErrNotRunning)
	}
	return nil
}

// Restart starts a stopped member again and waits until it is ready.
func (m *Member) Restart(ctx context.Context) error {
	if err := m.Start(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, m.cluster.cfg.StartTimeout)
	defer cancel()
	return m.WaitReady(ctx)
}

// Empty deletes the data of a stopped member. The next Start rejoins the existing cluster, in which
// the member is still registered.
func (m *Member) Empty() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state = "existing"
	return os.RemoveAll(m.DataDir())
}

// Client returns a client that uses only this member. The caller must close it.
func (m *Member) Client() (*clientv3.Client, error) { return m.cluster.Client(m) }

// HTTPClient returns a client for the member's HTTP endpoints. The caller must close its idle
// connections.
func (m *Member) HTTPClient() (*http.Client, error) {
	tls, err := m.cluster.tls.client()
	if err != nil {
		return nil, err
	}
	t := &http.Transport{TLSClientConfig: tls}
	if dial := m.cluster.cfg.Dial; dial != nil {
		t.DialContext = func(ctx context.Context, _, address string) (net.Conn, error) { return dial(ctx, address) }
	}
	if m.place.Socket != "" {
		t.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", m.place.Socket)
		}
	}
	return &http.Client{Transport: t}, nil
}

// WebURL returns the base URL of the member's HTTP endpoints, for use with HTTPClient.
func (m *Member) WebURL() string {
	if m.place.Socket != "" {
		return m.cluster.tls.scheme() + "://localhost"
	}
	return cmp.Or(m.httpURL, m.ClientURL)
}

// Status returns the member's response to etcd's Status RPC.
func (m *Member) Status(ctx context.Context) (*clientv3.StatusResponse, error) {
	cli, err := m.Client()
	if err != nil {
		return nil, err
	}
	defer cli.Close()
	return cli.Status(ctx, m.ClientURL)
}

// LogTail returns the end of the member's log.
func (m *Member) LogTail() string {
	text, err := os.ReadFile(m.LogPath())
	if err != nil {
		return err.Error()
	}
	return string(bytes.TrimSpace(text[max(0, len(text)-tailBytes):]))
}
