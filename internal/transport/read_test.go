package transport

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

// handleReadStates performs the part of Ready handling that quorum reads and early commit require.
func (r *raftNode) handleReadStates(rd *raft.Ready) {
	if rd.SoftState != nil {
		r.lead.Store(rd.SoftState.Lead)
	}
	if r.dv != nil {
		r.dv.Stored(rd)
	}
	for _, s := range rd.ReadStates {
		if c, ok := r.reads.LoadAndDelete(string(s.RequestCtx)); ok {
			c.(chan uint64) <- s.Index
		}
	}
}

func (r *raftNode) Lead() uint64                           { return r.lead.Load() }
func (r *raftNode) AppliedIndex() uint64                   { return r.applied.Load() }
func (r *raftNode) ApplyWait(index uint64) <-chan struct{} { return r.reached.Wait(index) }

// readIndex performs a linearizable read using raft's ReadIndex.
func (r *raftNode) readIndex(ctx context.Context) error {
	index := make(chan uint64, 1)
	key := fmt.Sprintf("%p", index)
	r.reads.Store(key, index)
	defer r.reads.Delete(key)
	if err := r.raft.ReadIndex(ctx, []byte(key)); err != nil {
		return err
	}
	select {
	case i := <-index:
		select {
		case <-r.ApplyWait(i):
			return nil
		case <-ctx.Done():
		}
	case <-ctx.Done():
	}
	return ctx.Err()
}

func enableFastPaths(_ int, o *nodeOptions) {
	o.config.QuorumReads = true
	o.config.EarlyCommit = true
}

// Followers commit early and serve quorum reads. A read at the leader must include a write that a
// follower has committed early, even though the leader does not know yet that it is committed.
func TestEarlyCommitAndQuorumReadsAreLinearizable(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		rafts := startRaftsWith(t, 3, ElectionsOn, enableFastPaths)
		leader := leaderOf(t, rafts)
		ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
		defer cancel()
		var deaf atomic.Bool // if set, the leader drops all MsgAppResp messages
		leader.node.raft.update(func() {
			leader.node.raft.process = func(ctx context.Context, m *raftpb.Message) error {
				if deaf.Load() && m.GetType() == raftpb.MsgAppResp {
					return nil
				}
				return leader.raft.Step(ctx, m)
			}
		})
		for _, r := range others(rafts, leader) {
			poll.Until(t, "reads at "+r.id.String()+" are answered by a majority", func() bool {
				if err := r.dv.Read(ctx, r, r.readIndex); err != nil {
					t.Fatal(err)
				}
				return r.dv.State().Follower.QuorumReads > 0
			})
			deaf.Store(true)
			before := r.applied.Load()
			if err := r.raft.Propose(ctx, []byte("x")); err != nil {
				t.Fatal(err)
			}
			poll.Until(t, r.id.String()+" learns that its write is committed", func() bool {
				return r.applied.Load() > before
			})
			known := r.applied.Load()
			if floor := leader.dv.Floor(); leader.applied.Load() >= known || floor < known {
				t.Errorf("leader: applied = %d, Floor() = %d, want applied < %d <= Floor()", leader.applied.Load(), floor, known)
			}
			err := leader.dv.Read(ctx, leader, func(ctx context.Context) error {
				defer deaf.Store(false)
				return leader.readIndex(ctx)
			})
			if got := leader.applied.Load(); err != nil || got < known {
				t.Errorf("the leader served a read at index %d, want at least %d (error: %v)", got, known, err)
			}
		}
		if s := leader.dv.State().Follower; s.QuorumReads+s.LeaderReads > 0 {
			t.Errorf("the leader counted its own reads as follower reads: %+v", s)
		}
	})
}

