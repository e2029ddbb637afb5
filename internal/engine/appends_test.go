package engine

import (
	"io"
	"log"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/wire"
)

// slowLink is a queue to a follower, first in, first out, over a link with a rate. The leader's engine
// decides what gets into it.
type slowLink struct {
	*testEngine     // nil: what raft sends goes into the queue as it is
	rate        int // bytes a millisecond
	most        int // bytes that the queue takes
	queue       []waiting
	queued      int
	sent        int  // bytes, in all
	lost        bool // raft is to be told
}

type waiting struct {
	m      *raftpb.Message
	ticket uint64
	left   int
}

func (l *slowLink) send(m *raftpb.Message) {
	f := &Frame{M: m}
	if l.testEngine != nil {
		if f = l.testEngine.send(m); f == nil {
			return
		}
	}
	size := wire.EntriesSize(f.M) + 60
	if l.queued+size > l.most {
		if l.testEngine == nil {
			l.lost = true
		} else {
			l.Refused(l.now(), f, true)
		}
		return
	}
	l.queue, l.queued, l.sent = append(l.queue, waiting{f.M, f.Ticket, size}), l.queued+size, l.sent+size
}

// pass lets a millisecond pass, and returns what has arrived.
func (l *slowLink) pass() (arrived []*raftpb.Message) {
	if l.testEngine != nil {
		l.testEngine.pass(ms)
		l.lost = l.lost || len(l.Take().Unreachable) > 0
	}
	for b := l.rate; b > 0 && len(l.queue) > 0; {
		w := &l.queue[0]
		n := min(b, w.left)
		b, w.left, l.queued = b-n, w.left-n, l.queued-n
		if w.left == 0 {
			if arrived = append(arrived, w.m); w.ticket != 0 {
				l.Settled(l.now(), 3, w.ticket, false)
			}
			l.queue = l.queue[1:]
		}
	}
	return arrived
}

// slowGroup is a leader, 1, a follower that is always there, 2, and one that comes back, 3.
type slowGroup struct {
	t             *testing.T
	leader, third *raft.RawNode
	logs          [2]*raft.MemoryStorage
	link          *slowLink
	back          [][]*raftpb.Message // to the leader, by the millisecond that they need
}

func newSlowGroup(t *testing.T, link *slowLink, entries, size int) *slowGroup {
	g := &slowGroup{t: t, link: link, back: make([][]*raftpb.Message, 10)}
	for i := range g.logs {
		s := raft.NewMemoryStorage()
		start := &raftpb.SnapshotMetadata{Index: new(uint64(1)), Term: new(uint64(1)), ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}}}
		if err := s.ApplySnapshot(&raftpb.Snapshot{Metadata: start}); err != nil {
			t.Fatal(err)
		}
		_ = s.SetHardState(&raftpb.HardState{Term: new(uint64(1)), Commit: new(uint64(1))})
		g.logs[i] = s
	}
	node := func(id uint64, s *raft.MemoryStorage) *raft.RawNode {
		n, err := raft.NewRawNode(&raft.Config{
			ID: id, ElectionTick: 1 << 20, HeartbeatTick: 1, Storage: s, MaxSizePerMsg: 1 << 20, MaxInflightMsgs: 512, Applied: 1,
			Logger: &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
		})
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	g.leader, g.third = node(1, g.logs[0]), node(3, g.logs[1])
	_ = g.leader.Campaign()
	g.lead(false)
	_ = g.leader.Step(&raftpb.Message{Type: raftpb.MsgVoteResp.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: new(uint64(2))})
	for range entries {
		_ = g.leader.Propose(make([]byte, size))
		g.lead(false)
	}
	return g
}

// lead does what the leader wants; the third member may be away.
func (g *slowGroup) lead(there bool) {
	for g.leader.HasReady() {
		rd := g.leader.Ready()
		_ = g.logs[0].Append(rd.Entries)
		for _, m := range rd.Messages {
			switch {
			case m.GetTo() == 2 && m.GetType() == raftpb.MsgApp:
				g.answer(&raftpb.Message{Type: raftpb.MsgAppResp.Enum(), From: m.To, To: m.From, Term: m.Term, Index: new(m.GetIndex() + uint64(len(m.Entries)))})
			case m.GetTo() == 2 && m.GetType() == raftpb.MsgHeartbeat:
				g.answer(&raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum(), From: m.To, To: m.From, Term: m.Term, Context: m.Context})
			case m.GetTo() == 3 && there && m.GetType() == raftpb.MsgApp:
				g.link.send(m)
			case m.GetTo() == 3 && there: // control frames pass what waits
				_ = g.third.Step(proto.CloneOf(m))
			}
		}
		g.leader.Advance(rd)
	}
}

