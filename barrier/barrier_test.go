package barrier_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/testcert"
)

// patience is the virtual time after which a call is taken to wait forever.
const patience = 10 * time.Second

// These errors are the verdicts of the checkers.
var (
	errEarly = errors.New("a phase passed early")
	errStuck = errors.New("the parties did not finish")
)

// expired returns a context that is done.
func expired() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

// A cluster runs parties on the mesh, in virtual time.
type cluster struct {
	t       *testing.T
	network memnet.Network
	peers   map[fabric.MemberID]string
}

// inCluster runs a test with the addresses of the parties 1 to size, none of which is open yet.
func inCluster(t *testing.T, size int, test func(t *testing.T, c *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, peers: map[fabric.MemberID]string{}}
		for i := 1; i <= size; i++ {
			c.peers[fabric.MemberID(i)] = "http://" + address(fabric.MemberID(i))
		}
		test(t, c)
	})
}

func address(id fabric.MemberID) string { return fmt.Sprintf("127.0.0.1:%d", 7000+id) }

// config returns the configuration of a party, which listens already.
func (c *cluster) config(id fabric.MemberID) barrier.Config {
	listener, err := c.network.Listen(address(id))
	if err != nil {
		c.t.Fatal(err)
	}

	network := mesh.Config{ClusterID: 1, Peers: maps.Clone(c.peers), Listener: listener, Dial: c.network.Dial}
	return barrier.Config{ID: id, Network: network}
}

func (c *cluster) open(id fabric.MemberID) *barrier.Barrier { return c.openWith(c.config(id)) }

func (c *cluster) openWith(cfg barrier.Config) *barrier.Barrier {
	time.Sleep(time.Millisecond) // A restarted process needs another incarnation.
	b, err := barrier.Open(cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = b.Close(expired()) })
	return b
}

// openCrashable opens a party with the given incarnation. Closing the returned port is like a crash.
func (c *cluster) openCrashable(id fabric.MemberID, incarnation uint64) (b *barrier.Barrier, port fabric.Port) {
	network := c.config(id).Network
	attach := func(h fabric.Handler, _ uint64) (_ fabric.Port, err error) {
		port, err = mesh.Open(mesh.Identity{ID: id, Incarnation: incarnation}, network, h)
		return port, err
	}

	b = c.openWith(barrier.Config{ID: id, Parties: slices.Collect(maps.Keys(c.peers)), Attach: attach})
	return b, port
}

// ctx returns a context that is done after patience.
func (c *cluster) ctx() context.Context {
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	c.t.Cleanup(cancel)
	return ctx
}

// pass lets the given parties wait for a phase, and ends the test unless it passes.
func (c *cluster) pass(phase int64, parties ...*barrier.Barrier) {
	c.t.Helper()
	var results []<-chan error
	for _, b := range parties {
		results = append(results, start(func() error { return b.Wait(c.ctx(), phase) }))
	}
	c.succeed(results...)
}

func (c *cluster) startClose(b *barrier.Barrier) <-chan error {
	return start(func() error { return b.Close(c.ctx()) })
}

// succeed waits for the results of calls, and ends the test if one has failed.
func (c *cluster) succeed(results ...<-chan error) {
	c.t.Helper()
	var errs []error
	for _, result := range results {
		errs = append(errs, <-result)
	}
	if err := errors.Join(errs...); err != nil {
		c.t.Fatal(err)
	}
}

// start makes a call on another goroutine.
func start(call func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	return result
}

// wantMissing checks that err is a timeout that names the given parties and contains the given text.
func wantMissing(t *testing.T, err error, text string, missing ...fabric.MemberID) {
	t.Helper()
	failure, ok := errors.AsType[*barrier.WaitError](err)
	if !ok || !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("got the error %v, want a WaitError for the deadline", err)
	}
	if !slices.Equal(failure.Missing, missing) || !strings.Contains(err.Error(), text) {
		t.Errorf("got the error %q, want one that names %v and says %q", err, missing, text)
	}
}

func TestTimeoutNamesTheMissingPartiesAndWaitCanBeRepeated(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *cluster) {
		first := c.open(1)
		second := c.open(2)
		if err := second.Arrive(1); err != nil {
			t.Fatal(err)
		}

		err := first.Wait(c.ctx(), 2)
		t.Log(err)
		wantMissing(t, err, "arrive at phase 2", 2, 3)
		wantMissing(t, err, "2 is at phase 1; 3 has not been heard", 2, 3)
		wantMissing(t, err, "connection refused", 2, 3)

		c.pass(2, first, second, c.open(3))
	})
}

