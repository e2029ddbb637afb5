package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/integration/rig/measure"
)

// An rttResult is the result of one latency measurement. Percentiles are in microseconds.
type rttResult struct {
	p50, p99 float64
	sent     uint64 // round trips, including the warm-up
}

// maxPings bounds the number of round trips in one measurement.
const maxPings = 1 << 18

// A pingpong is a running latency measurement. Only one message is in flight at a time, so mu is
// uncontended.
type pingpong struct {
	g     *group
	size  int
	done  chan error
	index atomic.Uint64 // index of the entry in flight
	sent  atomic.Int64  // send time of that entry, in nanoseconds since epoch
	// enough reports whether the measurement is complete. It is called after each round trip, with
	// mu held.
	enough func(roundTrips int) bool

	mu      sync.Mutex // guards the fields below; not held during Send
	factory *messageFactory
	samples measure.Values
}

var (
	epoch      = time.Now()
	errNoPings = errors.New("no round trip was completed: use a longer duration")
)

// runPingpong measures round trips between the leader and one follower for about d. The other
// members are connected but idle.
func runPingpong(ctx context.Context, g *group, size int, d time.Duration) (rttResult, error) {
	p := newPingpong(g, size)
	until := time.Now().Add(d)
	if err := p.run(ctx, func(n int) bool { return n >= maxPings || time.Now().After(until) }); err != nil {
		return rttResult{}, fmt.Errorf("%s: measure round-trip time: %w (%s)", g.sys.name, err, g.diagnostics())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	counted := p.samples[int(warmUp*float64(len(p.samples))):]
	if len(counted) == 0 {
		return rttResult{}, fmt.Errorf("%s: %w", g.sys.name, errNoPings)
	}
	return rttResult{counted.Stat("p50"), counted.Stat("p99"), uint64(len(p.samples))}, g.ready()
}

func newPingpong(g *group, size int) *pingpong {
	return &pingpong{
		g: g, size: size, done: make(chan error, 1),
		factory: newMessageFactory(g.leader().id, g.followers()[:1], size, 1),
	}
}

func (p *pingpong) run(ctx context.Context, enough func(int) bool) error {
	p.enough = enough
	leader, follower := p.g.leader().node, p.g.followers()[0].node
	follower.on(p.handlePing)
	leader.on(p.handlePong)
	defer follower.ignore()
	defer leader.ignore()
	p.index.Store(p.g.index)
	p.ping()
	err := p.wait(ctx)
	p.g.index = p.index.Load()
	return err
}

func (p *pingpong) ping() {
	p.mu.Lock()
	// The slice is copied because the response may arrive, and the next ping start, before Send has
	// returned.
	msgs := slices.Clone(p.factory.step(p.index.Add(1)))
	p.mu.Unlock()
	p.sent.Store(int64(time.Since(epoch)))
	p.g.leader().tr.Send(msgs)
}

// handlePing responds to a MsgApp at the follower.
func (p *pingpong) handlePing(m *raftpb.Message) {
	index, err := entryIndex(m, p.size)
	if err != nil {
		p.finish(err)
		return
	}
	from := p.g.followers()[0]
	from.tr.Send([]*raftpb.Message{newAppResp(from.id, p.g.leader().id, index)})
}

// handlePong handles a response at the leader, and sends the next ping.
func (p *pingpong) handlePong(m *raftpb.Message) {
	now := time.Now()
	if m.GetType() != raftpb.MsgAppResp || m.GetIndex() != p.index.Load() {
		p.finish(fmt.Errorf("got %v, want the response to entry %d", m, p.index.Load()))
		return
	}
	if p.record(now.Sub(epoch) - time.Duration(p.sent.Load())) {
		p.finish(nil)
		return
	}
	p.ping()
}

// record stores the duration of a round trip, and reports whether the measurement is complete.
func (p *pingpong) record(d time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.samples = append(p.samples, float64(d.Nanoseconds())/1e3)
	return p.enough(len(p.samples))
}

func (p *pingpong) finish(err error) {
	select {
	case p.done <- err:
	default:
	}
}

func (p *pingpong) wait(ctx context.Context) error {
	tick := time.NewTicker(p.g.stallTimeout)
	defer tick.Stop()
	for before := uint64(0); ; {
		select {
		case err := <-p.done:
			return err
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-tick.C:
			now := p.index.Load()
			if now == before {
				return fmt.Errorf("entry %d was not answered within %v: a message was lost", now, p.g.stallTimeout)
			}
			before = now
		}
	}
}
