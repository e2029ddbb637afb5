package engine

import (
	"cmp"
	"fmt"
	"io"
	"log"
	"math"
	"slices"
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
)

// earlyCluster is a cluster of real rafts and engines with early commit enabled. Each test chooses
// which messages are delivered, while the members' rows are delivered by default.
type earlyCluster struct {
	t      *testing.T
	voters []fabric.MemberID
	nodes  map[uint64]*earlyNode
	wire   []*raftpb.Message
	// alterSection, if not nil, modifies each published early commit section.
	alterSection func(n *earlyNode, s *wire.EarlyCommitSection)
	applied      map[uint64]string // first entry that any member applied at each index
	divergence   string            // describes a conflicting applied entry, if there was one
}

type earlyNode struct {
	*testEngine
	id           uint64
	rn           *raft.RawNode
	disk         *raft.MemoryStorage
	incarnation  uint64
	applied      uint64
	leads        bool
	down         bool
	reads        []ReadIndex
	states       []raft.ReadState
	earlyCommits []uint64 // indexes that were committed early
	unannounced  Unannounced
	dropsRows    bool // rows to this member are dropped
}

func newEarlyCluster(t *testing.T, size int) *earlyCluster {
	c := &earlyCluster{t: t, nodes: map[uint64]*earlyNode{}, applied: map[uint64]string{}}
	for id := range uint64(size) {
		c.voters = append(c.voters, fabric.MemberID(id+1))
	}
	for _, id := range c.voters {
		c.start(uint64(id), true)
	}
	return c
}

// start starts or restarts a member. If empty is true, the member starts with an empty disk.
func (c *earlyCluster) start(id uint64, empty bool) *earlyNode {
	n := c.nodes[id]
	if n == nil || empty {
		disk := raft.NewMemoryStorage()
		conf := &raftpb.ConfState{}
		for _, v := range c.voters {
			conf.Voters = append(conf.Voters, uint64(v))
		}
		metadata := &raftpb.SnapshotMetadata{Index: new(uint64(1)), Term: new(uint64(1)), ConfState: conf}
		if err := disk.ApplySnapshot(&raftpb.Snapshot{Metadata: metadata}); err != nil {
			c.t.Fatal(err)
		}
		if err := disk.SetHardState(&raftpb.HardState{Term: new(uint64(1)), Commit: new(uint64(1))}); err != nil {
			c.t.Fatal(err)
		}

		life := uint64(0)
		if n != nil {
			life = n.incarnation
		}
		n = &earlyNode{id: id, disk: disk, applied: 1, incarnation: life}
		c.nodes[id] = n
	}

	rn, err := raft.NewRawNode(&raft.Config{
		ID:                       id,
		ElectionTick:             10,
		HeartbeatTick:            1,
		Storage:                  n.disk,
		Applied:                  n.applied,
		MaxInflightMsgs:          100,
		MaxCommittedSizePerReady: math.MaxUint64,
		Logger:                   &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
	})
	if err != nil {
		c.t.Fatal(err)
	}

	n.incarnation++
	n.rn = rn
	n.down = false
	n.leads = false
	n.testEngine = newTestEngine(c.t, fabric.MemberID(id), func(cfg *Config) {
		cfg.Incarnation = n.incarnation
		cfg.RaftTimeout = 1000 * ms
		cfg.QuorumReads = true
		cfg.EarlyCommit = true
	})
	for _, o := range c.voters {
		if uint64(o) != id {
			n.meet(o)
			n.Handshake(n.now(), o, 1, Features{
				Rows:        true,
				Native:      true,
				QuorumReads: true,
				EarlyCommit: true,
			})
		}
	}

	// The configuration never changes in these tests.
	n.Configured(n.now(), election.Members{Voters: c.voters, Applied: 1000})
	n.positions.markWaiting()
	return n
}