func TestPassedIsTheLowestArrival(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, c *cluster) {
		first := c.open(1)
		second := c.open(2)
		if err := errors.Join(first.Arrive(7), first.Arrive(2), second.Arrive(5)); err != nil {
			t.Fatal(err)
		}

		time.Sleep(patience)
		if first.Passed() != 5 || second.Passed() != 5 {
			t.Errorf("the parties have passed %d and %d, want 5", first.Passed(), second.Passed())
		}
	})
}

func TestSinglePartyNeverWaitsAndPhasesBeginAtOne(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *cluster) {
		b := c.open(1)
		if err := b.Wait(c.ctx(), 0); err == nil || !strings.Contains(err.Error(), "from 1") {
			t.Errorf("Wait for phase 0 returned %v, want an error that says where phases begin", err)
		}
		if err := errors.Join(b.Wait(expired(), 3), b.Close(expired())); err != nil {
			t.Error(err)
		}
	})
}

func TestConcurrentWaitsForDifferentPhasesAllReturn(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, c *cluster) {
		var calls sync.WaitGroup
		for _, b := range []*barrier.Barrier{c.open(1), c.open(2)} {
			for phase := int64(1); phase <= 20; phase++ {
				calls.Go(func() {
					if err := b.Wait(c.ctx(), phase); err != nil {
						t.Error(err)
					}
				})
			}
		}
		calls.Wait()
	})
}

func TestCloseEndsWaitsAndRefusesLaterCalls(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, c *cluster) {
		b := c.open(1)
		c.open(2)
		waiting := start(func() error { return b.Wait(c.ctx(), 1) })
		synctest.Wait()

		closing := c.startClose(b)
		if err := <-waiting; !errors.Is(err, barrier.ErrClosed) {
			t.Errorf("the concurrent Wait returned %v, want ErrClosed", err)
		}
		wantMissing(t, <-closing, "to call Close", 2)

		later := map[string]error{"Arrive": b.Arrive(2), "Wait": b.Wait(c.ctx(), 2), "Close": b.Close(c.ctx())}
		for name, err := range later {
			if !errors.Is(err, barrier.ErrClosed) {
				t.Errorf("%s after Close returned %v, want ErrClosed", name, err)
			}
		}
	})
}

func TestCloseKeepsTheLastArrivalForAPartyThatStartsLate(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, c *cluster) {
		first := c.open(1)
		if err := first.Arrive(1); err != nil {
			t.Fatal(err)
		}
		closing := c.startClose(first)
		time.Sleep(patience / 2)

		second := c.open(2)
		c.pass(1, second)

		began := time.Now()
		c.succeed(closing, c.startClose(second))
		if took := time.Since(began); took >= time.Second {
			t.Errorf("closing took %v of virtual time, want no timeout to expire", took)
		}
	})
}

func TestPartyRestartsInTheLastPhaseAlsoWithAnEarlierClock(t *testing.T) {
	for _, incarnation := range []uint64{101, 99} {
		inCluster(t, 3, func(_ *testing.T, c *cluster) {
			first := c.open(1)
			second := c.open(2)
			third, port := c.openCrashable(3, 100)
			c.pass(2, first, second, third)

			closing := []<-chan error{c.startClose(first), c.startClose(second)}
			time.Sleep(time.Second)
			port.Close()

			third, _ = c.openCrashable(3, incarnation)
			c.pass(1, third)
			c.pass(2, third)
			c.succeed(append(closing, c.startClose(third))...)
		})
	}
}

func TestOthersWaitForAFailedPartyUntilItRestarts(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, c *cluster) {
		first := c.open(1)
		second, port := c.openCrashable(2, 1)
		c.pass(1, first, second)

		port.Close()
		wantMissing(t, first.Wait(c.ctx(), 2), "2 was at phase 1 and is unreachable", 2)

		c.pass(2, first, c.open(2))
	})
}

