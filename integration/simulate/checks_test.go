package simulate

import (
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// idleCluster returns a three-member cluster that has had no election, for tests that call the
// checkers directly.
func idleCluster(t *testing.T) (c *cluster, a, b *node) {
	t.Helper()
	t.Cleanup(seedEntropy(stream(1, streamRaft)))
	c, err := newCluster(Config{Seed: 1})
	if err != nil {
		t.Fatal(err)
	}
	c.net.Advance(10 * time.Millisecond) // The links need time to come up.
	return c, c.members[0].node, c.members[1].node
}

// sent records a frame from a to b in the ledger, as a's port would.
func sent(c *cluster, a, b *node, lane fabric.Lane) fabric.Frame {
	c.streams++
	o := fabric.Outgoing{
		To:     []fabric.MemberID{b.m.id},
		Prefix: [][]byte{{1}},
		Body:   []byte("body"),
		Lane:   lane,
		Stream: c.streams,
	}

	l := &c.checks.ledger
	l.enter(a, &o)
	p := l.find(c.streams, b.m)
	l.accept(p)

	return fabric.Frame{
		Header: fabric.Header{Lane: lane, Stream: c.streams, Link: p.seq},
		Prefix: o.Prefix[0],
		Body:   o.Body,
	}
}

func resolution(b *node, f fabric.Frame, err error) *fabric.Resolution {
	return &fabric.Resolution{To: b.m.id, Ticket: f.Stream, Lane: f.Lane, Err: err}
}

// Each violation of frame order (F1), delivery reports (F2) or queue limits (F3) must be reported
// under the name of its invariant.
func TestFrameCheckerReportsDeliveryViolations(t *testing.T) {
	const lane = fabric.LaneAppend
	for _, tc := range []struct {
		name, want string
		breach     func(c *cluster, l *ledger, a, b *node)
	}{
		{
			name: "never sent",
			want: "F1: 2 receives frame 99 from 1, which was never sent to it",
			breach: func(_ *cluster, l *ledger, _, b *node) {
				l.delivered(b, 1, &fabric.Frame{Header: fabric.Header{Stream: 99, Link: 1}})
			},
		},
		{
			name: "wrong sender",
			want: "F1: 2 receives frame 1 from 3, which was never sent to it",
			breach: func(c *cluster, l *ledger, a, b *node) {
				f := sent(c, a, b, lane)
				l.delivered(b, 3, &f)
			},
		},
		{name: "refused", want: "which was refused", breach: func(c *cluster, l *ledger, a, b *node) {
			f := sent(c, a, b, lane)
			l.find(f.Stream, b.m).fate = refused
			l.delivered(b, 1, &f)
		}},
		{name: "twice", want: "twice", breach: func(c *cluster, l *ledger, a, b *node) {
			f := sent(c, a, b, lane)
			l.delivered(b, 1, &f)
			l.delivered(b, 1, &f)
		}},
		{
			name: "out of order",
			want: "expects sequence 1 from 1 in lane append but receives 2",
			breach: func(c *cluster, l *ledger, a, b *node) {
				sent(c, a, b, lane)
				f := sent(c, a, b, lane)
				l.delivered(b, 1, &f)
			},
		},
		{
			name: "wrong number",
			want: "receives 7, which was sent as 1",
			breach: func(c *cluster, l *ledger, a, b *node) {
				f := sent(c, a, b, lane)
				f.Link = 7
				l.delivered(b, 1, &f)
			},
		},
		{name: "altered", want: "altered", breach: func(c *cluster, l *ledger, a, b *node) {
			f := sent(c, a, b, lane)
			f.Body = []byte("bodx")
			l.delivered(b, 1, &f)
		}},
		{name: "wrong lane", want: "altered", breach: func(c *cluster, l *ledger, a, b *node) {
			f := sent(c, a, b, lane)
			f.Lane = fabric.LaneBulk
			l.delivered(b, 1, &f)
		}},
		{
			name: "wrong incarnation",
			want: "which was sent to incarnation 1",
			breach: func(c *cluster, l *ledger, a, b *node) {
				f := sent(c, a, b, lane)
				b.inc = 2
				l.delivered(b, 1, &f)
			},
		},
		{
			name: "a gap in the wrong place",
			want: "a gap of 3+1 is reported",
			breach: func(c *cluster, l *ledger, a, b *node) {
				f := sent(c, a, b, lane)
				l.delivered(b, 1, &f)
				l.gap(b, 1, fabric.Gap{Lane: lane, First: 3, Count: 1})
			},
		},
		{name: "an empty gap", want: "a gap of 2+0 is reported", breach: func(c *cluster, l *ledger, a, b *node) {
			f := sent(c, a, b, lane)
			l.delivered(b, 1, &f)
			l.gap(b, 1, fabric.Gap{Lane: lane, First: 2})
		}},
		{
			name: "unknown ticket",
			want: "F2: 1 is notified of the outcome of frame 99 to 2, which it never sent",
			breach: func(_ *cluster, l *ledger, a, b *node) {
				l.resolved(a, &fabric.Resolution{To: b.m.id, Ticket: 99})
			},
		},
		{
			name: "ticket of another member",
			want: "F2: 2 is notified of the outcome of frame 1",
			breach: func(c *cluster, l *ledger, a, b *node) {
				l.resolved(b, resolution(b, sent(c, a, b, lane), nil))
			},
		},
		{
			name: "resolved twice",
			want: "F2: the outcome of frame 1 from 1 to 2 is reported twice",
			breach: func(c *cluster, l *ledger, a, b *node) {
				r := resolution(b, sent(c, a, b, lane), fabric.ErrLost)
				l.resolved(a, r)
				l.resolved(a, r)
			},
		},
		{
			name: "resolved late",
			want: "F2: the outcome of frame 1 from 1 to 2 is reported late, 5s after it was sent",
			breach: func(c *cluster, l *ledger, a, b *node) {
				f := sent(c, a, b, lane)
				l.find(f.Stream, b.m).at -= 5 * time.Second
				a.m.up = -10 * time.Second
				l.resolved(a, resolution(b, f, nil))
			},
		},
		{
			name: "resolved late while the lane makes progress",
			want: "F2: the outcome of frame 2 from 1 to 2 is reported late, 1m2s after it was sent",
			breach: func(c *cluster, l *ledger, a, b *node) {
				l.resolved(a, resolution(b, sent(c, a, b, lane), nil))
				f := sent(c, a, b, lane)
				l.find(f.Stream, b.m).at -= fabric.MaxTimeoutFactor*ticketTimeout + 2*time.Second
				a.m.up = -time.Hour
				l.resolved(a, resolution(b, f, nil))
			},
		},
		{
			name: "never resolved",
			want: "was never reported as acknowledged or lost",
			breach: func(c *cluster, l *ledger, a, b *node) {
				f := sent(c, a, b, lane)
				l.find(f.Stream, b.m).at -= 5 * time.Second
				a.m.up = -10 * time.Second
				l.look()
			},
		},
		{
			name: "acked, not delivered",
			want: "was acked and never delivered",
			breach: func(c *cluster, l *ledger, a, b *node) {
				l.resolved(a, resolution(b, sent(c, a, b, lane), nil))
				l.end()
			},
		},
		{name: "too much in flight", want: "F3: 1 has", breach: func(c *cluster, _ *ledger, a, b *node) {
			c.checks.queue = 100
			for range 3 {
				sent(c, a, b, lane)
			}
		}},
		{name: "too much held", want: "F3: 2 holds", breach: func(c *cluster, l *ledger, a, b *node) {
			c.checks.queue = 100 - maxFrame - frameOverhead
			c.cfg.hooks.mute = map[string]bool{}
			var fs []fabric.Frame
			for range 3 {
				fs = append(fs, sent(c, a, b, lane))
			}
			c.report.Failures = nil
			for _, f := range fs {
				l.resolved(a, resolution(b, f, nil))
			}
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c, a, b := idleCluster(t)
			c.streams = 0
			c.checks.ledger.start = []int{0, 0}
			c.checks.ledger.frames = nil
			for i := range c.checks.ledger.lanesOf(a.m, b.m) {
				book := &c.checks.ledger.lanesOf(a.m, b.m)[i]
				book.accepted = 0
				book.moved = -time.Hour
			}

			tc.breach(c, &c.checks.ledger, a, b)
			mustFail(t, c, tc.want)
		})
	}
}

func mustFail(t *testing.T, c *cluster, want string) {
	t.Helper()
	for _, f := range c.report.Failures {
		if strings.Contains(f.Check+": "+f.Message, want) {
			return
		}
	}
	t.Errorf("no failure contains %q; failures: %v", want, c.report.Failures)
}

// The frame checker must accept a frame that arrives after being reported lost, frame numbers that
// start again after a restart, and a gap before or after that restart.
func TestFrameCheckerAcceptsValidDeliveries(t *testing.T) {
	const lane = fabric.LaneControl
	c, a, b := idleCluster(t)
	l := &c.checks.ledger
	first := sent(c, a, b, lane)
	second := sent(c, a, b, lane)
	third := sent(c, a, b, lane)
	l.delivered(b, 1, &first)
	l.resolved(a, resolution(b, first, nil))
	l.resolved(a, resolution(b, second, fabric.ErrLost))
	l.delivered(b, 1, &second)
	l.resolved(a, resolution(b, third, fabric.ErrLost))
	l.gap(b, 1, fabric.Gap{Lane: lane, First: 3, Count: 1})

	slow := sent(c, a, b, fabric.LaneBulk)
	// Another frame on the lane makes progress.
	l.resolved(a, resolution(b, sent(c, a, b, fabric.LaneBulk), nil))
	l.find(slow.Stream, b.m).at -= 5 * time.Second
	a.m.up = -time.Hour
	l.look()
	l.resolved(a, resolution(b, slow, nil))

	c.members[0].kill()
	c.members[0].start()
	c.net.Advance(10 * time.Millisecond)
	fresh := sent(c, a.m.node, b, lane)
	if fresh.Link != 1 {
		t.Errorf("first frame of a new incarnation has sequence %d, want 1", fresh.Link)
	}
	l.gap(b, 1, fabric.Gap{Lane: lane, First: 1, Count: 1})
	next := sent(c, a.m.node, b, lane)
	l.delivered(b, 1, &next)
	l.resolved(a.m.node, resolution(b, fresh, fabric.ErrLost))
	l.resolved(a.m.node, resolution(b, next, nil))
	l.look()
	l.end()
	if len(c.report.Failures) > 0 {
		t.Error(c.report.Failures)
	}
}

func message(typ raftpb.MessageType, from, to, term uint64) *raftpb.Message {
	return &raftpb.Message{Type: typ.Enum(), From: new(from), To: new(to), Term: new(term)}
}

// The checks must report violations in hand-written event sequences. The test covers raft safety,
// also after a disk rollback, and acknowledgements derived from a peer's row
// (R1).
func TestRaftChecksReportViolations(t *testing.T) {
	grant := func(to, term uint64) *raftpb.Message { return message(raftpb.MsgVoteResp, 1, to, term) }
	for _, tc := range []struct {
		name, want string
		breach     func(c *cluster, a, b *node)
	}{
		{
			name: "two leaders",
			want: checkLeader + ": 1 and 2 are both leaders of term 4",
			breach: func(c *cluster, a, b *node) {
				a.term = 4
				b.term = 4
				c.checks.leaders.leads(a)
				c.checks.leaders.leads(b)
			},
		},
		{
			name: "two grants",
			want: checkVotes + ": 1 votes for 2 and for 3 in term 4",
			breach: func(c *cluster, a, _ *node) {
				c.checks.votes.sent(a, grant(2, 4))
				c.checks.votes.sent(a, grant(3, 4))
			},
		},
		{
			name: "vote for itself and for another member",
			want: checkVotes + ": 1 votes for 1 and for 3",
			breach: func(c *cluster, a, _ *node) {
				c.checks.votes.sent(a, message(raftpb.MsgVote, 1, 2, 4))
				c.checks.votes.sent(a, grant(3, 4))
			},
		},
		{
			name: "vote that a disk rollback has kept",
			want: checkVotes + ": 1 votes for 2 and for 3",
			breach: func(c *cluster, a, _ *node) {
				c.checks.votes.sent(a, grant(2, 4))
				a.m.restoreDisk(&disk{hard: &raftpb.HardState{Term: new(uint64(4)), Vote: new(uint64(2))}})
				c.checks.votes.rolledBack(a.m)
				c.checks.votes.sent(a, grant(3, 4))
			},
		},
		{
			name: "restart in a lower term",
			want: checkVotes + ": 1 restarts in term 1 after sending messages in term 9",
			breach: func(c *cluster, a, _ *node) {
				c.checks.votes.sent(a, message(raftpb.MsgApp, 1, 2, 9))
				c.checks.votes.started(a)
			},
		},
		{
			name: "different entry applied",
			want: checkMachine + ": 2 applies a different entry at index 2",
			breach: func(c *cluster, a, b *node) {
				c.checks.commits.entries = []committedEntry{{term: 1, digest: 1}}
				c.checks.commits.committed(b, entries(1, 2, 2))
			},
		},
		{
			name: "index skipped",
			want: checkMachine + ": 1 applies index 3, but no member has applied index 2",
			breach: func(c *cluster, a, _ *node) {
				c.checks.commits.committed(a, entries(1, 3, 3))
			},
		},
		{
			name: "on a majority only of later voters",
			want: checkDurable + ": 1 commits index 2 of term 1, which 1 of 3",
			breach: func(c *cluster, a, _ *node) {
				a.m.disk.settle(&write{entries: entries(1, 2, 2)})
				c.checks.commits.decided(a, 2)
				a.conf = &raftpb.ConfState{Voters: []uint64{1}}
				c.checks.commits.committed(a, entries(1, 2, 2))
			},
		},
		{
			name: "on no disk",
			want: checkDurable + ": 1 commits index 2 of term 1, which 0 of 3 voters have on disk",
			breach: func(c *cluster, a, _ *node) {
				c.checks.commits.committed(a, entries(1, 2, 2))
			},
		},
		{
			name: "on one disk",
			want: checkDurable + ": 1 commits index 2 of term 1, which 1 of 3",
			breach: func(c *cluster, a, _ *node) {
				a.m.disk.settle(&write{entries: entries(1, 2, 2)})
				c.checks.commits.committed(a, entries(1, 2, 2))
			},
		},
		{
			name: "not in the old half of a joint configuration",
			want: checkDurable + ": 1 commits index 2 of term 1, which 1 of 3",
			breach: func(c *cluster, a, _ *node) {
				a.m.disk.settle(&write{entries: entries(1, 2, 2)})
				a.conf = &raftpb.ConfState{Voters: []uint64{1}, VotersOutgoing: []uint64{1, 2, 3}}
				c.checks.commits.committed(a, entries(1, 2, 2))
			},
		},
		{
			name: "leader lacks a committed entry",
			want: checkComplete + ": 2 leads term 5 but lacks the committed index 2",
			breach: func(c *cluster, _, b *node) {
				c.checks.commits.entries = []committedEntry{{term: 1, digest: 1}}
				c.checks.commits.in = []uint64{1}
				b.term = 5
				c.checks.leaders.leads(b)
				c.checks.commits.complete(b)
			},
		},
		{
			name: "different states",
			want: checkMachine + ": the state of 2 after index 2",
			breach: func(c *cluster, a, b *node) {
				c.checks.commits.entries = []committedEntry{{term: 1, digest: 1}}
				c.checks.commits.states = []uint64{0}
				a.state.apply(command{number: 1, key: 1})
				c.checks.commits.applied(a, 2)
				c.checks.commits.applied(b, 2)
			},
		},
		{
			name: "different state in a snapshot",
			want: checkMachine + ": the state of 2 after index 2",
			breach: func(c *cluster, a, b *node) {
				c.checks.commits.entries = []committedEntry{{term: 1, digest: 1}}
				c.checks.commits.states = []uint64{77}
				c.checks.commits.restored(b, snapshotAt(2, 1))
			},
		},
		{
			name: "different logs",
			want: checkLog + ": 1 and 2 have different logs up to index 2",
			breach: func(c *cluster, a, b *node) {
				for i, n := range []*node{a, b} {
					w := &write{entries: entries(1, 2, 2)}
					w.entries[0].Data = []byte{byte(i)}
					n.must(n.log.Append(w.entries))
					c.checks.logs.stored(n, w)
				}
			},
		},
		{
			name: "terms decrease in the log",
			want: checkLog + ": 1 has term 1 at index 3, after an entry of the higher term 4",
			breach: func(c *cluster, a, _ *node) {
				w := &write{entries: []*raftpb.Entry{entry(2, 4), entry(3, 1)}}
				a.must(a.log.Append(w.entries))
				c.checks.logs.stored(a, w)
			},
		},
		{
			name: "ack that was never emitted",
			want: "R1: 1 derived an acknowledgement from a row, but the raft node of 2 never emitted it",
			breach: func(c *cluster, a, _ *node) {
				m := message(raftpb.MsgAppResp, 2, 1, 3)
				m.Index = new(uint64(5))
				c.checks.rows.emitted(m)
				other := message(raftpb.MsgAppResp, 2, 1, 3)
				other.Index = new(uint64(6))
				c.checks.rows.made(a, other)
			},
		},
		{
			name: "ack for another member",
			want: "R1: 1 derived an acknowledgement from a row",
			breach: func(c *cluster, a, _ *node) {
				m := message(raftpb.MsgHeartbeatResp, 2, 3, 3)
				c.checks.rows.emitted(m)
				c.checks.rows.made(a, m)
			},
		},
		{
			name: "zero context instead of no context",
			want: "R1: 1 derived an acknowledgement from a row",
			breach: func(c *cluster, a, _ *node) {
				m := message(raftpb.MsgHeartbeatResp, 2, 1, 3)
				c.checks.rows.emitted(m)
				with := message(raftpb.MsgHeartbeatResp, 2, 1, 3)
				with.Context = make([]byte, 8)
				c.checks.rows.made(a, with)
			},
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c, a, b := idleCluster(t)
			tc.breach(c, a, b)
			mustFail(t, c, tc.want)
		})
	}
}

