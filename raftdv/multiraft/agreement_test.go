package multiraft

import (
	"errors"
	"log"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/transport/raftlog"
	"github.com/raftdv/dv/raftdv"
)

// The tests in this file check that a Host behaves like a raftdv.Node.

func TestLimitsAndErrorsAreThoseOfNode(t *testing.T) {
	if MaxProposal != wire.MaxProposal || raftdv.MaxProposal != wire.MaxProposal {
		t.Errorf("MaxProposal is %d and %d, want %d", MaxProposal, raftdv.MaxProposal, wire.MaxProposal)
	}
	if ErrTooLarge != raftdv.ErrTooLarge || ErrBusy != raftdv.ErrBusy {
		t.Error("the packages have different errors")
	}
}

// term returns the term of group 0.
func term(t *testing.T, m *member) uint64 {
	s, err := m.Status(0)
	must(t, err)
	return s.GetTerm()
}

func TestHostFailsUnlessAdvanceFollowsReceivedBatch(t *testing.T) {
	for name, prepare := range map[string]func(*testing.T, *Host){
		"no batch": func(*testing.T, *Host) {},
		"batch not received": func(t *testing.T, h *Host) {
			(&member{Host: h, t: t, replicas: map[GroupID]*replica{}}).add(0, 1)
			poll.Until(t, "a batch is ready", func() bool { return len(h.Ready()) > 0 })
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cfg := single(t)
				cfg.Network.Logger = slog.New(slog.DiscardHandler)
				h, err := Start(cfg)
				must(t, err)
				prepare(t, h)
				must(t, h.Err())

				h.Advance()
				if h.Err() == nil {
					t.Error("the host has accepted the call of Advance")
				}
				h.Stop()
				_, open := <-h.Ready()
				if err := h.Propose(t.Context(), 0, nil); open || err != errNoBatch || h.Err() != errNoBatch {
					t.Errorf("Propose returns %v and Err returns %v, want the failure and a closed channel",
						err, h.Err())
				}
			})
		})
	}
}

func TestHostFailsWithItsListenerAndReleasesItsDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := single(t)
		cfg.Network.Logger = slog.New(slog.DiscardHandler)
		h, err := Start(cfg)
		must(t, err)
		must(t, cfg.Network.Listener.Close())
		<-h.Done()
		if err := h.Err(); err == nil || errors.Is(err, ErrStopped) {
			t.Errorf("Err returns %v, want the listener's failure", err)
		}

		next := single(t)
		next.Dir = cfg.Dir
		h, err = Start(next)
		must(t, err)
		h.Stop()
		if err := h.Err(); err != ErrStopped {
			t.Errorf("Err returns %v after Stop, want ErrStopped", err)
		}
	})
}

// readd adds a replica again, with the settings in cfg.
func (m *member) readd(id GroupID, cfg raft.Config) {
	must(m.t, m.RemoveGroup(id))
	m.inspect(id, func(r *replica) bool {
		cfg.Storage = r.log
		cfg.Applied = r.applied
		return true
	})
	must(m.t, m.AddGroup(id, &cfg))
}

func TestOnlyLeaderAcceptsProposalsWithoutForwarding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		addEverywhere(c, 1)
		for _, m := range c {
			awaitSleep(t, c)
			m.readd(0, raft.Config{Logger: quiet, DisableProposalForwarding: true})
		}
		c[1].lead(0)
		awaitSleep(t, c)

		if err := c[2].Propose(t.Context(), 0, []byte("follower")); err != raft.ErrProposalDropped {
			t.Errorf("Propose at a follower returned %v, want ErrProposalDropped", err)
		}
		c[1].proposeAll(1, "leader")
		c[2].awaitAll(1, "leader")

		// The second change cannot wait for the first.
		release := c[1].holdDisk()
		defer release()
		for i, want := range []error{nil, raft.ErrProposalDropped} {
			cc := &raftpb.ConfChange{Type: raftpb.ConfChangeAddLearnerNode.Enum(), NodeId: new(uint64(4 + i))}
			if err := c[1].ProposeConfChange(t.Context(), 0, cc); err != want {
				t.Errorf("change %d returned %v, want %v", i, err, want)
			}
		}

		// The stalled leader is replaced, and does not pass its entry on to its successor.
		time.Sleep(100 * time.Millisecond)
		c[1].proposeAll(1, "stale")
		c[2].lead(0)
		release()
		awaitSleep(t, c)
		c[2].proposeAll(1, "successor")
		time.Sleep(5 * time.Second)
		c[1].awaitAll(1, "leader", "successor")
	})
}

// A lockedText is a strings.Builder that is safe for concurrent use.
type lockedText struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *lockedText) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func TestRaftLogLinesNameTheirGroupAndAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out lockedText
		m := newCluster(t, 1, nil)[1]
		logger := &raft.DefaultLogger{Logger: log.New(&out, "", 0)}
		for id := range GroupID(raftlog.Burst) {
			m.add(id, 1, 2)
			m.readd(id, raft.Config{Logger: logger})
		}
		time.Sleep(time.Second)
		m.readd(7, raft.Config{Logger: logger})
		m.stop()

		lines := strings.Split(strings.TrimSpace(out.text.String()), "\n")
		if len(lines) > raftlog.Burst+raftlog.PerSecond || !strings.HasPrefix(lines[len(lines)-1], "INFO: group 7: ") {
			t.Errorf("raft wrote %d lines, the last of which is %q", len(lines), lines[len(lines)-1])
		}
	})
}
