package multiraft

import (
	"errors"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

func TestUnforwardedProposalsAreLimitedWhileDiskIsSlow(t *testing.T) {
	c := newCluster(t, 0)
	h := c.hosts[1]
	h.stores[1] = storeAt(1, 1)
	c.must(h.AddGroup(c.now, 1, raft.Config{Storage: h.stores[1], Logger: quiet, DisableProposalForwarding: true}))
	c.run(time.Second)

	// Half of the entries are in the outstanding batch, and the others wait for the next one.
	h.batchTime = time.Second
	for range 2 {
		for range MaxRequests / 2 {
			c.propose(1, 1, "")
		}
		c.run(0)
	}
	if err := h.Propose(c.now, 1, &raftpb.Entry{}, never); !errors.Is(err, ErrBusy) {
		t.Errorf("Propose returned %v after %d uncommitted entries, want ErrBusy", err, MaxRequests)
	}

	c.run(3 * time.Second)
	c.propose(1, 1, "x")
}
