package ordered

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// inMemory names a mesh over in-memory connections, which must be used in a synctest bubble.
const inMemory = "memory"

// testGroups opens and connects the members of a group on inMemory or on one of the real fabrics.
type testGroups struct {
	tb     testing.TB
	voters []fabric.MemberID
	dir    string
	fabric string
	tune   func(*Config)

	network memnet.Network // used only by inMemory

	urls map[fabric.MemberID]string
}

func newTestGroups(tb testing.TB, fabricName string, n int) *testGroups {
	dir, err := os.MkdirTemp("", "dv") // keep the path short enough for a Unix socket
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { os.RemoveAll(dir) })
	p := &testGroups{tb: tb, fabric: fabricName, dir: dir, urls: map[fabric.MemberID]string{}}
	for i := range n {
		id := fabric.MemberID(i + 1)
		p.voters = append(p.voters, id)
		if fabricName == inMemory {
			p.urls[id] = fmt.Sprintf("http://127.0.0.%d:1", i+1)
			continue
		}

		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			tb.Fatal(err)
		}
		defer l.Close()
		p.urls[id] = "http://" + l.Addr().String()
	}
	return p
}

// meshConfig returns the network of a member that is about to start. It allows only p.fabric.
func (p *testGroups) meshConfig(id fabric.MemberID) mesh.Config {
	if p.fabric == inMemory {
		l, err := p.network.Listen(strings.TrimPrefix(p.urls[id], "http://"))
		if err != nil {
			p.tb.Fatal(err)
		}
		return mesh.Config{Peers: p.urls, Listener: l, Dial: p.network.Dial}
	}

	cfg := mesh.Config{Peers: p.urls, Fabrics: []string{p.fabric}, ControlTimeout: poll.Timeout, DisableRelays: true}
	switch p.fabric {
	case mesh.FabricShm:
		cfg.ShmDir = filepath.Join(p.dir, "s")
	case mesh.FabricUDP:
		cfg.ListenUDP = "127.0.0.1:0"
	}
	return cfg
}

// attachMesh returns a Config.Attach that opens a mesh.
func attachMesh(id fabric.MemberID, cfg mesh.Config) func(fabric.Handler, uint64) (fabric.Port, error) {
	return func(h fabric.Handler, incarnation uint64) (fabric.Port, error) {
		return mesh.Open(mesh.Identity{ID: id, Incarnation: incarnation}, cfg, h)
	}
}

// establish prepares the directory of one of several voters that have no history yet. It lets the tests of other
// features than membership begin with the same events at all members.
func establish(tb testing.TB, cfg Config, voters []fabric.MemberID) {
	tb.Helper()
	state, err := viewchange.InitialState(viewchange.Settings{Config: viewchange.Config{Epoch: simGroupID, Voters: voters}})
	if err != nil {
		tb.Fatal(err)
	}

	err = withDir(&cfg, func(d *memberDir, _ *dirContents) error {
		write := &logWrite{header: logHeader{group: simGroupID, intact: true}}
		return errors.Join(d.writeLog(write), d.writeVotes(encodeVotes(state, nil)))
	})
	if err != nil {
		tb.Fatal(err)
	}
}

// open starts a member. Its directory is established if it does not exist.
func (p *testGroups) open(id fabric.MemberID) *Group {
	dir := filepath.Join(p.dir, fmt.Sprint(id))
	cfg := Config{ID: id, Dir: dir, Network: p.meshConfig(id)}
	if p.tune != nil {
		p.tune(&cfg)
	}
	if _, err := os.Stat(dir); errors.Is(err, os.ErrNotExist) {
		establish(p.tb, cfg, p.voters)
	}

	g, err := Open(cfg)
	if err != nil {
		p.tb.Fatal(err)
	}
	p.tb.Cleanup(func() { g.Close() })
	return g
}

func (p *testGroups) openAll() (gs []*Group) {
	for _, id := range p.voters {
		gs = append(gs, p.open(id))
	}
	return gs
}

// tolerateStalls makes the members patient if they use the real clock.
func (p *testGroups) tolerateStalls() {
	if p.fabric != inMemory {
		p.tune = patient
	}
}

// fabrics returns the real fabrics that this platform supports.
func fabrics() []string {
	if runtime.GOOS == "linux" {
		return []string{"stream", "udp", "shm"}
	}
	return []string{"stream", "udp"}
}