// take processes the output of a member's engine.
func (c *earlyCluster) take(n *earlyNode) {
	out := n.Take()
	n.unannounced = cmp.Or(out.Unannounced, n.unannounced)
	for _, m := range out.Raft {
		n.earlyCommits = append(n.earlyCommits, m.GetCommit())
		_ = n.rn.Step(m.Message)
	}
	if out.Read.Question != 0 {
		n.reads = append(n.reads, out.Read)
	}
	for _, f := range n.resent() {
		c.wire = append(c.wire, f.M)
	}
}

// work processes all pending Readys of a member.
func (c *earlyCluster) work(n *earlyNode) {
	for !n.down && n.rn.HasReady() {
		rd := n.rn.Ready()
		if rd.SoftState != nil {
			n.leads = rd.RaftState == raft.StateLeader
		}

		if rd.HardState != nil && !raft.IsEmptyHardState(rd.HardState) {
			if err := n.disk.SetHardState(rd.HardState); err != nil {
				c.t.Fatal(err)
			}
		}
		if err := n.disk.Append(rd.Entries); err != nil {
			c.t.Fatal(err)
		}
		n.Stored(n.now(), rd.Snapshot, rd.Entries)

		for _, e := range rd.CommittedEntries {
			is := fmt.Sprintf("%d/%s", e.GetTerm(), e.GetData())
			if was, ok := c.applied[e.GetIndex()]; ok && was != is {
				c.divergence = fmt.Sprintf("member %d applied %s at index %d, where another member applied %s",
					n.id, is, e.GetIndex(), was)
			}
			c.applied[e.GetIndex()] = is
			n.applied = e.GetIndex()
		}
		n.states = append(n.states, rd.ReadStates...)

		for _, f := range n.Send(n.now(), rd.Messages, nil) {
			if f.By != ByRow {
				c.wire = append(c.wire, f.M)
			}
		}
		n.rn.Advance(rd)
		c.take(n)
	}
}

// run delivers all rows, and the messages for which pass returns true, until the cluster
// is idle.
func (c *earlyCluster) run(pass func(m *raftpb.Message) bool) {
	for range 100 {
		for _, id := range c.voters {
			c.work(c.nodes[uint64(id)])
		}

		moved := c.rows()
		now := c.wire
		c.wire = nil
		for _, m := range now {
			to := c.nodes[m.GetTo()]
			if !to.down && !c.nodes[m.GetFrom()].down && pass(m) {
				moved = true
				to.Receive(to.now(), fabric.MemberID(m.GetFrom()), m)
				_ = to.rn.Step(m)
				c.work(to) // Process the message now, so that the filter function pass sees the current log.
			}
		}

		if !moved && len(c.wire) == 0 {
			return
		}
	}
	c.t.Fatal("the cluster is not idle after 100 rounds")
}

// rows delivers all pending rows to all members and reports whether any was delivered.
func (c *earlyCluster) rows() (moved bool) {
	for _, id := range c.voters {
		from := c.nodes[uint64(id)]
		if from.down {
			continue
		}

		rows, _ := from.published()
		for i := range rows {
			c.alter(from, &rows[i])
			for _, o := range c.voters {
				to := c.nodes[uint64(o)]
				if to == from || to.down || to.dropsRows {
					continue
				}

				moved = true
				msgs, err := to.Row(to.now(), &rows[i], udp, nil)
				if err != nil {
					c.t.Fatal(err)
				}
				c.take(to)
				for _, m := range msgs {
					_ = to.rn.Step(m)
				}
				c.work(to)
			}
		}
	}
	return moved
}

func (c *earlyCluster) alter(n *earlyNode, row *fabric.Row) {
	var s wire.EarlyCommitSection
	if said, err := s.Parse(row.Sections); said && err == nil && c.alterSection != nil {
		others := len(row.Sections) - len(s.AppendSection(nil))
		c.alterSection(n, &s)
		row.Sections = s.AppendSection(row.Sections[:others])
	}
}

func (c *earlyCluster) among(ids ...uint64) func(m *raftpb.Message) bool {
	return func(m *raftpb.Message) bool {
		return slices.Contains(ids, m.GetFrom()) && slices.Contains(ids, m.GetTo())
	}
}

func all(*raftpb.Message) bool { return true }

