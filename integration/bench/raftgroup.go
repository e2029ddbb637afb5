package bench

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/raftdv/dv/internal/etcd/compat"
)

// electTimeout bounds the election of the first leader.
const electTimeout = 15 * time.Second

// errDisturbed is wrapped by errors that invalidate one measurement without indicating a faulty
// transport.
var (
	errDisturbed     = errors.New("the measurement is invalid")
	errLeaderChanged = fmt.Errorf("%w: the leader changed or was temporarily unknown", errDisturbed)
)

// A raftGroup is a raft group whose members all run in this process and use the same transport
// implementation.
type raftGroup struct {
	*group
	rafts   []*raftMember
	clients []*client
	// paused stops raft's ticks, so that an idle group sends no heartbeats and holds no elections
	// while the other system is measured.
	paused atomic.Bool
	// lead is the ID of the leader. A leader change fails the measurement if it happens while the
	// field watched is true.
	lead    atomic.Uint64
	watched atomic.Bool

	failOnce sync.Once
	failed   chan struct{} // closed after err is set
	err      error
}

// openRaft starts a raft group, and returns once all members agree on a leader.
func openRaft(ctx context.Context, sys *system, n, clients, size int, tls *transport.TLSInfo) (_ *raftGroup, err error) {
	var sent []*countingTransport
	counting := *sys
	counting.open = func(p memberParams) (rafthttp.Transporter, error) {
		tr, err := sys.open(p)
		if err != nil {
			return nil, err
		}
		sent = append(sent, &countingTransport{Transporter: tr})
		return sent[len(sent)-1], nil
	}
	base, err := openGroup(ctx, &counting, n, tls)
	if err != nil {
		return nil, err
	}
	g := &raftGroup{group: base, failed: make(chan struct{})}
	defer func() {
		if err != nil {
			g.close()
		}
	}()
	for i := range clients {
		g.clients = append(g.clients, newClient(i, size))
	}
	for i, m := range base.members {
		r, err := newRaftMember(g, m, sent[i], clients, size)
		if err != nil {
			return nil, fmt.Errorf("start raft on member %s: %w", m.id, err)
		}
		g.rafts = append(g.rafts, r)
	}
	for _, r := range g.rafts {
		r.start()
	}
	if err := g.elect(ctx); err != nil {
		return nil, err
	}
	g.paused.Store(true)
	return g, nil
}

// elect has the first member campaign, and waits until some member is the established leader.
func (g *raftGroup) elect(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, electTimeout)
	defer cancel()
	if err := g.rafts[0].node.Campaign(ctx); err != nil {
		return fmt.Errorf("%s: campaign: %w", g.sys.name, err)
	}
	tick := time.NewTicker(readyPoll)
	defer tick.Stop()
	for !g.settled() {
		select {
		case <-ctx.Done():
			return fmt.Errorf("%s: wait for a leader: %w (%s)", g.sys.name, context.Cause(ctx), g.diagnostics())
		case <-g.failed:
			return g.err
		case <-tick.C:
		}
	}
	return nil
}

// settled reports whether all members agree on the leader and have applied the first entry of its
// term. If so, it stores the leader's ID in g.lead.
func (g *raftGroup) settled() bool {
	var lead, term uint64
	for i, r := range g.rafts {
		s := r.node.Status()
		if i == 0 {
			lead, term = s.Lead, s.GetTerm()
		}
		if s.Lead == 0 || s.Lead != lead || s.GetTerm() != term || r.applied.Load() < 2 {
			return false
		}
	}
	g.lead.Store(lead)
	return true
}

func (g *raftGroup) leading() *raftMember { return g.rafts[g.lead.Load()-1] }

// observeLeader is called by each member whenever its raft state changes, with the leader that the
// member knows.
func (g *raftGroup) observeLeader(id uint64) {
	if g.watched.Load() && id != g.lead.Load() {
		g.fail(errLeaderChanged)
	}
}

// fail aborts the current measurement. Only the first error is kept.
func (g *raftGroup) fail(err error) {
	g.failOnce.Do(func() {
		g.err = err
		close(g.failed)
	})
}

// close stops raft before the transports, so that a late delivery is rejected immediately instead
// of blocking.
func (g *raftGroup) close() {
	for _, r := range g.rafts {
		r.close()
	}
	g.group.close()
}

func (g *raftGroup) appliedByAll() uint64 {
	low := g.rafts[0].applied.Load()
	for _, r := range g.rafts[1:] {
		low = min(low, r.applied.Load())
	}
	return low
}

// traffic returns the number of messages and bytes that all members have sent so far.
func (g *raftGroup) traffic() (t traffic) {
	for _, r := range g.rafts {
		t.messages += r.sent.messages.Load()
		t.bytes += r.sent.bytes.Load()
		if dv, ok := r.unwrapped().(*compat.Transport); ok {
			for _, p := range dv.State().Peers {
				for _, l := range p.Links {
					t.wire += l.BytesSent
				}
			}
		}
	}
	return t
}

// check verifies that all members have applied the same entries, and that these match the
// acknowledged proposals. No proposal may be in flight.
func (g *raftGroup) check() error {
	acked := make([]uint64, len(g.clients))
	for i, c := range g.clients {
		acked[i] = c.seq
	}
	first := g.rafts[0]
	for _, r := range g.rafts {
		r.mu.Lock()
		defer r.mu.Unlock()
		if err := r.history.checkAcknowledged(acked); err != nil {
			return fmt.Errorf("member %s: %w", r.id, err)
		}
		if r == first {
			continue // The first member stays locked for the comparisons below.
		}
		if err := first.history.equal(r.history); err != nil {
			return fmt.Errorf("members %s and %s: %w", first.id, r.id, err)
		}
	}
	return nil
}