func deadlineContext(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), poll.Timeout)
	t.Cleanup(cancel)
	return ctx
}

// waitForView waits until g belongs to a stable view with n members.
func waitForView(t testing.TB, g *Group, n int) {
	t.Helper()
	ctx := deadlineContext(t)
	for {
		changed := g.loop.changed()
		if s := g.State(); s.Member && !s.Changing && len(s.View.Members) == n {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			t.Fatalf("member %v is not in a view with %d members: %+v", g.ID(), n, g.State())
		}
	}
}

// messages receives and returns the next n messages, skipping view changes.
func messages(t testing.TB, g *Group, n int) (list []string) {
	t.Helper()
	for ctx := deadlineContext(t); len(list) < n; {
		e, err := g.Receive(ctx)
		if err != nil {
			t.Fatalf("member %v: Receive() after %d messages: %v; state %+v", g.ID(), len(list), err, g.State())
		}
		if e.View == nil {
			list = append(list, fmt.Sprintf("%v %v %s", e.From, e.Class, e.Body))
		}
	}
	return list
}

// waiting returns the number of events queued for Receive.
func (q *eventQueue) waiting() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.list)
}

// All members send concurrently and deliver the same sequence.
func TestGroupDeliversInSameOrderEverywhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { testGroupDeliversInSameOrderEverywhere(t, inMemory) })
}

func testGroupDeliversInSameOrderEverywhere(t *testing.T, fabricName string) {
	p := newTestGroups(t, fabricName, 3)
	p.tolerateStalls()
	gs := p.openAll()
	for _, g := range gs {
		waitForView(t, g, 3)
	}
	const each = 300
	var wg sync.WaitGroup
	for _, g := range gs {
		wg.Go(func() {
			ctx := deadlineContext(t)
			for k := range each {
				var ticket *Ticket
				var err error
				poll.Within(poll.Timeout, func() bool {
					ticket, err = g.TrySend(fabric.ClassAgreed+fabric.Class(k%2), fmt.Append(nil, k))
					return !errors.Is(err, ErrBusy) && !errors.Is(err, viewchange.ErrWedged)
				})
				if err != nil {
					t.Errorf("%v: %v", g.ID(), err)
					return
				}
				if k%50 == 0 {
					if err := ticket.Wait(ctx); err != nil {
						t.Errorf("%v: message %d: %v", g.ID(), k, err)
					}
					if k%2 == 1 && !ticket.Safe() {
						t.Errorf("%v: Safe() = false for completed safe message %d", g.ID(), k)
					}
				}
			}
		})
	}
	lists := make([][]string, len(gs))
	for i, g := range gs {
		wg.Go(func() { lists[i] = messages(t, g, len(gs)*each) })
	}
	wg.Wait()
	for i := range lists {
		if !slices.Equal(lists[i], lists[0]) {
			t.Errorf("member %d delivered in a different order than member 1", i+1)
		}
	}
}

// The group continues without a stopped member. The member then restarts from its saved state and
// rejoins as a new instance.
func TestGroupSurvivesMemberRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { testGroupSurvivesMemberRestart(t, inMemory) })
}

func testGroupSurvivesMemberRestart(t *testing.T, fabricName string) {
	p := newTestGroups(t, fabricName, 3)
	p.tolerateStalls()
	gs := p.openAll()
	for _, g := range gs {
		waitForView(t, g, 3)
	}
	ctx := deadlineContext(t)
	was := gs[2].State().Incarnation
	if err := gs[2].Close(); err != nil {
		t.Error(err)
	}
	if _, err := gs[2].TrySend(fabric.ClassAgreed, nil); !errors.Is(err, ErrClosed) {
		t.Errorf("Send() after Close = %v, want ErrClosed", err)
	}
	waitForView(t, gs[0], 2)
	ticket, err := gs[0].TrySend(fabric.ClassSafe, []byte("without 3"))
	if err != nil {
		t.Fatal(err)
	}
	if err := ticket.Wait(ctx); err != nil || !ticket.Safe() {
		t.Errorf("Safe() = %v, Wait() = %v, want true, nil", ticket.Safe(), err)
	}
	gs[2] = p.open(3)
	for _, g := range gs {
		waitForView(t, g, 3)
	}
	if now := gs[2].State().Incarnation; now <= was {
		t.Errorf("incarnation after restart = %d, want more than %d", now, was)
	}
	if ticket, err = gs[2].TrySend(fabric.ClassAgreed, []byte("back")); err != nil {
		t.Fatal(err)
	}
	if err := ticket.Wait(ctx); err != nil {
		t.Error(err)
	}
	for i, want := range [][]string{{"1 safe without 3", "3 agreed back"}, {"1 safe without 3", "3 agreed back"}, {"3 agreed back"}} {
		if got := messages(t, gs[i], len(want)); !slices.Equal(got, want) {
			t.Errorf("member %d delivered %q, want %q", i+1, got, want)
		}
	}
}

