package bench

import (
	"context"
	"fmt"
	"time"
)

// maxLatencies bounds the number of latencies that one client stores per measurement.
const maxLatencies = 1 << 18

// A client proposes entries in a closed loop, waiting until the leader has applied each one.
type client struct {
	id, size int
	seq      uint64 // sequence number of the current or most recent proposal
	done     chan applied
	// latencies holds the latency in microseconds of each proposal that started after the warm-up,
	// which ends at the time in the field from.
	latencies []float64
	from      time.Time
}

// applied notifies a client that the leader has applied its proposal.
type applied struct {
	seq uint64
	at  time.Time
}

func newClient(id, size int) *client {
	return &client{id: id, size: size, done: make(chan applied, 1)}
}

// acknowledge notifies the client that made a proposal. The leader's loop calls it. The client's
// channel can be full only if a proposal was applied twice.
func (g *raftGroup) acknowledge(data []byte) {
	id, seq := parseProposal(data)
	if id >= uint64(len(g.clients)) {
		return // history.apply has already reported the invalid client.
	}
	select {
	case g.clients[id].done <- applied{seq, time.Now()}:
	default:
		g.fail(fmt.Errorf("proposal %d of client %d was applied while the client was not waiting for it", seq, id))
	}
}

// run makes proposals until enough returns true.
func (c *client) run(ctx context.Context, g *raftGroup, enough func() bool) error {
	for !enough() {
		c.seq++
		data := proposal(c.id, c.seq, c.size)
		begin := time.Now()
		if err := g.leading().node.Propose(ctx, data); err != nil {
			return fmt.Errorf("propose: %w", err)
		}
		select {
		case a := <-c.done:
			if a.seq != c.seq {
				return fmt.Errorf("client %d got an acknowledgement of proposal %d while waiting for proposal %d", c.id, a.seq, c.seq)
			}
			c.recordLatency(begin, a.at)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

func (c *client) recordLatency(begin, end time.Time) {
	if !begin.Before(c.from) && len(c.latencies) < maxLatencies {
		c.latencies = append(c.latencies, float64(end.Sub(begin).Nanoseconds())/1e3)
	}
}