// lead makes member id campaign until it is the leader.
func (c *earlyCluster) lead(id uint64, pass func(m *raftpb.Message) bool) *earlyNode {
	n := c.nodes[id]
	for range 5 {
		if n.leads {
			return n
		}
		if err := n.rn.Campaign(); err != nil {
			c.t.Fatal(err)
		}
		c.run(pass)
	}
	c.t.Fatalf("member %d did not become the leader", id)
	return nil
}

func (c *earlyCluster) put(n *earlyNode, data string) {
	if err := n.rn.Propose([]byte(data)); err != nil {
		c.t.Fatal(err)
	}
}

func (c *earlyCluster) crash(id uint64) {
	c.nodes[id].down = true
	c.wire = nil
}

// cut removes the entries at and above index from m. It always returns true.
func cut(m *raftpb.Message, index uint64) bool {
	m.Entries = slices.DeleteFunc(slices.Clone(m.Entries), func(e *raftpb.Entry) bool { return e.GetIndex() >= index })
	return true
}

func isVote(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgVote || m.GetType() == raftpb.MsgVoteResp
}

func TestLeaderLetsEitherAllFollowersOrNoneCommitEarly(t *testing.T) {
	for name, tc := range map[string]struct {
		third Features
		want  []fabric.MemberID
	}{
		"all voters have early commit enabled": {Features{Rows: true, EarlyCommit: true}, []fabric.MemberID{2, 3}},
		"one voter has early commit disabled":  {Features{Rows: true, QuorumReads: true}, nil},
		"one voter runs stock etcd":            {Features{}, nil},
	} {
		c := newEarlyCluster(t, 3)
		l := c.lead(1, all)
		c.run(all)
		l.Handshake(l.now(), 3, 1, tc.third)
		l.positions.waitingUntil, l.positions.byPeer.of(3).waitingUntil = 0, 0 // Only member 2 has clients.
		c.put(l, "x")
		c.work(l)
		_, to := l.published()
		if !slices.Equal(to[udp], tc.want) {
			t.Errorf("%s: the leader's row goes to %v, want %v", name, to[udp], tc.want)
		}
		l.outbox.rows.add(udp, 2)
		rows, _ := l.published()
		var s wire.EarlyCommitSection
		if _, err := s.Parse(rows[0].Sections); err != nil || (s.Committable != 0) != (tc.want != nil) {
			t.Errorf("%s: the leader offers early commit up to index %d (error %v), want an offer only if all voters take part",
				name, s.Committable, err)
		}
	}
}

// This test replays figure 8 of the Raft paper, in which a majority stores an entry of an earlier
// term that is not committed.
func TestEntryOfEarlierTermIsNotCommittedEarly(t *testing.T) {
	for name, planted := range map[string]bool{"honest": false, "planted bug that counts entries of earlier terms": true} {
		t.Run(name, func(t *testing.T) {
			c := newEarlyCluster(t, 5)
			if planted {
				c.alterSection = func(_ *earlyNode, s *wire.EarlyCommitSection) { s.Disk.First = min(s.Disk.First, 1) }
			}
			// (a) S1 is the leader and replicates the entry x only to S2.
			s1 := c.lead(1, isVote)
			c.put(s1, "x")
			for range 5 {
				s1.rn.Tick()
				c.run(c.among(1, 2))
			}
			// (b) S3 and S4 elect S5, which appends only to its own log.
			c.crash(1)
			c.lead(5, func(m *raftpb.Message) bool { return isVote(m) && c.among(3, 4, 5)(m) })
			// (c) S1 restarts and is elected again. It replicates its old entries to S3 and S4, and
			// so to a majority, but no entry of its new term.
			c.crash(5)
			c.start(1, false)
			s1 = c.lead(1, func(m *raftpb.Message) bool { return isVote(m) && c.among(1, 3, 4)(m) })
			s1.positions.publish()
			index, err := s1.disk.LastIndex() // the first entry of the new term
			if err != nil {
				t.Fatal(err)
			}
			for range 20 {
				s1.rn.Tick()
				c.run(func(m *raftpb.Message) bool { return c.among(1, 3, 4)(m) && cut(m, index) })
			}
			for _, id := range []uint64{3, 4} {
				if last, err := c.nodes[id].disk.LastIndex(); err != nil || last < 3 {
					t.Fatalf("setup failed: S%d has entries up to %d (error %v), want at least 3", id, last, err)
				}
			}
			// (d) S2, S3 and S4 elect S5 again, which overwrites those entries.
			c.crash(1)
			c.start(5, false)
			s5 := c.lead(5, c.among(2, 3, 4, 5))
			c.put(s5, "y")
			c.run(c.among(2, 3, 4, 5))
			if s5.applied < 3 {
				t.Errorf("S5 has applied index %d, want at least 3", s5.applied)
			}
			if broken := c.divergence != ""; broken != planted {
				t.Errorf("divergence = %q, want one only with the planted bug", c.divergence)
			}
		})
	}
}