func TestGroupSendToDeliversFIFOAndUnordered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestGroups(t, inMemory, 3)
		gs := p.openAll()
		for _, g := range gs {
			waitForView(t, g, 3)
		}
		ctx := deadlineContext(t)
		var last *Ticket
		for k := range 100 {
			var err error
			if last, err = gs[0].SendTo([]fabric.MemberID{2, 3}, fabric.ClassFIFO, fmt.Append(nil, k)); err != nil {
				t.Fatal(err)
			}
		}
		if err := last.Wait(ctx); err != nil || last.Safe() {
			t.Errorf("Wait() = %v, Safe() = %v, want nil, false", err, last.Safe())
		}
		for _, g := range gs[1:] {
			for k, m := range messages(t, g, 100) {
				if want := fmt.Sprintf("1 fifo %d", k); m != want {
					t.Fatalf("member %v received %q, want %q", g.ID(), m, want)
				}
			}
		}
		ticket, err := gs[0].SendTo([]fabric.MemberID{2, 9}, fabric.ClassUnordered, []byte("x"))
		if err != nil {
			t.Fatal(err)
		}
		var lost *LostError
		if err := ticket.Wait(ctx); !errors.As(err, &lost) || lost.To != 9 || !errors.Is(err, fabric.ErrUnknownPeer) {
			t.Errorf("Wait() for an unknown destination = %v, want a LostError for member 9", err)
		}
		if got := messages(t, gs[1], 1); got[0] != "1 unordered x" {
			t.Errorf("%q", got)
		}
		for _, to := range [][]fabric.MemberID{nil, {2, 2}, {0}} {
			if _, err := gs[0].SendTo(to, fabric.ClassFIFO, nil); !errors.Is(err, ErrDestination) {
				t.Errorf("SendTo(%v) = %v, want ErrDestination", to, err)
			}
		}
		for what, err := range map[string]error{
			"agreed": second(gs[0].SendTo([]fabric.MemberID{2}, fabric.ClassAgreed, nil)),
			"fifo":   second(gs[0].TrySend(fabric.ClassFIFO, nil)),
		} {
			if !errors.Is(err, ErrClass) {
				t.Errorf("sending class %s with the wrong method = %v, want ErrClass", what, err)
			}
		}
		if _, err := gs[0].TrySend(fabric.ClassAgreed, make([]byte, 1<<30)); !errors.Is(err, ErrTooLarge) {
			t.Errorf("Send(1 GiB) = %v, want ErrTooLarge", err)
		}
	})
}

func second[T any](_ T, err error) error { return err }

const (
	smallMaxEvents = 32
	smallWindow    = 16
)

// startBusyGroup starts a group of three. Until the test ends, member 1 sends continuously and
// members 1 and 2 receive.
func startBusyGroup(t *testing.T, stallAfter time.Duration) (gs []*Group, until func(func(context.Context))) {
	p := newTestGroups(t, inMemory, 3)
	p.tune = func(c *Config) {
		c.MaxEvents = smallMaxEvents
		c.Window = smallWindow
		c.StallAfter = stallAfter
	}
	gs = p.openAll()
	for _, g := range gs {
		waitForView(t, g, 3)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		wg.Wait()
	})
	until = func(f func(context.Context)) {
		wg.Go(func() {
			for ctx.Err() == nil {
				f(ctx)
			}
		})
	}
	for _, g := range gs[:2] {
		until(func(ctx context.Context) { _, _ = g.Receive(ctx) })
	}
	until(func(context.Context) {
		_, _ = gs[0].TrySend(fabric.ClassAgreed, []byte("background load"))
		time.Sleep(2 * time.Millisecond) // The virtual clock advances only while the sender waits.
	})
	return gs, until
}

