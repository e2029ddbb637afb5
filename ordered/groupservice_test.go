package ordered

import (
	"bytes"
	"context"
	"errors"
	"hash"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/bulkhash"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// patient keeps a busy machine from causing view changes.
func patient(c *Config) {
	c.SuspectAfter = 5 * time.Second
	c.StallAfter = 10 * time.Second
}

func openPatient(t *testing.T, fabricName string, n int) []*Group {
	p := newTestGroups(t, fabricName, n)
	p.tune = patient
	gs := p.openAll()
	for _, g := range gs {
		waitForView(t, g, n)
	}
	return gs
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.NewChaCha8([32]byte{}).Read(b)
	return b
}

// nextEvent returns the next event that is not a view change.
func nextEvent(t *testing.T, g *Group) Event {
	t.Helper()
	ctx := deadlineContext(t)
	for {
		e, err := g.Receive(ctx)
		if err != nil {
			t.Fatalf("member %v: %v; state %+v", g.ID(), err, g.State())
		}
		if e.View == nil {
			return e
		}
	}
}

func waitForEmptySpools(t *testing.T, gs ...*Group) {
	t.Helper()
	for _, g := range gs {
		poll.Until(t, "the spool is empty", func() bool {
			files, err := os.ReadDir(g.spool.dir)
			return err == nil && len(files) == 0
		})
	}
}

func TestGroupDeliversLargeMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { testGroupDeliversLargeMessages(t, inMemory) })
}

func testGroupDeliversLargeMessages(t *testing.T, fabricName string) {
	for _, n := range []int{1, 5} {
		gs, ctx := openPatient(t, fabricName, n), deadlineContext(t)
		for i, size := range []int{0, 1, maxBlock, 5<<20 + 1} {
			want := randomBytes(size)
			ticket, err := gs[i%n].SendLarge(ctx, fabric.ClassSafe, bytes.NewReader(want))
			if err != nil {
				t.Fatal(err)
			}
			if err := ticket.Wait(ctx); err != nil || !ticket.Safe() {
				t.Fatalf("Wait() = %v, Safe() = %v, want nil, true", err, ticket.Safe())
			}
			for _, g := range gs {
				e := nextEvent(t, g)
				got, err := io.ReadAll(e.Large)
				if err != nil || !bytes.Equal(got, want) {
					t.Errorf("member %v read %d bytes with error %v, want the %d bytes that were sent", g.ID(), len(got), err, size)
				}
				if e.Large.Size() != int64(size) {
					t.Errorf("member %v: Size() = %d, want %d", g.ID(), e.Large.Size(), size)
				}
				if digest := bulkhash.Sum(want); e.Large.Digest() != digest {
					t.Errorf("member %v: Digest() = %x, want %x", g.ID(), e.Large.Digest(), digest)
				}
				if e.ID != ticket.ID() {
					t.Errorf("member %v: ID = %v, want %v", g.ID(), e.ID, ticket.ID())
				}
				e.Large.Close()
			}
		}
		waitForEmptySpools(t, gs...)
	}
}

// stallDisk blocks the spool of g until the returned function is called.
func stallDisk(t *testing.T, g *Group) (resume func()) {
	done := make(chan struct{})
	g.loop.do(func(endpoint.Instant) error {
		g.spool.hashes["stall"] = stallingHash{Hash: bulkhash.New(), until: done}
		os.WriteFile(g.spool.path("stall"), nil, 0o600)
		g.spool.submit([]*diskOp{{kind: diskAppend, name: "stall", last: true}, {kind: diskRemove, name: "stall"}})
		return nil
	})

	resume = sync.OnceFunc(func() { close(done) })
	t.Cleanup(resume)
	return resume
}

type stallingHash struct {
	hash.Hash
	until chan struct{}
}

func (h stallingHash) Sum(b []byte) []byte {
	<-h.until
	return h.Hash.Sum(b)
}

func TestGroupInterruptedLargeSendDeliversNothingAndDelaysNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, want := range []error{context.Canceled, ErrClosed} {
			gs := openPatient(t, inMemory, 3)
			resume := stallDisk(t, gs[2])
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			result := make(chan error, 1)
			go func() { result <- second(gs[0].SendLarge(ctx, fabric.ClassAgreed, strings.NewReader("large"))) }()
			poll.Until(t, "the transfer has begun", func() bool { return len(gs[2].State().Incoming) == 1 })
			gs[0].TrySend(fabric.ClassAgreed, []byte("small"))
			if e := nextEvent(t, gs[2]); string(e.Body) != "small" {
				t.Errorf("received %+v, want the small message", e)
			}
			if want == ErrClosed {
				gs[0].Close()
			} else {
				cancel()
			}
			if err := <-result; !errors.Is(err, want) {
				t.Errorf("SendLarge() = %v, want %v", err, want)
			}
			resume()
			poll.Until(t, "the transfer has ended", func() bool { return len(gs[2].State().Incoming) == 0 })
			waitForEmptySpools(t, gs[1:]...)
			if n := gs[2].State().Delivered; n != 1 {
				t.Errorf("%d messages were delivered, want 1", n)
			}
		}
	})
}