// ahead returns a cluster of three in which the follower f has committed and applied the entry at
// index, while the leader l does not yet consider it committed.
func ahead(t *testing.T) (c *earlyCluster, l, f *earlyNode, index uint64) {
	c = newEarlyCluster(t, 3)
	l = c.lead(1, all)
	f = c.nodes[2]
	c.run(all)

	l.dropsRows = true
	c.put(f, "w")
	c.run(all)
	if l.applied >= f.applied || len(f.earlyCommits) == 0 || l.Reads.Floor() < f.applied {
		t.Fatalf("setup failed: leader has applied %d with floor %d, follower has applied %d with early commits %v",
			l.applied, l.Reads.Floor(), f.applied, f.earlyCommits)
	}
	return c, l, f, f.applied
}

// The leader is deposed in the same Ready in which raft confirms a read. The read index is below a
// write that a follower has already acknowledged to its client.
func TestReadAtDeposedLeaderWaitsForEntriesCommittedByFollowers(t *testing.T) {
	c, l, _, index := ahead(t)
	r := l.Reads.Begin(l.now(), true)
	if s := l.Reads.Step(l.now(), &r, l.applied); !s.AskRaft {
		t.Fatalf("ReadStep() at the leader = %+v, want AskRaft", s)
	}
	l.rn.ReadIndex([]byte("readhere"))
	c.work(l)
	for _, m := range c.wire {
		if m.GetType() == raftpb.MsgHeartbeat && m.GetTo() == 3 {
			_ = l.rn.Step(&raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum(), From: m.To, To: m.From, Term: m.Term, Context: m.Context})
		}
	}
	c.wire = nil
	if err := c.nodes[2].rn.Campaign(); err != nil {
		t.Fatal(err)
	}
	c.work(c.nodes[2])
	for _, m := range c.wire {
		if m.GetTo() == 1 {
			_ = l.rn.Step(m)
		}
	}
	c.work(l)
	if len(l.states) != 1 || l.leads || l.states[0].Index >= index {
		t.Fatalf("setup failed: read states = %v, still leader = %v", l.states, l.leads)
	}
	r.Raft(l.states[0].Index)
	if s := l.Reads.Step(l.now(), &r, l.applied); s.Done || !s.AskRaft {
		t.Errorf("applied index %d is below the acknowledged write at %d, but ReadStep() = %+v, want AskRaft", l.applied, index, s)
	}
	l.dropsRows = false
	c.lead(2, all)
	c.run(all)
	if r.Raft(l.applied); !l.Reads.Step(l.now(), &r, l.applied).Done || l.applied < index {
		t.Errorf("the read is not done under the new leader at applied index %d", l.applied)
	}
}