// A member that does not call Receive is excluded and queues a bounded number of messages. It
// rejoins once it receives again.
func TestGroupExcludesSlowReaderUntilItCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gs, until := startBusyGroup(t, 200*time.Millisecond)
		waitForView(t, gs[0], 2)
		n := gs[2].events.waiting()
		if n < smallMaxEvents || n > smallMaxEvents+4*smallWindow {
			t.Errorf("the slow member has %d queued events, want about %d", n, smallMaxEvents)
		}
		until(func(ctx context.Context) { _, _ = gs[2].Receive(ctx) })
		waitForView(t, gs[0], 3)
		if s := gs[2].State(); s.Exclusions == 0 {
			t.Errorf("the slow member did not count an exclusion: %+v", s)
		}
	})
}

// A member that never calls Receive is excluded and is not readmitted.
func TestGroupDoesNotReadmitMemberThatNeverCallsReceive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gs, _ := startBusyGroup(t, 100*time.Millisecond)
		waitForView(t, gs[0], 2)
		was := gs[0].State().Views
		<-time.After(2 * time.Second) // long enough for 20 suspicions if the member were readmitted after each
		if now := gs[0].State().Views; now > was+2 {
			t.Errorf("%d view changes while the member was not receiving, want at most 2", now-was)
		}
		if n := gs[2].events.waiting(); n > smallMaxEvents+6*smallWindow {
			t.Errorf("the excluded member has %d queued events, which exceeds the bound", n)
		}
	})
}

// The event queue is bounded even on a member that sends but never receives.
func TestGroupBoundsQueueOfSendOnlyMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, n := range []int{1, 3} {
			p := newTestGroups(t, inMemory, n)
			const most, window = 32, 16
			p.tune = func(c *Config) {
				c.MaxEvents = most
				c.Window = window
			}
			gs := p.openAll()
			ctx, cancel := context.WithCancel(context.Background())
			var wg sync.WaitGroup
			for i, g := range gs {
				waitForView(t, g, n)
				if i > 0 {
					wg.Go(func() {
						for ctx.Err() == nil {
							_, _ = g.Receive(ctx)
						}
					})
				}
			}
			var err error
			for k := 0; k < 10*most && err == nil; k++ {
				var ticket *Ticket
				if ticket, err = gs[0].TrySend(fabric.ClassAgreed, nil); err == nil {
					err = ticket.Wait(deadlineContext(t))
				}
			}
			if !errors.Is(err, ErrBusy) {
				t.Errorf("n=%d: Send() = %v, want ErrBusy", n, err)
			}
			if k := gs[0].events.waiting(); k > most+window {
				t.Errorf("n=%d: %d events are queued, which exceeds the bound", n, k)
			}
			cancel()
			wg.Wait()
		}
	})
}

// Members that stopped before their first view must not be mistaken for members that lost their
// disks.
func TestGroupFormsAfterRestartBeforeFirstView(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestGroups(t, inMemory, 3)
		for _, id := range p.voters {
			if err := p.open(id).Close(); err != nil {
				t.Error(err)
			}
		}
		for _, g := range p.openAll() {
			defer waitForView(t, g, 3)
		}
	})
}

// scriptedPort is a port whose input is supplied by the test. As on real ports, Close waits for
// handler calls in progress.
type scriptedPort struct {
	handler fabric.Handler
	calls   sync.WaitGroup
	hook    atomic.Pointer[func()] // run once, by the next call to Now
}

func (p *scriptedPort) Send([]fabric.Outgoing) error                { return nil }
func (p *scriptedPort) Publish(fabric.Row, []fabric.MemberID) error { return nil }
func (p *scriptedPort) Capabilities() fabric.Capabilities {
	return fabric.Capabilities{MaxFrame: minFrame}
}

func (p *scriptedPort) Now() fabric.Time {
	if h := p.hook.Swap(nil); h != nil {
		(*h)()
	}
	return fabric.Time{Nanos: time.Now().UnixNano(), Logical: true}
}

func (p *scriptedPort) Close() error {
	p.calls.Wait()
	return nil
}

func (p *scriptedPort) deliver(from fabric.MemberID, n int) (done <-chan struct{}) {
	c := make(chan struct{})
	p.calls.Go(func() {
		defer close(c)
		p.handler.Deliver(from, slices.Repeat([]fabric.Frame{{Header: fabric.Header{Class: fabric.ClassFIFO}}}, n))
	})
	return c
}

