package ordered

import (
	"context"
	"encoding/binary"
	"hash/crc32"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
)

// A counter is an application whose state is the number of messages and their checksum.
type counter struct {
	*Group
	count      atomic.Uint64
	sum        atomic.Uint64
	perMessage atomic.Int64 // time that the application needs for a message
	recoveries atomic.Int64
	serves     atomic.Bool  // Member of the latest view or notice
	resumed    atomic.Int64 // how often serves has become true
	keyed      atomic.Int64
	sealed     chan []fabric.MemberID
	stopped    chan struct{}
	err        error // why Receive has failed; valid when stopped is closed
}

// openCounter starts a member with the default settings, changed by tune unless that is nil.
func openCounter(p *testGroups, id fabric.MemberID, tune func(*Config)) *counter {
	c := &counter{sealed: make(chan []fabric.MemberID, 1), stopped: make(chan struct{})}
	p.tune = func(cfg *Config) {
		cfg.Snapshot = c.snapshot
		cfg.Restore = c.restore
		cfg.Answer = func(Query) []byte { return binary.AppendUvarint(nil, c.count.Load()) }
		if tune != nil {
			tune(cfg)
		}
	}

	c.Group = p.open(id)
	go c.run()
	p.tb.Cleanup(c.stop)
	return c
}

// openCounters starts all members, and waits until they form a view.
func openCounters(p *testGroups, tune func(*Config)) (all []*counter) {
	for _, id := range p.voters {
		all = append(all, openCounter(p, id, tune))
	}
	for _, c := range all {
		waitForView(p.tb, c.Group, len(all))
	}
	return all
}

func durably(cfg *Config) { cfg.Durable = true }

func (c *counter) snapshot() func(io.Writer) error {
	state := [2]uint64{c.count.Load(), c.sum.Load()}
	return func(w io.Writer) error { return binary.Write(w, binary.BigEndian, state) }
}

func (c *counter) restore(r io.Reader) error {
	var state [2]uint64
	err := binary.Read(r, binary.BigEndian, &state)
	c.count.Store(state[0])
	c.sum.Store(state[1])
	return err
}

func (c *counter) run() {
	defer close(c.stopped)
	for {
		e, err := c.Receive(context.Background())
		switch {
		case err != nil:
			c.err = err
			return
		case e.View != nil:
			c.recoveries.Add(int64(bit(e.Recovered)))
			if served := c.serves.Swap(e.Member); e.Member && !served {
				c.resumed.Add(1)
			}
		case e.Kind == KindSealed:
			c.sealed <- e.Missing
		case e.Key != nil:
			c.keyed.Add(1)
		default:
			c.apply(&e)
		}
	}
}

func (c *counter) apply(e *Event) {
	body := e.Body
	if e.Large != nil {
		body, _ = io.ReadAll(e.Large)
		e.Large.Close()
	}

	time.Sleep(time.Duration(c.perMessage.Load()))
	c.sum.Store(uint64(crc32.Update(uint32(c.sum.Load()), crc32.IEEETable, body)))
	c.count.Add(1)
}

func (c *counter) stop() {
	c.perMessage.Store(0)
	c.Close()
	<-c.stopped
}

// add sends n messages, and waits for the ticket of the last one.
func (c *counter) add(t testing.TB, n int) {
	t.Helper()
	ctx := deadlineContext(t)
	for i := range n {
		ticket, err := c.Send(ctx, fabric.ClassAgreed, binary.AppendUvarint(nil, uint64(i)))
		if err == nil && i == n-1 {
			err = ticket.Wait(ctx)
		}
		if err != nil {
			t.Fatalf("message %d of member %v: %v; state %+v", i, c.ID(), err, c.State())
		}
	}
}

// waitForCount waits until all members have applied the same n messages.
func waitForCount(t *testing.T, n int, all ...*counter) {
	t.Helper()
	for _, c := range all {
		if !poll.Within(poll.Timeout, func() bool { return c.count.Load() >= uint64(n) }) || c.count.Load() != uint64(n) {
			t.Fatalf("member %v has %d messages, want %d; state %+v", c.ID(), c.count.Load(), n, c.State())
		}
		if c.sum.Load() != all[0].sum.Load() {
			t.Fatalf("members %v and %v have different messages", c.ID(), all[0].ID())
		}
	}
}

// inBothModes runs test for a volatile and for a durable group.
func inBothModes(t *testing.T, test func(*testing.T, mode)) {
	t.Run("volatile", func(t *testing.T) { test(t, modeVolatile) })
	t.Run("durable", func(t *testing.T) { test(t, modeDurable) })
}

// simGroupID is the ID of a simulated group.
const simGroupID = 1000