// The leader must delay a read index response until it has itself committed all entries that
// followers may have committed early (its floor). It must drop the response in a later term.
func TestReadIndexResponseWaitsForEntriesCommittedByFollowers(t *testing.T) {
	for name, replaced := range map[string]bool{"floor is committed": false, "leader is replaced": true} {
		t.Run(name, func(t *testing.T) {
			c, l, f, index := ahead(t)
			answer := &raftpb.Message{Type: raftpb.MsgReadIndexResp.Enum(), From: new(uint64(1)), To: new(uint64(3)),
				Term:  new(l.rn.BasicStatus().GetTerm()),
				Index: new(l.applied), Entries: []*raftpb.Entry{{Data: []byte("read")}}}
			if sent := l.send(answer); sent != nil {
				t.Fatalf("sent %v before the acknowledged index %d was committed", sent.M, index)
			}
			var got []uint64
			see := func(m *raftpb.Message) bool {
				if m.GetType() == raftpb.MsgReadIndexResp {
					got = append(got, m.GetIndex())
				}
				return true
			}
			l.dropsRows = false
			if replaced {
				c.lead(2, see)
			} else {
				c.put(f, "next")
			}
			c.run(see)
			if l.applied < index || replaced != (len(got) == 0) || !replaced && got[0] < index {
				t.Errorf("got responses with indexes %v at applied index %d, with the write at %d", got, l.applied, index)
			}
			answer.Term = new(l.rn.BasicStatus().GetTerm())
			if sent := l.send(answer); sent == nil {
				t.Error(
					"a read index response is delayed although the leader has committed all entries that followers may have committed early",
				)
			}
		})
	}
}

// Member 2 stalls, a write reaches members 1 and 3, and member 3 loses its disk. Members 2 and 3
// then form a majority that lacks the write, even after member 3 has received its older entries
// again.
func TestQuorumReadIgnoresMemberThatLostItsDisk(t *testing.T) {
	c := newEarlyCluster(t, 3)
	c.put(c.lead(1, all), "v")
	c.run(all)
	c.crash(2)
	c.put(c.nodes[1], "w")
	c.run(all)
	index := c.nodes[1].applied
	c.crash(1)
	c.crash(3)
	l, f, g := c.start(1, false), c.nodes[2], c.start(3, true)
	c.lead(1, isVote)
	for range 20 {
		l.rn.Tick()
		c.run(func(m *raftpb.Message) bool { return c.among(1, 3)(m) && cut(m, index) })
	}
	if last, err := g.disk.LastIndex(); err != nil || last != index-1 {
		t.Fatalf("setup failed: member 3 has entries up to %d (error %v), want all before the write at %d", last, err, index)
	}
	f.down = false // No time has passed, so member 2 still trusts its old leader.
	r := f.Reads.Begin(f.now(), false)
	if r.Question == 0 {
		t.Fatal("no quorum read was started")
	}
	l.down = true
	c.run(all)
	if len(f.reads) > 0 {
		t.Errorf("a majority that lacks the write answered %v; the write is at index %d", f.reads, index)
	}
	l.down = false
	for range 20 {
		l.rn.Tick()
		c.run(all)
	}
	f.Reads.Begin(f.now(), false)
	c.run(all)
	if len(f.reads) == 0 || f.reads[0].Index < index {
		t.Errorf("quorum read results = %v, want an index of at least %d", f.reads, index)
	}
}

// The heartbeats that the engine generates to announce early commits to raft must not keep a silent
// leader in office. Early commit must resume when the leader sends again.
func TestNoEarlyCommitWhileLeaderIsSilent(t *testing.T) {
	c := newEarlyCluster(t, 3)
	l, f := c.lead(1, all), c.nodes[2]
	c.run(all)
	l.dropsRows, f.dropsRows = true, true
	c.put(f, "w")
	c.run(all)
	f.earlyCommits, f.dropsRows = nil, false
	f.pass(251 * ms)
	l.positions.publish()
	c.run(all)
	if len(f.earlyCommits) > 0 {
		t.Errorf("committed %v early although the leader was silent for a quarter of the election timeout", f.earlyCommits)
	}
	l.rn.Tick()
	c.run(all)
	if len(f.earlyCommits) == 0 {
		t.Error("nothing was committed early after the leader's next heartbeat")
	}
}