// The checks must accept a repeated vote, votes in different terms, equal entries and duplicate
// acks.
func TestRaftChecksAcceptValidBehavior(t *testing.T) {
	c, a, b := idleCluster(t)
	for range 2 {
		c.checks.votes.sent(a, message(raftpb.MsgVoteResp, 1, 2, 4))
	}
	c.checks.votes.sent(a, message(raftpb.MsgVoteResp, 1, 3, 5))
	no := message(raftpb.MsgVoteResp, 1, 2, 5)
	no.Reject = new(true)
	c.checks.votes.sent(a, no)
	c.checks.votes.sent(a, message(raftpb.MsgPreVote, 1, 2, 6))
	a.term = 5
	c.checks.votes.started(a)

	for _, n := range []*node{a, b} {
		w := &write{entries: entries(1, 2, 4)}
		n.m.disk.settle(w)
		n.must(n.log.Append(w.entries))
		c.checks.logs.stored(n, w)
	}

	c.checks.commits.committed(a, entries(1, 2, 3))
	c.checks.commits.committed(b, entries(1, 2, 3))
	b.term = 7
	c.checks.leaders.leads(b)
	c.checks.commits.complete(b)

	ack := message(raftpb.MsgAppResp, 2, 1, 3)
	ack.Index = new(uint64(5))
	c.checks.rows.emitted(ack)
	c.checks.rows.made(a, ack)
	c.checks.rows.made(a, ack)

	if len(c.report.Failures) > 0 {
		t.Error(c.report.Failures)
	}
}

