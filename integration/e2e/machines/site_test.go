//go:build long

package machines

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/vm"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

const (
	// awaitTimeout bounds the wait for a condition. It allows for a boot that hangs and is repeated.
	awaitTimeout = 6 * time.Minute
	// redialInterval is how often a client tries to connect to a member that is down.
	redialInterval = 500 * time.Millisecond
	// logTail is how many bytes of each member's log a failed test prints.
	logTail = 4 << 10

	// writeInterval paces the writer of each member, and valueSize is the size of its values. A value
	// needs more than one datagram.
	writeInterval = 50 * time.Millisecond
	valueSize     = 3000
	// progressWrites is how many writes a member must acknowledge to count as working.
	progressWrites = 20
)

// A site is a cluster of guests, and the record of the writes that it has acknowledged.
type site struct {
	// ctx ends with the test, or when fail is called because a guest has stopped by itself.
	ctx  context.Context
	fail context.CancelCauseFunc

	guests []*guest
	ledger *ledger.Ledger
	// keys counts the keys that the writers have used.
	keys atomic.Uint64
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newSite boots one guest for each clock offset. It does not wait for them.
func newSite(t *testing.T, offsets ...time.Duration) *site {
	network, err := vm.NewSwitch()
	check(t, err)
	t.Cleanup(func() { network.Close() })

	s := &site{ledger: ledger.New("machines/")}
	s.ledger.ValueSize = valueSize
	s.ctx, s.fail = context.WithCancelCause(t.Context())

	var peers []string
	for i, offset := range offsets {
		g := newGuest(t, &vm.Server{
			Switch:      network,
			Number:      i + 1,
			Dir:         t.TempDir(),
			ClockOffset: offset,
		})
		s.guests = append(s.guests, g)
		peers = append(peers, g.name+"="+g.peerURL())
	}

	binary, err := cluster.Build(s.ctx, cluster.EtcdDV)
	check(t, err)
	for _, g := range s.guests {
		g.config = memberConfig(g, binary, peers)
	}

	s.powerOn(s.guests...)
	t.Cleanup(func() { powerOff(s.guests...) })
	return s
}

// newGuest returns a guest that is off and has an empty disk. It skips the test if this host cannot
// run virtual machines.
func newGuest(t *testing.T, server *vm.Server) *guest {
	err := server.Format(t.Context())
	if errors.Is(err, guard.ErrUnavailable) {
		testenv.SkipOrFail(t, err.Error(), testenv.Debian()...)
	}
	check(t, err)

	g := &guest{name: fmt.Sprint("m", server.Number), server: server}
	server.Forward = map[int]int{}
	g.clientURL = forward(t, server, clientPort)
	g.agentURL = forward(t, server, agentPort)

	g.log, err = os.Create(filepath.Join(t.ArtifactDir(), g.name+".log"))
	check(t, err)
	t.Cleanup(func() {
		g.log.Close()
		if t.Failed() {
			text, _ := os.ReadFile(g.log.Name())
			t.Logf("the log of %s ends with:\n%s", g.name, text[max(0, len(text)-logTail):])
		}
	})

	redial := grpc.WithConnectParams(grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: redialInterval, Multiplier: 1, MaxDelay: redialInterval},
		MinConnectTimeout: requestTimeout,
	})
	g.client, err = clientv3.New(clientv3.Config{
		Endpoints:   []string{g.clientURL},
		DialOptions: []grpc.DialOption{redial},
		Logger:      zap.NewNop(),
	})
	check(t, err)
	t.Cleanup(func() { g.client.Close() })
	return g
}

// forward forwards a free port of the host to a port of the server, and returns its URL.
func forward(t *testing.T, server *vm.Server, port int) string {
	local, err := cluster.FreePort()
	check(t, err)

	server.Forward[local] = port
	return fmt.Sprint("http://127.0.0.1:", local)
}

// memberConfig returns the configuration of a virtual machine in which the agent runs g's member.
func memberConfig(g *guest, binary string, peers []string) vm.Config {
	return vm.Config{
		Program: vm.Self,
		Args: []string{
			"./" + filepath.Base(binary),
			"--name=" + g.name,
			"--data-dir=" + filepath.Join(vm.DiskDir, "etcd"),
			fmt.Sprintf("--listen-client-urls=http://0.0.0.0:%d", clientPort),
			fmt.Sprintf("--advertise-client-urls=http://%s:%d", g.server.Address(), clientPort),
			"--listen-peer-urls=" + g.peerURL(),
			"--initial-advertise-peer-urls=" + g.peerURL(),
			"--initial-cluster=" + strings.Join(peers, ","),
			"--dv-delivery=direct",
		},
		Env:    []string{agentEnv + "=1"},
		Files:  []string{binary},
		CPUs:   1,
		Server: g.server,
		Stdout: g.log,
		Stderr: g.log,
	}
}

func (s *site) powerOn(guests ...*guest) {
	for _, g := range guests {
		g.powerOn(s.ctx, s.fail)
	}
}

// await calls try until it returns nil, and gives each call requestTimeout. The argument what
// completes the sentence "waiting until ...".
func (s *site) await(t *testing.T, what string, try func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(s.ctx, awaitTimeout)
	defer cancel()

	err := poll.Retry(ctx, func() error {
		attempt, cancel := context.WithTimeout(s.ctx, requestTimeout)
		defer cancel()
		return try(attempt)
	})
	if err != nil {
		t.Fatalf("gave up waiting until %s: %v (last error: %v)", what, context.Cause(ctx), err)
	}
}

// leader waits until one of the guests reports that it leads, and returns that guest.
func (s *site) leader(t *testing.T, guests ...*guest) *guest {
	t.Helper()
	var leader *guest
	s.await(t, "a member leads", func(ctx context.Context) error {
		for _, g := range guests {
			state, err := g.client.Status(ctx, g.clientURL)
			if err != nil {
				return fmt.Errorf("%s: %w", g.name, err)
			}
			if state.Leader == state.Header.MemberId {
				t.Logf("%s leads", g.name)
				leader = g
				return nil
			}
		}
		return errors.New("all members are followers")
	})
	return leader
}

// startLoad starts one writer for each member. The returned function stops them and waits for them.
func (s *site) startLoad() (stop func()) {
	ctx, cancel := context.WithCancel(s.ctx)
	var writers sync.WaitGroup
	for _, g := range s.guests {
		writers.Go(func() { s.write(ctx, g) })
	}

	return func() {
		cancel()
		writers.Wait()
	}
}

// write writes through g until ctx is done. Each write has a new key, so that a later write cannot
// hide its loss.
func (s *site) write(ctx context.Context, g *guest) {
	pace := time.NewTicker(writeInterval)
	defer pace.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-pace.C:
		}

		number := s.keys.Add(1)
		key := fmt.Sprint(s.ledger.Prefix(), number)
		attempt, cancel := context.WithTimeout(ctx, requestTimeout)
		_, err := s.ledger.Put(attempt, g.client, key, number)
		cancel()
		if err == nil {
			g.writes.Add(1)
		}
	}
}

// awaitProgress waits until each of the guests has acknowledged progressWrites further writes.
func (s *site) awaitProgress(t *testing.T, guests ...*guest) {
	t.Helper()
	before := map[*guest]uint64{}
	for _, g := range guests {
		before[g] = g.writes.Load()
	}

	s.await(t, "the members acknowledge writes", func(context.Context) error {
		for _, g := range guests {
			writes := g.writes.Load() - before[g]
			if writes < progressWrites {
				return fmt.Errorf("%s has acknowledged %d of %d writes", g.name, writes, progressWrites)
			}
		}
		return nil
	})
}