func (g *slowGroup) answer(m *raftpb.Message) {
	last := len(g.back) - 1
	g.back[last] = append(g.back[last], m)
}

// millisecond lets the third member take in what has come, and the leader its answers.
func (g *slowGroup) millisecond() {
	for _, m := range g.link.pass() {
		_ = g.third.Step(proto.CloneOf(m))
	}
	for g.third.HasReady() {
		rd := g.third.Ready()
		_ = g.logs[1].Append(rd.Entries)
		for _, m := range rd.Messages {
			g.answer(m)
		}
		g.third.Advance(rd)
	}
	now := g.back[0]
	g.back = append(g.back[1:], nil)
	for _, m := range now {
		_ = g.leader.Step(m)
	}
}

// catchUp returns the milliseconds after which the third member has all entries, with a
// client that reads and one that writes.
func (g *slowGroup) catchUp(reads, limit int) int {
	for now := range limit {
		if now%100 == 0 {
			g.leader.Tick()
			_ = g.leader.Propose(make([]byte, 100))
			if g.link.lost {
				g.link.lost = false
				g.leader.ReportUnreachable(3)
			}
		}
		if reads > 0 && now%(1000/reads) == 0 {
			g.leader.ReadIndex([]byte{byte(now), byte(now >> 8), byte(now >> 16), 1})
		}
		g.lead(true)
		g.millisecond()
		mine, _ := g.logs[0].LastIndex()
		theirs, _ := g.logs[1].LastIndex()
		if now > 500 && theirs+2 >= mine {
			return now
		}
	}
	return limit
}

// A follower that is behind gets what it lacks once, whatever raft repeats meanwhile: it is
// there after little more than the time that the bytes take.
func TestFollowerCatchesUpAtLinkSpeed(t *testing.T) {
	const entry = 10 << 10
	for _, c := range []struct {
		name                     string
		mbit, behind, queue, get int // MiB
	}{
		{"5 Mbit/s, 10 MB behind", 5, 10, 8, 0},
		{"the same, and clients read", 5, 10, 8, 100},
		{"what is behind fits the queue", 5, 10, 64, 100},
		{"a small queue", 5, 10, 2, 10},
		{"a fast link", 1000, 50, 8, 10},
	} {
		t.Run(c.name, func(t *testing.T) {
			link := &slowLink{testEngine: newTestEngine(t, 1, nil, 3), rate: c.mbit * 125, most: c.queue << 20}
			g := newSlowGroup(t, link, c.behind<<20/entry, entry)
			least := c.behind << 20 / link.rate
			took := g.catchUp(c.get, 2*least+3000)
			t.Logf("%d ms, the bytes alone take %d; %.1f MB sent", took, least, float64(link.sent)/1e6)
			if took > least*13/10+1500 {
				t.Errorf("caught up after %d ms, the bytes alone take %d", took, least)
			}
			if most := c.behind << 20 * 14 / 10; link.sent > most {
				t.Errorf("%d bytes were sent for %d", link.sent, c.behind<<20)
			}
		})
	}
	t.Run("without it", func(t *testing.T) {
		link := &slowLink{rate: 625, most: 8 << 20}
		if took := newSlowGroup(t, link, 10<<20/entry, entry).catchUp(100, 30_000); took < 30_000 {
			t.Errorf("caught up after %d ms: this test shows nothing", took)
		}
	})
}

func appendOf(term, from, to uint64) *raftpb.Message {
	m := &raftpb.Message{Type: raftpb.MsgApp.Enum(), From: new(uint64(1)), To: new(uint64(2)), Term: new(term), Index: new(from), LogTerm: new(term), Commit: new(uint64(1))}
	for i := from + 1; i <= to; i++ {
		m.Entries = append(m.Entries, &raftpb.Entry{Index: new(i), Term: new(term)})
	}
	return m
}