// The group is closed while a Deliver call that is blocked on the full event queue is processing
// earlier frames, and more frames are queued.
func TestGroupCloseDoesNotDeadlockWithDeliver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &scriptedPort{}
		g, err := Open(Config{
			ID: 1, Dir: t.TempDir(), MaxEvents: 2,
			// No timer fires during the test.
			Heartbeat:    10 * time.Minute,
			SuspectAfter: time.Hour,
			Attach: func(h fabric.Handler, _ uint64) (fabric.Port, error) {
				p.handler = h
				return p, nil
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		<-p.deliver(2, 1)
		synctest.Wait()
		working, closing := make(chan struct{}), make(chan struct{})
		hook := func() {
			close(working)
			<-closing
		}
		p.hook.Store(&hook)
		p.deliver(2, 2)
		<-working
		if _, err := g.Receive(t.Context()); err != nil { // frees one slot in the queue
			t.Fatal(err)
		}
		<-p.deliver(3, 1)
		closed := make(chan error, 1)
		go func() { closed <- g.Close() }()
		<-g.stop
		close(closing)
		select {
		case err := <-closed:
			if err != nil {
				t.Error(err)
			}
		case <-deadlineContext(t).Done():
			t.Fatal("Close() did not return")
		}
	})
}

// Exclusions counts only views that the member had belonged to and then left.
func TestGroupStateCountsHowOftenMemberWasExcluded(t *testing.T) {
	out, joins, stays :=
		event{View: &viewchange.Installed{}}, event{View: &viewchange.Installed{Member: true}},
		event{View: &viewchange.Installed{Member: true, Stayed: true}}
	var s State
	for i, c := range []struct {
		events []event
		left   uint64
	}{
		{[]event{out, out}, 0}, // views that do not contain the member, as a learner would see them
		{[]event{joins, {}, stays}, 0},
		{[]event{out}, 1},
		{[]event{out, joins}, 1},
		{[]event{joins}, 2}, // the member missed a view
		{[]event{out, joins, out}, 4},
	} {
		if s.count(c.events); s.Exclusions != c.left {
			t.Errorf("step %d: Exclusions = %d, want %d", i, s.Exclusions, c.left)
		}
	}
	if s.Views != 11 || s.Delivered != 1 {
		t.Errorf("%+v", s)
	}
}

func TestGroupReportsInvalidConfigAndState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		err := Config{
			MaxEvents:       -1,
			MaxBacklog:      1,
			TransferTimeout: -1,
			Restore:         func(io.Reader) error { return nil },
			Heartbeat:       time.Second,
			Window:          -1,
		}.Validate()
		for _, want := range []string{
			"ID", "Dir", "Peers", "MaxEvents", "MaxBacklog", "TransferTimeout", "Snapshot", "Heartbeat", "Window",
		} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("Validate() does not mention %q: %v", want, err)
			}
		}
		dir := t.TempDir()
		cfg := Config{ID: 1, Dir: dir, Attach: func(fabric.Handler, uint64) (fabric.Port, error) {
			return nil, errors.New("no fabric here")
		}}
		if _, err := Open(cfg); err == nil || !strings.Contains(err.Error(), "no fabric here") {
			t.Errorf("Open() = %v, want the error from Attach", err)
		}
		if err := os.WriteFile(filepath.Join(dir, viewFile), []byte("damaged"), 0o600); err != nil {
			t.Fatal(err)
		}
		p := newTestGroups(t, inMemory, 1)
		cfg.Attach = attachMesh(1, p.meshConfig(1))
		if _, err := Open(cfg); !errors.Is(err, viewchange.ErrState) {
			t.Errorf("Open() with a corrupt state file = %v, want ErrState", err)
		}
	})
}

// stateQueryingHandler is a log handler that calls Group.State and counts warnings.
type stateQueryingHandler struct {
	slog.Handler
	group  atomic.Pointer[Group]
	faults atomic.Int64
}

func (a *stateQueryingHandler) Enabled(context.Context, slog.Level) bool { return true }

func (a *stateQueryingHandler) Handle(_ context.Context, r slog.Record) error {
	if g := a.group.Load(); g != nil {
		g.State()
	}
	if r.Level == slog.LevelWarn {
		a.faults.Add(1)
	}
	return nil
}

