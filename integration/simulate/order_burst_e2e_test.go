//go:build e2e

package simulate

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
)

// burstEntryBytes is the size of an entry that the engine treats as large, and merges with no other.
const burstEntryBytes = 64 << 10

// narrowWindow lets raft send a follower only one large entry at a time, so that a few writes form a burst.
func narrowWindow(c *raft.Config) {
	c.MaxSizePerMsg = burstEntryBytes
	c.MaxInflightBytes = burstEntryBytes
}

func TestBurstPassesThroughOrderOnce(t *testing.T) {
	ordered := map[*node]int{} // the delivered bytes
	cfg := Config{Seed: 2, Members: 5, Options: Options{Elections: election.On, Ordered: true}}
	cfg.hooks.noSynthetic = true
	cfg.hooks.raft = narrowWindow
	cfg.hooks.engine = func(n *node, e memberEngine) memberEngine {
		return alteredOutput{memberEngine: e, alter: func(out *engine.Output) {
			for _, event := range out.Order {
				ordered[n] += len(event.Body)
			}
		}}
	}

	r := orderRun{stallRun: &stallRun{cluster: clusterOf(t, cfg), t: t}}
	r.net.Advance(5 * time.Second)
	r.findLeader()
	leader := r.mustLead(t)

	// Large and small writes alternate.
	const pairs = 20
	for i := range 2 * pairs {
		r.clients.size = []int{burstEntryBytes, commandLen}[i%2]
		put := &call{cs: r.clients, number: uint64(i + 1), put: true, begun: r.clients.tick(), at: r.net.Now()}
		r.clients.call(put, leader)
	}
	r.clients.stop()
	r.net.Advance(callTimeout)

	r.wantNoEpisode()
	if r.report.Acked != 2*pairs {
		t.Errorf("%d writes have succeeded, want %d", r.report.Acked, 2*pairs)
	}
	if got := ordered[leader.node] / burstEntryBytes; got != pairs {
		t.Errorf("the order has carried the bytes of %d large entries, want %d", got, pairs)
	}
}