// In a cluster of five, the leader and two followers must have stored an entry in the same term.
func TestEarlyCommitNeedsMajorityIncludingLeader(t *testing.T) {
	good := wire.DiskLog{Term: 5, First: 2, Index: 12, LastConfChange: 10}
	for name, c := range map[string]struct {
		leader   wire.DiskLog
		accept   uint64 // index that member 3 acknowledges
		term     uint64
		voters   []fabric.MemberID
		outgoing []fabric.MemberID
		vote     bool
		idle     bool // this member has no waiting client
		want     uint64
	}{
		"good":                                 {leader: good, accept: 9, want: 9},
		"this member is behind":                {leader: good, accept: 12, voters: []fabric.MemberID{1, 2, 3}, want: 10},
		"the leader has not stored the entry":  {leader: wire.DiskLog{Term: 5, First: 2, Index: 8}, accept: 12, want: 8},
		"ack from another term":                {leader: good, accept: 9, term: 4},
		"entries from an earlier term":         {leader: wire.DiskLog{Term: 5, First: 10, Index: 12}, accept: 9},
		"the leader publishes no log position": {accept: 9},
		"configuration change not applied":     {leader: wire.DiskLog{Term: 5, First: 2, Index: 12, LastConfChange: 11}, accept: 9},
		"a joint configuration":                {leader: good, accept: 9, outgoing: []fabric.MemberID{1, 2, 3}},
		"the leader was removed":               {leader: good, accept: 9, voters: []fabric.MemberID{1, 3}},
		"raft is in a later term":              {leader: good, accept: 9, vote: true},
		"no local clients":                     {leader: good, accept: 9, idle: true, want: 9},
	} {
		t.Run(name, func(t *testing.T) {
			p := newFollower(t)
			if c.voters == nil {
				c.voters = []fabric.MemberID{1, 2, 3, 4, 5}
			}
			p.Configured(p.now(), election.Members{Voters: c.voters, Outgoing: c.outgoing, Applied: 10})
			p.Receive(p.now(), 2, message(raftpb.MsgHeartbeat, 2, 1, 0))
			if !c.idle {
				p.positions.markWaiting()
			}
			if c.vote {
				vote := message(raftpb.MsgVoteResp, 1, 3, 0)
				vote.Term = new(uint64(6))
				p.send(vote)
			}
			w := wire.NewRowWriter(3)
			accept := message(raftpb.MsgAppResp, 3, 2, c.accept)
			if c.term != 0 {
				accept.Term = &c.term
			}
			w.Note(accept)
			if _, err := p.Row(p.now(),
				&fabric.Row{Owner: 3, Incarnation: 1, Version: 1, Sections: w.AppendSection(nil)}, udp,
				nil); err != nil {
				t.Fatal(err)
			}
			row := fabric.Row{Owner: 2, Incarnation: 1, Version: 1}
			row.Sections = (&wire.EarlyCommitSection{
				Disk:        c.leader,
				Committable: c.leader.Index,
			}).AppendSection(wire.NewRowWriter(2).AppendSection(nil))
			if _, err := p.Row(p.now(), &row, udp, nil); err != nil {
				t.Fatal(err)
			}
			got := uint64(0)
			for _, m := range p.Take().Raft {
				got = m.GetCommit()
			}
			if got != c.want {
				t.Errorf("early commit index = %d, want %d", got, c.want)
			}
		})
	}
}

// early returns the early commit section that p publishes next.
func (p *testEngine) early() (s wire.EarlyCommitSection) {
	p.t.Helper()
	p.positions.publish()
	rows, _ := p.published()
	if ok, err := s.Parse(rows[0].Sections); !ok || err != nil {
		p.t.Fatal(ok, err)
	}
	return s
}

func inTerm6(kind raftpb.MessageType, commit uint64) *raftpb.Message {
	m := message(kind, 1, 2, 10)
	m.Term = new(uint64(6))
	m.Commit = &commit
	return m
}

func entryOf6(index uint64, size int) *raftpb.Entry {
	return &raftpb.Entry{Term: new(uint64(6)), Index: &index, Data: make([]byte, size)}
}

