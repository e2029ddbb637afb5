package transport

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/shm"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// withShm returns a Config with a new ShmDir. Members that use the same result can share memory.
func withShm(t testing.TB) Config {
	t.Helper()
	testenv.Require(t, testenv.Kernel(3, 17)) // Shared memory needs memfd_create, which was added in Linux 3.17.
	dir, err := os.MkdirTemp("", "dv")        // t.TempDir is too long for a socket's path
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return Config{ShmDir: filepath.Join(dir, "shm")}
}

// Members that cannot share memory fall back to the next fabric and report the reason.
func TestShmFallsBackWithoutSharedDirectory(t *testing.T) {
	t.Parallel()

	with := withShm(t)
	for name, c := range map[string]struct {
		other Config
		why   string
	}{
		"peer without shm": {Config{}, "does not offer it"},
		"elsewhere":        {withShm(t), "same --dv-shm-dir"},
	} {
		t.Run(name, func(t *testing.T) {
			nodes := startNodes(t, nodeOptions{config: with}, nodeOptions{config: c.other})
			onRoute(t, mesh.FabricUDP, nodes...)
			exchange(t, nodes)
			if why := nodes[0].dv.State().Peers[0].SessionError; !strings.Contains(why, c.why) {
				t.Errorf("SessionError = %q, want it to contain %q", why, c.why)
			}
		})
	}
}

// Shared memory cannot reach a peer on another host. That is the normal case, so the fallback
// metric must not count it.
func TestShmSetupFailureIsCountedUnlessPeerIsOnAnotherHost(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n := newNode(t, 1, nodeOptions{})
		n.start(t, nodeOptions{})
		t.Cleanup(n.stop)
		n.tr.AddPeer(2, []string{"http://127.0.0.1:1"})
		p := n.dv.peer(2)
		count := func() int { return p.counted(t, "raftdv_fallbacks_total", `,reason="no-session"`) }
		if p.reportNoSession(n.dv.ports.list[0], session.ErrOtherHost); count() != 0 {
			t.Errorf("counted %d fallbacks for a peer on another host, want 0", count())
		}
		if p.reportNoSession(n.dv.ports.list[0], errors.New("the peer does not offer it")); count() != 1 {
			t.Errorf("counted %d fallbacks for a peer that does not offer the fabric, want 1", count())
		}
	})
}

// The state shows why a port has no link to a peer. A reason that needs an operator's attention is
// also reported, once.
func TestLinkSetupFailureIsReportedOnce(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n := newNode(t, 1, nodeOptions{})
		n.start(t, nodeOptions{})
		t.Cleanup(n.stop)
		n.tr.AddPeer(2, []string{"http://127.0.0.1:1"})
		p := n.dv.peer(2)
		for _, c := range []struct {
			why  error
			told int
		}{
			{shm.ErrNotEstablished, 0},
			{fmt.Errorf("%w: no memory", shm.ErrNotReady), 1},
			{fmt.Errorf("%w: no memory", shm.ErrNotReady), 1},
			{fmt.Errorf("%w: no port", shm.ErrNotReady), 2},
		} {
			p.linkSetupFailed(n.dv.ports.list[0], c.why)
			if got := p.counted(t, "raftdv_fallbacks_total", `,reason="no-session"`); got != c.told {
				t.Errorf("%v: reported %d times, want %d", c.why, got, c.told)
			}
			if got := n.dv.State().Peers[0].Links[0].DownReason; got != c.why.Error() {
				t.Errorf("DownReason = %q, want %q", got, c.why)
			}
		}
	})
}

// The exit of a shm peer is detected immediately, without waiting for a timeout.
func TestShmDetectsPeerExitImmediately(t *testing.T) {
	t.Parallel()

	config := withShm(t)
	config.ControlTimeout, config.AckTimeout = time.Minute, time.Hour
	o := nodeOptions{config: config}
	nodes := startNodes(t, o, o)
	onRoute(t, mesh.FabricShm, nodes...)
	a, b := nodes[0], nodes[1]
	b.dv.ports.list[0].Port.Close()
	poll.Until(t, "a uses another route", func() bool { return a.dv.peer(b.id).routeName() != mesh.FabricShm })
	for _, l := range a.dv.State().Peers[0].Links {
		if l.Fabric == mesh.FabricShm && !strings.Contains(l.DownReason, shm.ErrPeerClosed.Error()) && !strings.Contains(l.DownReason, shm.ErrNotEstablished.Error()) {
			t.Errorf("unexpected DownReason %q", l.DownReason)
		}
	}
	want := beatMsg(a.id, b.id, 9)
	a.tr.Send([]*raftpb.Message{want})
	arrives(t, a, b, want)
}

func TestShmConfigIsValidated(t *testing.T) {
	for name, c := range map[string]struct {
		config Config
		want   string
	}{
		"none":         {Config{}, ""},
		"default":      {Config{ShmDir: "/run/dv"}, ""},
		"alone":        {Config{ShmDir: "/run/dv", Fabrics: []string{mesh.FabricShm}}, ""},
		"trusted":      {Config{ShmDir: "/run/dv", TrustFabric: true}, ""},
		"no directory": {Config{Fabrics: []string{mesh.FabricShm, mesh.FabricUDP}}, "set ShmDir"},
		"not listed":   {Config{ShmDir: "/run/dv", Fabrics: []string{mesh.FabricUDP}}, "add shm"},
		"relative":     {Config{ShmDir: "dv"}, "absolute"},
		"too long":     {Config{ShmDir: "/" + strings.Repeat("x", 100)}, "too long"},
	} {
		err := c.config.Validate()
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: Validate() = %v, want %q", name, err, c.want)
		}
	}
	if got := (Config{ShmDir: "/x"}).withDefaults().Fabrics; got[0] != mesh.FabricShm {
		t.Errorf("default fabrics with ShmDir = %v, want shm first", got)
	}
	if _, err := (&portSet{env: new(env)}).openSessionPort("carrier pigeon", nil); err == nil || errors.Is(err, shm.ErrUnsupported) {
		t.Errorf("opening an unknown fabric returned %v", err)
	}
}