// A round is a term in which vote requests were delivered. An election is counted
// once per term with a leader.
func TestRoundsAndElectionsAreCounted(t *testing.T) {
	c, a, b := idleCluster(t)
	ask := func(n *node, from, term uint64) {
		c.checks.stepped(n, message(raftpb.MsgVote, from, uint64(n.m.id), term))
	}

	ask(a, 2, 2)
	ask(c.members[2].node, 2, 2)
	ask(b, 1, 2)
	ask(a, 2, 3)
	c.checks.stepped(a, message(raftpb.MsgPreVote, 3, 1, 9))
	b.term = 3
	b.leads = true
	c.checks.role(b)
	c.checks.role(b)

	ask(b, 3, 6)
	c.members[2].node.term = 6
	c.members[2].node.leads = true
	c.checks.role(c.members[2].node)

	if r := c.report; r.Rounds != 3 || r.Elections != 2 || r.MaxRounds != 2 {
		t.Errorf("%d rounds, %d elections, at most %d rounds each, want 3, 2 and 2", r.Rounds, r.Elections, r.MaxRounds)
	}
	if r := c.report; r.DeliveredCampaigns != 4 || r.TermRise != 5 {
		t.Errorf("%d delivered campaigns, term +%d, want 4 and +5", r.DeliveredCampaigns, r.TermRise)
	}
}