// startWithoutEntries starts three connected members that store no entries, so that no quorum read can
// complete. It returns the first member's transport.
func startWithoutEntries(t *testing.T) *Transport {
	members := func() Members {
		return Members{Voters: []fabric.MemberID{1, 2, 3}, Epoch: 1, Applied: 1}
	}
	o := nodeOptions{
		config: Config{Network: mesh.Config{Fabrics: []string{mesh.FabricStream}}, QuorumReads: true, EarlyCommit: true, Members: members},
	}
	nodes := startNodes(t, o, o, o)
	onRoute(t, mesh.FabricStream, nodes...)
	return nodes[0].dv
}

// idle is the state machine of a follower that has applied nothing.
type idle struct{}

func (idle) Lead() uint64                     { return 2 }
func (idle) AppliedIndex() uint64             { return 0 }
func (idle) ApplyWait(uint64) <-chan struct{} { return nil }

// If no quorum responds, Read returns the result of raft's ReadIndex.
func TestReadFallsBackToReadIndex(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		tr := startWithoutEntries(t)
		for _, want := range []error{nil, errRefusedByTest} {
			asked := 0
			err := tr.Read(t.Context(), idle{}, func(context.Context) error { asked++; return want })
			if !errors.Is(err, want) || asked != 1 {
				t.Errorf("readIndex was called %d times and returned %v, and Read() = %v", asked, want, err)
			}
		}
		if s := tr.State().Follower; s.QuorumReads != 0 || s.LeaderReads != 1 {
			t.Errorf("counters = %+v, want one leader read", s)
		}
	})
}

// Read returns when its context is done, and leaves no state behind. When the transport stops, Read
// returns the error from readIndex.
func TestReadReturnsOnCancelAndStop(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		tr := startWithoutEntries(t)
		hang := func(ctx context.Context) error {
			select {
			case <-ctx.Done():
			case <-tr.ctx.Done():
			}
			return errRefusedByTest
		}
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		if err := tr.Read(ctx, idle{}, hang); err == nil {
			t.Error("Read() = nil although no member responded")
		}
		tr.driver.mu.Lock()
		waiting := len(tr.reads.waiting)
		tr.driver.mu.Unlock()
		if waiting != 0 {
			t.Errorf("%d reads are still registered", waiting)
		}
		time.AfterFunc(50*time.Millisecond, tr.Stop)
		if err := tr.Read(t.Context(), idle{}, hang); !errors.Is(err, errRefusedByTest) {
			t.Errorf("Read() during Stop = %v, want the error from readIndex", err)
		}
	})
}

// With both features disabled, Read uses only ReadIndex, and the member does not advertise quorum
// reads.
func TestReadUsesReadIndexWhenQuorumReadsAreOff(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		members := func() Members { return Members{Voters: []fabric.MemberID{1, 2}, Epoch: 1} }
		on := nodeOptions{
			config: Config{
				Network:     mesh.Config{Fabrics: []string{mesh.FabricStream}},
				Members:     members,
				QuorumReads: true,
				EarlyCommit: true,
			},
		}
		off := on
		off.config.QuorumReads, off.config.EarlyCommit = false, false
		nodes := startNodes(t, off, on)
		onRoute(t, mesh.FabricStream, nodes...)
		asked := 0
		err := nodes[0].dv.Read(t.Context(), nil, func(context.Context) error { asked++; return errRefusedByTest })
		if asked != 1 || !errors.Is(err, errRefusedByTest) || nodes[0].dv.Floor() != 0 || nodes[0].dv.State().Follower != nil {
			t.Errorf("readIndex was called %d times, and Read() = %v", asked, err)
		}
		// Check which features each of the two members sees its peer advertise.
		for i, want := range []bool{true, false} {
			if got := slices.Contains(nodes[i].dv.State().Peers[0].Features, "quorum-reads"); got != want {
				t.Errorf("member %d: peer advertises quorum-reads = %v", i+1, got)
			}
		}
		if err := (Config{QuorumReads: true}).Validate(); err == nil {
			t.Error("Validate() accepted QuorumReads without Members")
		}
	})
}
