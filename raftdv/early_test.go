package raftdv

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
)

// reading does what a program owes for reads in one round trip.
func (r *raftNode) reading(rd *raft.Ready) {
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

// readIndex is a read by raft.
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

func oneRoundTrip(_ int, c *Config) { c.QuorumReads, c.EarlyCommit = true, true }

// TestOneRoundTrip: followers learn of commits early and have their reads answered by a majority, and the leader answers no read from
// before what they know, although it has not heard that it is committed.
func TestOneRoundTrip(t *testing.T) {
	rafts := startRaftsWith(t, 3, ElectionsOn, oneRoundTrip)
	leader := leaderOf(t, rafts)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	var deaf atomic.Bool // the leader hears of no accept
	leader.node.raft.update(func() {
		leader.node.raft.process = func(ctx context.Context, m *raftpb.Message) error {
			if deaf.Load() && m.GetType() == raftpb.MsgAppResp {
				return nil
			}
			return leader.raft.Step(ctx, m)
		}
	})
	for _, r := range others(rafts, leader) {
		eventually(t, "reads at "+r.id.String()+" are answered by a majority", func() bool {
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
		eventually(t, r.id.String()+" learns that its write is committed", func() bool { return r.applied.Load() > before })
		known := r.applied.Load()
		if floor := leader.dv.Floor(); leader.applied.Load() >= known || floor < known {
			t.Errorf("the leader has applied %d, its floor is %d: want %d above the first only", leader.applied.Load(), floor, known)
		}
		err := leader.dv.Read(ctx, leader, func(ctx context.Context) error {
			defer deaf.Store(false)
			return leader.readIndex(ctx)
		})
		if got := leader.applied.Load(); err != nil || got < known {
			t.Errorf("the leader answers as of %d what is known to be %d: %v", got, known, err)
		}
	}
	if s := leader.dv.State().Follower; s.QuorumReads+s.LeaderReads > 0 {
		t.Errorf("the leader counts its own reads: %+v", s)
	}
}

// listening starts members that have met, and write nothing: nobody can say what is on a majority's disks.
func listening(t *testing.T) *Transport {
	members := func() Members {
		return Members{Voters: []fabric.MemberID{1, 2, 3}, Epoch: 1, Applied: 1}
	}
	o := nodeOptions{config: Config{Fabrics: []string{FabricStream}, QuorumReads: true, EarlyCommit: true, Members: members}}
	nodes := startNodes(t, o, o, o)
	onRoute(t, FabricStream, nodes...)
	return nodes[0].dv
}

// idle is a program that has applied nothing, and is a follower.
type idle struct{}

func (idle) Lead() uint64                     { return 2 }
func (idle) AppliedIndex() uint64             { return 0 }
func (idle) ApplyWait(uint64) <-chan struct{} { return nil }

// TestReadAsksRaft: a read ends by raft's answer, whatever that is, if no majority answers.
func TestReadAsksRaft(t *testing.T) {
	tr := listening(t)
	for _, want := range []error{nil, errRefusedByTest} {
		asked := 0
		err := tr.Read(t.Context(), idle{}, func(context.Context) error { asked++; return want })
		if !errors.Is(err, want) || asked != 1 {
			t.Errorf("raft was asked %d times, and said %v: %v", asked, want, err)
		}
	}
	if s := tr.State().Follower; s.QuorumReads != 0 || s.LeaderReads != 1 {
		t.Errorf("counted as %+v", s)
	}
}

// TestReadEnds: with its context, and with the transport, when raft's own way says what is wrong. Nothing is left of it.
func TestReadEnds(t *testing.T) {
	tr := listening(t)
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
		t.Error("a read that nobody answers is done")
	}
	tr.driver.mu.Lock()
	waiting := len(tr.driver.readers)
	tr.driver.mu.Unlock()
	if waiting != 0 {
		t.Errorf("%d reads still wait", waiting)
	}
	time.AfterFunc(50*time.Millisecond, tr.Stop)
	if err := tr.Read(t.Context(), idle{}, hang); !errors.Is(err, errRefusedByTest) {
		t.Errorf("when the transport stops: %v", err)
	}
}

// TestOneRoundTripOff: raft alone is asked, and peers know that.
func TestOneRoundTripOff(t *testing.T) {
	members := func() Members { return Members{Voters: []fabric.MemberID{1, 2}, Epoch: 1} }
	on := nodeOptions{config: Config{Fabrics: []string{FabricStream}, Members: members, QuorumReads: true, EarlyCommit: true}}
	off := on
	off.config.QuorumReads, off.config.EarlyCommit = false, false
	nodes := startNodes(t, off, on)
	onRoute(t, FabricStream, nodes...)
	asked := 0
	err := nodes[0].dv.Read(t.Context(), nil, func(context.Context) error { asked++; return errRefusedByTest })
	if asked != 1 || !errors.Is(err, errRefusedByTest) || nodes[0].dv.Floor() != 0 || nodes[0].dv.State().Follower != nil {
		t.Errorf("raft was asked %d times: %v", asked, err)
	}
	for i, want := range []bool{true, false} { // what each says of the other
		if got := slices.Contains(nodes[i].dv.State().Peers[0].Features, "quorum-reads"); got != want {
			t.Errorf("member %d says of its peer: %v", i+1, got)
		}
	}
	if err := (Config{QuorumReads: true}).Validate(); err == nil {
		t.Error("on without Members")
	}
}