func TestGroupRejectsInvalidLargeAndKeyedSends(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gs, ctx := openPatient(t, inMemory, 2), deadlineContext(t)
		g, one := gs[0], []fabric.MemberID{1}
		key := Key{View: g.State().View.Number, Producers: one}
		short, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
		defer cancel()
		os.RemoveAll(gs[1].spool.dir)
		for i, c := range []struct{ got, want error }{
			{g.Seal(short, Key{View: 99, Producers: one}), context.DeadlineExceeded},
			{second(g.TrySend(fabric.ClassAgreed, make([]byte, MaxMessage+1))), ErrTooLarge},
			{second(g.SendLarge(ctx, fabric.ClassFIFO, nil)), ErrClass},
			{second(g.SendLarge(ctx, fabric.ClassAgreed, iotest.ErrReader(io.ErrNoProgress))), io.ErrNoProgress},
			{second(g.SendLarge(ctx, fabric.ClassAgreed, strings.NewReader("x"))), ErrTransfer},
			{second(gs[1].SendLarge(ctx, fabric.ClassAgreed, strings.NewReader("x"))), os.ErrNotExist},
			{g.Seal(ctx, Key{Producers: one}), ErrKey},
			{g.Seal(ctx, Key{View: 1}), ErrKey},
			{g.Seal(ctx, Key{View: 1, Producers: []fabric.MemberID{1, 1}}), ErrKey},
			{g.Seal(ctx, Key{View: 1, Producers: one, Name: strings.Repeat("x", maxKeyName+1)}), ErrKey},
			{gs[1].Seal(ctx, key), ErrKey},
			{g.Produce(ctx, key, make([]byte, MaxMessage+1)), ErrTooLarge},
			{g.Seal(ctx, key), nil},
			{g.Seal(ctx, key), nil},
			{g.Produce(ctx, key, nil), ErrSealed},
		} {
			if !errors.Is(c.got, c.want) {
				t.Errorf("call %d returned %v, want %v", i, c.got, c.want)
			}
		}
		waitForEmptySpools(t, g)
	})
}

func TestGroupReturnsNoEventAfterALostLargeMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, ctx := openPatient(t, inMemory, 1)[0], deadlineContext(t)
		g.Receive(ctx) // the view
		g.SendLarge(ctx, fabric.ClassAgreed, strings.NewReader("large"))
		ticket, _ := g.TrySend(fabric.ClassAgreed, nil)
		ticket.Wait(ctx)
		os.RemoveAll(g.spool.dir)
		for range 2 {
			if e, err := g.Receive(ctx); !errors.Is(err, ErrClosed) || !errors.Is(err, os.ErrNotExist) {
				t.Errorf("Receive() = %+v, %v, want ErrClosed with its cause", e, err)
			}
		}
	})
}

func TestGroupEndsKeyAfterAllItsMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { testGroupEndsKeyAfterAllItsMessages(t, inMemory) })
}

func testGroupEndsKeyAfterAllItsMessages(t *testing.T, fabricName string) {
	p := newTestGroups(t, fabricName, 3)
	p.tune = func(c *Config) {
		patient(c)
		c.WindowBytes = 4 << 10 // Producers must wait.
	}
	gs, ctx := p.openAll(), deadlineContext(t)
	waitForView(t, gs[0], 3)
	view, data := gs[0].State().View.Number, randomBytes(MaxMessage)
	sizes := []int{0, 1, maxBlock, MaxMessage, 100, 3 * maxBlock}
	var producers sync.WaitGroup
	defer producers.Wait()
	for _, g := range gs[:2] {
		producers.Go(func() {
			key := Key{Name: "k", View: view, Producers: []fabric.MemberID{g.ID(), 3 - g.ID()}}
			for _, n := range sizes {
				g.Produce(ctx, key, data[:n])
			}
			g.Seal(ctx, key)
		})
	}
	for _, g := range gs {
		var got [3][]int
		e := nextEvent(t, g)
		for ; e.Kind != KindSealed && bytes.HasPrefix(data, e.Body); e = nextEvent(t, g) {
			got[e.From] = append(got[e.From], len(e.Body))
		}
		for _, from := range []fabric.MemberID{1, 2} {
			if !slices.Equal(got[from], sizes) {
				t.Errorf("member %v received the sizes %v from member %v, want %v", g.ID(), got[from], from, sizes)
			}
		}
		if len(e.Missing) > 0 {
			t.Errorf("member %v misses the producers %v, want none", g.ID(), e.Missing)
		}
		if n := g.State().SealedKeys; n != 1 {
			t.Errorf("member %v has %d sealed keys, want 1", g.ID(), n)
		}
	}
}