func TestWaitFailsAtOnceIfAPartyClosesBeforeThePhase(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *cluster) {
		first := c.open(1)
		second := c.open(2)
		third := c.open(3)
		c.pass(1, first, second, third)

		began := time.Now()
		closing := []<-chan error{c.startClose(third)}
		for _, b := range []*barrier.Barrier{first, second} {
			err := b.Wait(c.ctx(), 2)
			if !errors.Is(err, barrier.ErrAbandoned) || !strings.Contains(err.Error(), "3 called Close at phase 1") {
				t.Fatalf("Wait returned %v, want ErrAbandoned because of party 3", err)
			}
			closing = append(closing, c.startClose(b))
		}

		c.succeed(closing...)
		if took := time.Since(began); took >= time.Second {
			t.Errorf("failing took %v of virtual time, want no timeout to expire", took)
		}
	})
}

// deafHandler drops all rows once deaf is set, like a process that is paused.
type deafHandler struct {
	fabric.Handler
	deaf atomic.Bool
}

func (h *deafHandler) Row(from fabric.MemberID, row fabric.Row) {
	if !h.deaf.Load() {
		h.Handler.Row(from, row)
	}
}

// A party that is paused in Close would take the next run for a restart, and let its phases pass early.
func TestCloseFailsIfAPartyIsSilentAfterCallingClose(t *testing.T) {
	for _, linkDown := range []bool{false, true} {
		inCluster(t, 2, func(t *testing.T, c *cluster) {
			var port fabric.Port
			var handler deafHandler
			network := c.config(2).Network
			attach := func(h fabric.Handler, incarnation uint64) (_ fabric.Port, err error) {
				handler.Handler = h
				port, err = mesh.Open(mesh.Identity{ID: 2, Incarnation: incarnation}, network, &handler)
				return port, err
			}
			second := c.openWith(barrier.Config{ID: 2, Parties: []fabric.MemberID{1, 2}, Attach: attach})
			first := c.open(1)
			c.pass(5, first, second)

			handler.deaf.Store(true)
			closing := c.startClose(second)
			time.Sleep(time.Second)
			if linkDown {
				port.Close()
			}

			err := first.Close(t.Context())
			wantMissing(t, err, "2 called Close at phase 5", 2)
			wantMissing(t, err, "stop their processes", 2)
			<-closing
		})
	}
}

// lingeringPort keeps its party on the network after Close, like a process that is slow to exit.
type lingeringPort struct{ fabric.Port }

func (lingeringPort) Close() error { return nil }

func TestNextRunDoesNotCountAPartyOfTheEarlierRun(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, c *cluster) {
		var port fabric.Port
		network := c.config(2).Network
		attach := func(h fabric.Handler, incarnation uint64) (_ fabric.Port, err error) {
			port, err = mesh.Open(mesh.Identity{ID: 2, Incarnation: incarnation}, network, h)
			return lingeringPort{Port: port}, err
		}
		second := c.openWith(barrier.Config{ID: 2, Parties: []fabric.MemberID{2, 1}, Attach: attach})
		defer port.Close()

		first := c.open(1)
		c.pass(5, first, second)
		c.succeed(c.startClose(first), c.startClose(second))

		first = c.open(1)
		wantMissing(t, first.Wait(c.ctx(), 1), "earlier run", 2)

		port.Close()
		c.pass(1, first, c.open(2))
	})
}

func TestRunsWithDifferentClusterIDsDoNotCountEachOther(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, c *cluster) {
		if err := c.open(2).Arrive(5); err != nil {
			t.Fatal(err)
		}

		cfg := c.config(1)
		cfg.Network.ClusterID = 2
		wantMissing(t, c.openWith(cfg).Wait(c.ctx(), 1), "cluster", 2)
	})
}

func TestPartiesThatListDifferentPartiesDoNotPass(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *cluster) {
		if err := c.open(2).Arrive(1); err != nil {
			t.Fatal(err)
		}

		cfg := c.config(1)
		delete(cfg.Network.Peers, 3)
		wantMissing(t, c.openWith(cfg).Wait(c.ctx(), 1), "2 lists other parties", 2)
	})
}

func TestWithTLSOnlyACertifiedPartyCounts(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, c *cluster) {
		for id := range c.peers {
			c.peers[id] = "https://" + address(id)
		}
		open := func(id fabric.MemberID, ca *testcert.Authority) *barrier.Barrier {
			cfg := c.config(id)
			cfg.Network.TLS = ca.Config("127.0.0.1")
			return c.openWith(cfg)
		}

		ca := testcert.NewAuthority("parties")
		first := open(1, ca)
		impostor := open(2, testcert.NewAuthority("strangers"))
		if err := impostor.Arrive(1); err != nil {
			t.Fatal(err)
		}
		wantMissing(t, first.Wait(c.ctx(), 1), "certificate", 2)

		_ = impostor.Close(expired())
		c.pass(1, first, open(2, ca))
	})
}

