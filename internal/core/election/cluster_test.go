package election

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

const ms = time.Millisecond

// untilGivenUp is a time after which three arbiters have abandoned an election, because no nominee campaigns.
const untilGivenUp = 2100 * ms

func msg(typ raftpb.MessageType, from, to, term uint64) *raftpb.Message {
	return &raftpb.Message{Type: typ.Enum(), From: &from, To: &to, Term: &term}
}

// appendMsg returns a MsgApp with one entry for each of terms, which follow the index prev.
func appendMsg(from, to, term, prevTerm, prev uint64, terms ...uint64) *raftpb.Message {
	m := msg(raftpb.MsgApp, from, to, term)
	m.LogTerm = &prevTerm
	m.Index = &prev
	for i, t := range terms {
		m.Entries = append(m.Entries, &raftpb.Entry{Term: new(t), Index: new(prev + uint64(i) + 1)})
	}
	return m
}

// acceptMsg returns a MsgAppResp that acknowledges the entries up to index.
func acceptMsg(from, to, term, index uint64) *raftpb.Message {
	m := msg(raftpb.MsgAppResp, from, to, term)
	m.Index = &index
	return m
}

// testCluster is a set of arbiters without raft nodes. The row of each reaches the others
// instantly.
type testCluster struct {
	t            testing.TB
	now          time.Duration
	arbiters     []*Arbiter
	out          []Output // accumulated output of each arbiter
	down         []bool
	incarnations []uint64
	rowNum       uint64
}

// newTestCluster returns one arbiter for each ID in self. All are in term 5, with logs that end at index 10.
func newTestCluster(t testing.TB, mode Mode, m Members, self ...fabric.MemberID) *testCluster {
	t.Helper()
	b := &testCluster{t: t, now: time.Second}
	for _, id := range self {
		a, err := New(Config{Self: id, PreVote: true, CheckQuorum: true}, 0)
		must(err)
		a.deadline = b.now // Keep the jump to b.now from being treated as a local stall.
		must(a.SetMembers(b.now, m))
		a.SetMode(b.now, mode)
		a.Position(b.now, 5, 5, 10)

		b.arbiters = append(b.arbiters, a)
		b.out = append(b.out, Output{})
		b.down = append(b.down, false)
		b.incarnations = append(b.incarnations, 1)
	}
	return b
}

func voters(ids ...fabric.MemberID) Members { return Members{Voters: ids} }

// exchange collects outputs and delivers rows to the peers until no arbiter has anything to
// publish.
func (b *testCluster) exchange() {
	const maxPasses = 50
	for range maxPasses {
		moved := false
		for i, a := range b.arbiters {
			if b.down[i] {
				continue
			}

			o := a.Take()
			b.out[i].Release = append(b.out[i].Release, o.Release...)
			b.out[i].Events = append(b.out[i].Events, o.Events...)
			if o.Inject != nil {
				b.out[i].Inject = o.Inject
				b.out[i].Rejections = o.Rejections
			}

			if o.Publish {
				moved = true
				b.publish(i)
			}
		}
		if !moved {
			return
		}
	}
	b.t.Fatal("the arbiters keep publishing rows without converging")
}

// publish delivers the row of the i-th arbiter to the others.
func (b *testCluster) publish(i int) {
	b.rowNum++
	row := fabric.Row{
		Owner:       b.arbiters[i].cfg.Self,
		Incarnation: b.incarnations[i],
		Version:     b.rowNum,
		Sections:    b.arbiters[i].AppendSection(nil),
	}

	for j, o := range b.arbiters {
		if j != i && !b.down[j] {
			if err := o.Row(b.now, &row); err != nil {
				b.t.Fatal(err)
			}
		}
	}
}

// advance moves time forward by d in steps of 1ms, letting the members exchange rows after each
// step.
func (b *testCluster) advance(d time.Duration) {
	for end := b.now + d; b.now < end; {
		b.now += ms
		for i, a := range b.arbiters {
			if !b.down[i] {
				a.Advance(b.now)
			}
		}
		b.exchange()
	}
}

// lead makes member id the leader of term by delivering one heartbeat from it to every other
// member.
func (b *testCluster) lead(id fabric.MemberID, term uint64) {
	for _, a := range b.arbiters {
		if a.cfg.Self == id {
			a.Sent(b.now, []*raftpb.Message{msg(raftpb.MsgHeartbeat, uint64(id), 99, term)})
		} else {
			a.Receive(b.now, msg(raftpb.MsgHeartbeat, uint64(id), uint64(a.cfg.Self), term))
			a.Sent(b.now, []*raftpb.Message{msg(raftpb.MsgHeartbeatResp, uint64(a.cfg.Self), uint64(id), term)})
		}
	}
	b.exchange()
}

// kill stops the i-th arbiter and reports it as down to the others.
func (b *testCluster) kill(i int) {
	b.down[i] = true
	for j, a := range b.arbiters {
		if !b.down[j] {
			a.Down(b.now, b.arbiters[i].cfg.Self)
		}
	}
	b.exchange()
}

// has reports whether the i-th arbiter has emitted an event of kind k.
func (b *testCluster) has(i int, k EventKind) bool { return b.event(i, k).Kind == k }

// event returns the latest event of kind k at the i-th arbiter, or the zero Event.
func (b *testCluster) event(i int, k EventKind) (e Event) {
	for _, o := range b.out[i].Events {
		if o.Kind == k {
			e = o
		}
	}
	return e
}

// steadyCluster is like newTestCluster, but member 1 has led for 100ms, and the output so far is discarded.
func steadyCluster(t testing.TB, mode Mode, m Members, self ...fabric.MemberID) *testCluster {
	b := newTestCluster(t, mode, m, self...)
	for i := range b.arbiters {
		b.publish(i)
	}

	b.lead(1, 5)
	b.advance(100 * ms)

	for i := range b.out {
		b.out[i] = Output{}
	}
	return b
}