// What is sent of a message while entries 10 to 20 of term 3 are under way.
func TestEntriesInFlightAreNotResent(t *testing.T) {
	for _, c := range []struct {
		name       string
		do         func(*appends)
		m          *raftpb.Message
		begin, end uint64 // 0: nothing
	}{
		{"the next entries", nil, appendOf(3, 20, 25), 20, 25},
		{"the same", nil, appendOf(3, 10, 20), 0, 0},
		{"some of them", nil, appendOf(3, 12, 18), 0, 0},
		{"the same and more", nil, appendOf(3, 10, 25), 20, 25},
		{"behind a gap", nil, appendOf(3, 21, 25), 0, 0},
		{"raft went back", nil, appendOf(3, 8, 20), 8, 20},
		{"another leader", nil, appendOf(4, 10, 20), 10, 20},
		{"nothing, to ask", nil, appendOf(3, 30, 30), 30, 30},
		{"all has arrived", func(a *appends) { a.settled() }, appendOf(3, 10, 20), 10, 20},
		{"something was lost", func(a *appends) { a.lost() }, appendOf(3, 10, 20), 10, 20},
		{"the queue was full from 15 on", func(a *appends) { a.refused(15, false) }, appendOf(3, 10, 20), 15, 20},
	} {
		t.Run(c.name, func(t *testing.T) {
			a := new(appends)
			a.next(appendOf(3, 10, 20))
			a.sent()
			if c.do != nil {
				c.do(a)
			}
			got := a.next(c.m)
			if c.end == 0 {
				if got != nil {
					t.Errorf("sent %v", got)
				}
				return
			}
			if got == nil || got.GetIndex() != c.begin || got.GetIndex()+uint64(len(got.Entries)) != c.end || got.GetLogTerm() != c.m.GetLogTerm() {
				t.Errorf("sent %v, want entries behind %d up to %d", got, c.begin, c.end)
			}
		})
	}
	a := new(appends)
	a.settled() // of a peer with the same id that was removed
	for range 2 {
		if m := a.next(appendOf(3, 10, 20)); m == nil {
			t.Error("held back, and nothing is under way")
		}
		a.sent()
		a.settled()
	}
	if a.next(appendOf(3, 10, 20)); a.refused(10, false) {
		t.Error("with nothing under way nobody would notice the gap")
	}
}

// TestEntriesAreResentOnceNoLongerInFlight: what ports say of frames with many entries counts: raft may send them again when one is lost, and when
// the route changes.
func TestEntriesAreResentOnceNoLongerInFlight(t *testing.T) {
	large := func() *raftpb.Message {
		m := appendOf(3, 10, 20)
		m.Entries[0].Data = make([]byte, largeAppend)
		return m
	}
	for name, happens := range map[string]func(e *testEngine, f *Frame){
		"acknowledged": func(e *testEngine, f *Frame) { e.Settled(e.now(), 2, f.Ticket, false) },
		"lost":         func(e *testEngine, f *Frame) { e.Settled(e.now(), 2, f.Ticket, true) },
		"other frames": func(e *testEngine, _ *Frame) { e.Settled(e.now(), 2, 0, true) },
		"the route":    func(e *testEngine, _ *Frame) { e.Link(e.now(), 2, udp, false) },
		"refused":      func(e *testEngine, f *Frame) { e.Refused(e.now(), f, false) },
	} {
		e := newTestEngine(t, 1, nil, 2)
		f := e.send(large())
		if again := e.send(large()); f == nil || f.Ticket != appendTicket || again != nil {
			t.Fatalf("sent %+v, and again %+v", f, again)
		}
		if happens(e, f); e.send(large()) == nil {
			t.Errorf("%s: nothing is sent again", name)
		}
	}
}

// TestUnreachableReportsAreRateLimited: raft hears of a loss at once, of a burst twice, and of the last loss always.
func TestUnreachableReportsAreRateLimited(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2)
	var told []time.Duration
	lose := func() {
		e.Settled(e.now(), 2, 0, true)
		for range e.Take().Unreachable {
			told = append(told, e.at)
		}
	}
	e.at = time.Second
	for range 20 {
		lose()
		e.pass(ms)
	}
	for range 100 {
		e.pass(ms)
		for range e.Take().Unreachable {
			told = append(told, e.at)
		}
	}
	if len(told) != 2 || told[0] != time.Second || told[1] != time.Second+reportEvery {
		t.Errorf("told at %v", told)
	}
}