// A journal is an application whose state is the concatenation of all messages.
type journal struct {
	*Group
	stopped chan error

	mu   sync.Mutex
	data []byte
}

// openJournal starts a member. Its Restore function first calls restoring, unless that is nil.
func openJournal(p *testGroups, id fabric.MemberID, restoring func() error) *journal {
	j := &journal{stopped: make(chan error, 1)}
	p.tune = func(c *Config) {
		patient(c)
		c.MaxEvents = 8
		c.MaxHistory = 64 << 10 // The history must not keep the large messages.
		c.Snapshot = func() func(io.Writer) error {
			data := j.contents()
			return func(w io.Writer) error {
				_, err := w.Write(data)
				return err
			}
		}
		c.Restore = func(r io.Reader) (err error) {
			if restoring != nil {
				if err := restoring(); err != nil {
					return err
				}
			}

			j.mu.Lock()
			defer j.mu.Unlock()
			j.data, err = io.ReadAll(r)
			return err
		}
	}

	j.Group = p.open(id)
	go func() {
		for {
			e, err := j.Receive(context.Background())
			if err != nil {
				j.stopped <- err
				return
			}
			if e.Large != nil {
				e.Body, _ = io.ReadAll(e.Large)
				e.Large.Close()
			}

			j.mu.Lock()
			j.data = append(j.data, e.Body...)
			j.mu.Unlock()
		}
	}()
	return j
}

func (j *journal) contents() []byte {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.data
}

// write sends data as one large message followed by many small ones.
func (j *journal) write(t *testing.T, data []byte) {
	t.Helper()
	ticket, err := j.SendLarge(deadlineContext(t), fabric.ClassAgreed, bytes.NewReader(data[:len(data)/2]))
	if err != nil {
		t.Fatal(err)
	}

	for part := range slices.Chunk(data[len(data)/2:], 10_000) {
		poll.Until(t, "a message is sent", func() bool {
			ticket, err = j.TrySend(fabric.ClassSafe, part)
			return err == nil
		})
	}
	if err := ticket.Wait(deadlineContext(t)); err != nil {
		t.Fatal(err)
	}
}

func TestGroupContinuesWhileJoinerRestores(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { testGroupContinuesWhileJoinerRestores(t, inMemory) })
}

func testGroupContinuesWhileJoinerRestores(t *testing.T, fabricName string) {
	p, data := newTestGroups(t, fabricName, 3), randomBytes(4<<20)
	first, _, third := openJournal(p, 1, nil), openJournal(p, 2, nil), openJournal(p, 3, nil)
	waitForView(t, first.Group, 3)
	first.write(t, data[:2<<20])
	third.Close()
	restoring, resume := make(chan struct{}), make(chan struct{})
	third = openJournal(p, 3, func() error {
		close(restoring)
		<-resume
		return nil
	})
	if err := third.WaitReady(deadlineContext(t)); err != nil {
		t.Fatal(err)
	}
	<-restoring
	if _, err := third.Receive(t.Context()); !errors.Is(err, errConcurrentReceive) {
		t.Errorf("a concurrent Receive() returned %v, want an error", err)
	}
	first.write(t, data[2<<20:])
	poll.Until(t, "the backlog is on disk", func() bool {
		files, _ := filepath.Glob(third.spool.path("backlog-*"))
		return len(files) > 0 && third.State().Backlog > 0
	})
	close(resume)
	poll.Until(t, "the joiner has all data", func() bool { return bytes.Equal(third.contents(), data) })
	waitForEmptySpools(t, first.Group, third.Group)
}

func TestGroupLeavesAndReportsErrorIfRestoreFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestGroups(t, inMemory, 3)
		first, _, third := openJournal(p, 1, nil), openJournal(p, 2, nil), openJournal(p, 3, nil)
		waitForView(t, first.Group, 3)
		third.Close()
		third = openJournal(p, 3, func() error { return io.ErrUnexpectedEOF })
		poll.Until(t, "Receive fails", func() bool { return len(third.stopped) > 0 })
		for _, err := range []error{<-third.stopped, third.WaitReady(t.Context())} {
			if !errors.Is(err, ErrClosed) || !errors.Is(err, io.ErrUnexpectedEOF) {
				t.Errorf("got %v, want ErrClosed with the error of Restore", err)
			}
		}
		waitForView(t, first.Group, 2)
	})
}