// Calling State from the group's own logger must not deadlock.
func TestGroupLoggerMayCallState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestGroups(t, inMemory, 2)
		logs := &stateQueryingHandler{Handler: slog.DiscardHandler}
		p.tune = func(c *Config) {
			if c.ID == 1 {
				c.Network.Logger = slog.New(logs)
			}
		}
		gs := p.openAll()
		for _, g := range gs {
			waitForView(t, g, 2)
		}
		logs.group.Store(gs[0])
		wrong := fabric.Outgoing{
			To:        []fabric.MemberID{1},
			Body:      []byte{99},
			Class:     fabric.ClassAgreed,
			Timestamp: fabric.Timestamp{Time: 1},
			Ticket:    1 << 40,
		}
		if err := gs[1].port.Send([]fabric.Outgoing{wrong}); err != nil {
			t.Fatal(err)
		}
		poll.Until(t, "the fault is logged", func() bool { return logs.faults.Load() > 0 })
		gs[0].State()
	})
}

// A sender can identify its own messages by comparing Ticket.ID with the delivered event.
func TestGroupSendResultIdentifiesDeliveredMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestGroups(t, inMemory, 1)
		g := p.openAll()[0]
		waitForView(t, g, 1)
		for range 3 {
			ticket, err := g.TrySend(fabric.ClassAgreed, nil)
			if err != nil {
				t.Fatal(err)
			}
			e, err := g.Receive(t.Context())
			for ; err == nil && e.View != nil; e, err = g.Receive(t.Context()) {
			}
			if id := ticket.ID(); err != nil || id != e.ID || id.seq == 0 {
				t.Errorf("Ticket.ID() = %v, but the event has %v; error: %v", id, e.ID, err)
			}
		}
	})
}

// slowToClose is a port whose Close returns only when the test allows it.
type slowToClose struct {
	fabric.Port
	closing, let chan struct{}
}

func (s slowToClose) Close() error {
	close(s.closing)
	<-s.let
	return s.Port.Close()
}

// A second call to Close must not return while the first is in progress, because the directory may
// still be written.
func TestGroupSecondCloseWaitsForFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestGroups(t, inMemory, 1)
		s := slowToClose{closing: make(chan struct{}), let: make(chan struct{})}
		p.tune = func(c *Config) {
			attach := attachMesh(1, c.Network)
			c.Network = mesh.Config{}
			c.Attach = func(h fabric.Handler, i uint64) (fabric.Port, error) {
				port, err := attach(h, i)
				s.Port = port
				return s, err
			}
		}
		g := p.open(1)
		first, second := make(chan error, 1), make(chan error, 1)
		go func() { first <- g.Close() }()
		<-s.closing
		go func() { second <- g.Close() }()
		select {
		case <-second:
			t.Error("the second Close() returned before the first one finished")
		case <-time.After(50 * time.Millisecond):
		}
		close(s.let)
		<-first
	})
}

// The group keeps working when members are closed and reopened with the same directories, one at a
// time or all at once. Every send eventually succeeds or fails.
func TestGroupCompletesEverySendAcrossRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { testGroupCompletesEverySendAcrossRestarts(t, inMemory) })
}

func testGroupCompletesEverySendAcrossRestarts(t *testing.T, fabricName string) {
	p := newTestGroups(t, fabricName, 3)
	gs := p.openAll()
	ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
	defer cancel()
	drain := func(g *Group) {
		go func() {
			for {
				if _, err := g.Receive(context.Background()); err != nil {
					return
				}
			}
		}()
	}
	for _, g := range gs {
		drain(g)
	}
	for round := range 12 {
		for i, g := range gs {
			if err := g.WaitReady(ctx); err != nil {
				t.Fatalf("round %d: member %d: %v %+v", round, i+1, err, g.State())
			}
		}
		var tickets []*Ticket
		for k := range 300 {
			tk, err := gs[k%3].TrySend(fabric.ClassAgreed+fabric.Class(k%2), []byte{byte(k)})
			if err == nil {
				tickets = append(tickets, tk)
			}
		}
		who := []int{round % 3}
		if round%4 == 3 {
			who = []int{0, 1, 2}
		}
		for _, i := range who {
			if err := gs[i].Close(); err != nil {
				t.Fatal(err)
			}
		}
		for _, i := range who {
			gs[i] = p.open(fabric.MemberID(i + 1))
			drain(gs[i])
		}
		for _, tk := range tickets {
			if err := tk.Wait(ctx); err != nil && !errors.Is(err, ErrClosed) && !errors.Is(err, ErrUncertain) {
				t.Fatalf("round %d: %v", round, err)
			}
		}
	}
}
