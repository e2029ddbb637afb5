package election

import (
	"math/rand/v2"
	"slices"
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/sweep"
)

// A follower is a raft node with its arbiter. It begins in term 5, with a log that ends at index 10, and member 1
// is its leader.
type follower struct {
	t       *testing.T
	cluster *testCluster
	arbiter *Arbiter
	storage *raft.MemoryStorage
	node    *raft.RawNode

	sendsAll bool        // every MsgAppResp is sent, and not only the last of a Ready as in etcd
	writing  *raft.Ready // the Ready that waits for the disk
	last     uint64      // the end of raft's log, including the entries that no Ready has had yet
}

// newFollower adds a raft node to the i-th arbiter of a steadyCluster.
func newFollower(t *testing.T, b *testCluster, i int) *follower {
	f := &follower{t: t, cluster: b, arbiter: b.arbiters[i], storage: raft.NewMemoryStorage(), last: 10}
	must(f.storage.ApplySnapshot(&raftpb.Snapshot{
		Metadata: &raftpb.SnapshotMetadata{
			Index:     new(f.last),
			Term:      new(uint64(5)),
			ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}},
		},
	}))
	must(f.storage.SetHardState(&raftpb.HardState{Term: new(uint64(5)), Commit: new(f.last)}))

	var err error
	f.node, err = raft.NewRawNode(&raft.Config{
		ID:              f.id(),
		ElectionTick:    10,
		HeartbeatTick:   1,
		Storage:         f.storage,
		Applied:         f.last,
		MaxSizePerMsg:   1 << 20,
		MaxInflightMsgs: 16,
		Logger:          quietLogger{},
	})
	must(err)
	return f
}

func (f *follower) id() uint64 { return uint64(f.arbiter.cfg.Self) }

// A span is an append of the entries after prev, up to end.
type span struct{ prev, end uint64 }

// receive passes an append through the arbiter to raft.
func (f *follower) receive(s span) {
	m := appendMsg(1, f.id(), 5, 5, s.prev, slices.Repeat([]uint64{5}, int(s.end-s.prev))...)
	if v := f.arbiter.Receive(f.cluster.now, m); v != Pass {
		f.t.Fatalf("verdict for the append %v = %v, want Pass", s, v)
	}

	if s.prev >= f.node.BasicStatus().GetCommit() && s.prev <= f.last {
		f.last = max(f.last, s.end)
	}
	must(f.node.Step(m))
}

// commit raises raft's commit index without the arbiter's knowledge, as early commit does.
func (f *follower) commit(index uint64) {
	m := msg(raftpb.MsgHeartbeat, 1, f.id(), 5)
	m.Commit = &index
	must(f.node.Step(m))
}

// turn finishes the Ready that waits for the disk, and takes the next one.
func (f *follower) turn() {
	if rd := f.writing; rd != nil {
		must(f.storage.Append(rd.Entries))
		f.arbiter.Produced(rd.Messages)

		sent := rd.Messages
		if !f.sendsAll {
			sent = outgoing(sent)
		}
		f.arbiter.Sent(f.cluster.now, sent)
		f.node.Advance(*rd)
	}

	f.writing = nil
	if f.node.HasReady() {
		f.writing = new(f.node.Ready())
	}
}

// drain lets raft answer every append, and checks that the arbiter then knows the end of the log (invariant E6).
func (f *follower) drain() {
	f.t.Helper()
	for f.turn(); f.writing != nil; {
		f.turn()
	}

	stored, err := f.storage.LastIndex()
	must(err)
	want := entry{term: 5, index: stored}
	if p := &f.arbiter.raft.position; p.lower != want || p.highest() != want {
		f.t.Fatalf("raft has answered every append and its log ends at %v, but the bounds are %v to %v",
			want, p.lower, p.highest())
	}
}

// In each case, both followers get the appends in one Ready, and then the leader crashes.
func TestFollowersElectWhateverResponseIsLastInTheirReady(t *testing.T) {
	var gaps, backlog []span
	for i := range uint64(20 * maxPendingAppends) {
		gaps = append(gaps, span{prev: 20 + i, end: 21 + i})
		backlog = append(backlog, span{prev: 10 + i, end: 11 + i})
	}

	for name, appends := range map[string][]span{
		"a rejection follows acceptances":       {{10, 12}, {12, 14}, {20, 22}},
		"an acceptance follows a rejection":     {{20, 22}, {10, 12}},
		"a duplicate follows acceptances":       {{10, 12}, {12, 14}, {10, 12}},
		"the gap is filled after the rejection": {{12, 14}, {10, 12}},
		"a long backlog is rejected":            gaps,
		"a rejection follows a long backlog":    append(backlog, span{prev: 9000, end: 9001}),
	} {
		t.Run(name, func(t *testing.T) {
			b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
			for _, f := range []*follower{newFollower(t, b, 1), newFollower(t, b, 2)} {
				for _, s := range appends {
					f.receive(s)
				}
				f.drain()
			}

			b.kill(0)
			b.advance(settleTimeout)
			if b.out[1].Inject == nil {
				t.Error("member 2 was not nominated")
			}
		})
	}
}

// The follower gets appends in sequence, after gaps, and again, while its commit index rises and its disk
// pauses. The bounds must always hold, and must meet whenever raft has answered everything.
func TestBoundsOfLogFollowRaftThroughRandomAppends(t *testing.T) {
	for seed := range sweep.Size[uint64](100, 2000) {
		rng := rand.New(rand.NewPCG(seed, 0))
		f := newFollower(t, steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3), 1)
		f.sendsAll = seed%4 == 0
		appendsPerReady := 1 << rng.IntN(10)

		next := f.last
		for range 2000 {
			switch rng.IntN(16) {
			case 0:
				next += rng.Uint64N(4)
			case 1, 2:
				next = f.last - rng.Uint64N(6)
			case 3:
				f.commit(f.last - rng.Uint64N(4))
			}

			s := span{prev: next, end: next + rng.Uint64N(5)}
			f.receive(s)
			next = s.end

			if rng.IntN(appendsPerReady) == 0 {
				f.turn()
			}
			if rng.IntN(4*appendsPerReady) == 0 {
				f.drain()
			}

			p := &f.arbiter.raft.position
			if f.last < p.lower.index || f.last > p.highest().index || len(p.pending) > maxPendingAppends {
				t.Fatalf("seed %d: the log ends at %d, but the bounds are %v to %v, with %d records",
					seed, f.last, p.lower, p.highest(), len(p.pending))
			}
		}
		f.drain()
	}
}