// Some applications store entries before sending them, even on the leader. A new leader must not
// publish its log position until the engine knows that it is the leader, and so can record which
// entries followers may commit early.
func TestNewLeaderAllowsEarlyCommitOnlyAfterSendingAnAppend(t *testing.T) {
	p := newFollower(t)
	p.positions.markWaiting()
	p.send(inTerm6(raftpb.MsgVote, 0))
	p.Stored(p.now(), nil, []*raftpb.Entry{entryOf6(11, 0)})
	if s := p.early(); s.Disk.Term != 0 || s.Committable != 0 {
		t.Errorf("before sending, the new leader published %+v with floor %d, want no position", s, p.Reads.Floor())
	}
	p.send(inTerm6(raftpb.MsgApp, 0))
	if s := p.early(); s.Disk.Index != 11 || s.Committable != 11 || p.Reads.Floor() != 11 {
		t.Errorf("the leader published %+v with floor %d, want index 11 for both", s, p.Reads.Floor())
	}
}

// The leader must track entries only until they are committed, even if no peer has a waiting
// client.
func TestLeaderStopsTrackingCommittedEntries(t *testing.T) {
	p := newFollower(t)
	for i := range uint64(1000) {
		p.send(inTerm6(raftpb.MsgApp, 10+i))
		p.Stored(p.now(), nil, []*raftpb.Entry{entryOf6(11+i, 100)})
	}
	if n := len(p.Engine.early.inFlight); n != 1 {
		t.Errorf("the leader tracks %d entries, want only the uncommitted one", n)
	}
}

// The leader's linearizable responses wait for all entries that it offers for early commit, so it
// must not offer entries that replicate slowly.
func TestLargeEntryIsNotCommittedEarly(t *testing.T) {
	p := newFollower(t)
	p.positions.markWaiting()
	p.send(inTerm6(raftpb.MsgApp, 0))
	p.Stored(p.now(), nil, []*raftpb.Entry{entryOf6(11, 100), entryOf6(12, 1<<20), entryOf6(13, 100)})
	if s := p.early(); s.Disk.Index != 13 || s.Committable != 11 || p.Reads.Floor() != 11 {
		t.Errorf("with a large entry in flight, the leader published %+v with floor %d, want 11", s, p.Reads.Floor())
	}
	read := &raftpb.Message{
		Type:    raftpb.MsgReadIndex.Enum(),
		From:    new(uint64(3)),
		To:      new(uint64(1)),
		Entries: []*raftpb.Entry{{Data: []byte("q")}},
	}
	p.Receive(p.now(), 3, read)
	p.send(inTerm6(raftpb.MsgApp, 12))
	if s := p.early(); s.Committable != 13 || p.Reads.Floor() != 13 {
		t.Errorf("after the large entry was committed, the leader published %+v with floor %d, want 13", s, p.Reads.Floor())
	}
	// A peer's read waits only for the entries that were offered for early commit when the read
	// arrived.
	for _, want := range []uint64{11, 0} {
		answer := inTerm6(raftpb.MsgReadIndexResp, 0)
		answer.To, answer.Entries = new(uint64(3)), read.Entries
		if f := p.send(answer); (f == nil) != (want == 0) || f != nil && f.M.GetIndex() != want {
			t.Errorf("response = %+v, want index %d (0 for no response)", f, want)
		}
	}
}

// A leader whose peers were removed sends no messages that carry its commit index. It must still
// stop tracking old entries.
func TestLeaderWithoutPeersStopsTrackingAppliedEntries(t *testing.T) {
	p := newFollower(t)
	p.send(inTerm6(raftpb.MsgApp, 0))
	for index := uint64(11); index < 100; index++ {
		p.Stored(p.now(), nil, []*raftpb.Entry{entryOf6(index, 100)})
		p.Configured(p.now(), election.Members{Voters: []fabric.MemberID{1}, Applied: index - 1})
	}
	if moving := p.Engine.early.inFlight; len(moving) != 1 {
		t.Errorf("the leader tracks %d entries, want only the unapplied one", len(moving))
	}
}