func TestOpenExplainsInvalidSettings(t *testing.T) {
	attach := func(fabric.Handler, uint64) (fabric.Port, error) { return nil, errors.New("no such fabric") }
	one := []fabric.MemberID{1}
	network := mesh.Config{Peers: map[fabric.MemberID]string{1: "http://127.0.0.1:7001"}}
	oneSided := mesh.Config{Peers: map[fabric.MemberID]string{1: "https://127.0.0.1:7001"}, TLS: &tls.Config{}}

	for want, cfg := range map[string]barrier.Config{
		"ID must be set":             {Network: network},
		"ClusterID is 0":             {ID: 1, Network: network},
		"no URL for this party":      {ID: 2, Network: network},
		"invalid URL":                {ID: 1, Network: mesh.Config{Peers: map[fabric.MemberID]string{1: "host"}}},
		"RequireAndVerifyClientCert": {ID: 1, Network: oneSided},
		"only for Attach":            {ID: 1, Network: network, Parties: one},
		"Attach replaces Network":    {ID: 1, Network: network, Parties: one, Attach: attach},
		"does not list this party":   {ID: 2, Parties: one, Attach: attach},
		"the ID 0":                   {ID: 1, Parties: []fabric.MemberID{0, 1}, Attach: attach},
		"twice":                      {ID: 1, Parties: []fabric.MemberID{1, 2, 1}, Attach: attach},
		"at most 64":                 {ID: 1, Parties: make([]fabric.MemberID, 65), Attach: attach},
		"no such fabric":             {ID: 1, Parties: one, Attach: attach},
	} {
		if _, err := barrier.Open(cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Open returned %v, want an error that says %q", err, want)
		}
	}
}

// The others would otherwise pass a phase whose work the closing party believes it has not announced.
func TestArrivalThatCloseRefusesDoesNotCount(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, c *cluster) {
		leaving := c.open(1)
		other := c.open(2)
		c.pass(1, leaving, other)
		closing := c.startClose(leaving)
		synctest.Wait()

		if err := leaving.Arrive(2); !errors.Is(err, barrier.ErrClosed) {
			t.Errorf("Arrive during Close returned %v, want ErrClosed", err)
		}
		if err := other.Arrive(2); err != nil {
			t.Fatal(err)
		}
		c.succeed(closing, c.startClose(other))

		if phase := max(leaving.Passed(), other.Passed()); phase != 1 {
			t.Errorf("phase %d has passed, want 1", phase)
		}
	})
}

// A failingPort refuses to publish while failing is set.
type failingPort struct {
	fabric.Port
	failing atomic.Bool
}

func (p *failingPort) Publish(row fabric.Row, to []fabric.MemberID) error {
	if p.failing.Load() {
		return errors.New("refused by the test")
	}
	return p.Port.Publish(row, to)
}

func TestArrivalThatThePortRefusedCanBeRepeated(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, c *cluster) {
		var port failingPort
		network := c.config(1).Network
		attach := func(h fabric.Handler, incarnation uint64) (_ fabric.Port, err error) {
			port.Port, err = mesh.Open(mesh.Identity{ID: 1, Incarnation: incarnation}, network, h)
			return &port, err
		}
		b := c.openWith(barrier.Config{ID: 1, Parties: []fabric.MemberID{1, 2}, Attach: attach})
		other, _ := c.openCrashable(2, 1)
		c.pass(1, b, other)
		synctest.Wait()

		port.failing.Store(true)
		if err := b.Arrive(2); err == nil {
			t.Error("Arrive returned nil although the port refused the row")
		}
		port.failing.Store(false)
		if err := b.Arrive(2); err != nil {
			t.Fatal(err)
		}

		if err := other.Arrive(2); err != nil {
			t.Fatal(err)
		}
		time.Sleep(patience)
		if phase := other.Passed(); phase != 2 {
			t.Errorf("the other party has passed phase %d after the repeated arrival, want 2", phase)
		}
	})
}
