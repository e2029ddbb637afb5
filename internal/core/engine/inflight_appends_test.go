package engine

import (
	"io"
	"log"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/wire"
)

// slowLink models a FIFO queue to a follower on each port, with a limited rate. The leader's engine
// decides which messages enter the queues.
type slowLink struct {
	*testEngine     // nil if raft's messages are queued unfiltered
	rate        int // bytes per millisecond
	most        int // capacity of each queue in bytes
	ports       [bulk + 1]slowPort
	sent        int  // total bytes queued so far
	refusals    int  // number of frames that did not fit into the queue
	lost        bool // raft must be told that the follower is unreachable
}

type slowPort struct {
	queue  []waiting
	queued int
	total  int  // bytes queued so far
	halted bool // nothing arrives
}

type waiting struct {
	m      *raftpb.Message
	ticket uint64
	left   int
}

// send sends the appends of one Ready.
func (l *slowLink) send(msgs []*raftpb.Message) {
	if l.testEngine == nil {
		for _, m := range msgs {
			l.enqueue(&Frame{M: m})
		}
		return
	}

	for _, f := range l.Send(l.now(), msgs, nil) {
		l.enqueue(&f)
	}
}

func (l *slowLink) enqueue(f *Frame) {
	p := &l.ports[f.By]
	size := wire.EntriesSize(f.M) + 60
	if p.queued+size > l.most {
		l.refusals++
		if l.testEngine == nil {
			l.lost = true
		} else {
			l.Refused(l.now(), f, true)
		}
		return
	}

	p.queue = append(p.queue, waiting{m: f.M, ticket: f.Ticket, left: size})
	p.queued += size
	p.total += size
	l.sent += size
}

// pass advances the link by one millisecond and returns the messages that arrived.
func (l *slowLink) pass() (arrived []*raftpb.Message) {
	if l.testEngine != nil {
		l.testEngine.pass(ms)
		for l.Outbox.Waiting() {
			if a, ok := l.Next(l.now()); ok {
				l.enqueue(a.Frame)
			}
		}
		l.lost = l.lost || len(l.Take().Unreachable) > 0
	}

	for i := range l.ports {
		p := &l.ports[i]
		for b := l.rate; b > 0 && len(p.queue) > 0 && !p.halted; {
			w := &p.queue[0]
			n := min(b, w.left)
			b -= n
			w.left -= n
			p.queued -= n
			if w.left == 0 {
				arrived = append(arrived, w.m)
				if w.ticket != 0 {
					l.Settled(l.now(), 3, w.ticket, false)
				}
				p.queue = p.queue[1:]
			}
		}
	}
	return arrived
}

// slowGroup is a raft group of a leader (1), a healthy follower (2) and a lagging follower (3).
type slowGroup struct {
	t             *testing.T
	leader, third *raft.RawNode
	logs          [2]*raft.MemoryStorage
	link          *slowLink
	back          [][]*raftpb.Message // responses to the leader, indexed by remaining delay in milliseconds
	rejections    int                 // by the lagging follower
}

func newSlowGroup(t *testing.T, link *slowLink, entries, size int, options ...func(*raft.Config)) *slowGroup {
	g := &slowGroup{t: t, link: link, back: make([][]*raftpb.Message, 10)}
	for i := range g.logs {
		s := raft.NewMemoryStorage()
		start := &raftpb.SnapshotMetadata{
			Index:     new(uint64(1)),
			Term:      new(uint64(1)),
			ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}},
		}
		if err := s.ApplySnapshot(&raftpb.Snapshot{Metadata: start}); err != nil {
			t.Fatal(err)
		}
		_ = s.SetHardState(&raftpb.HardState{Term: new(uint64(1)), Commit: new(uint64(1))})
		g.logs[i] = s
	}

	node := func(id uint64, s *raft.MemoryStorage) *raft.RawNode {
		c := &raft.Config{
			ID:              id,
			ElectionTick:    1 << 20,
			HeartbeatTick:   1,
			Storage:         s,
			MaxSizePerMsg:   1 << 20,
			MaxInflightMsgs: 512,
			Applied:         1,
			Logger:          &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
		}
		for _, option := range options {
			option(c)
		}
		n, err := raft.NewRawNode(c)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}

	g.leader = node(1, g.logs[0])
	g.third = node(3, g.logs[1])
	_ = g.leader.Campaign()
	g.lead(false)
	_ = g.leader.Step(&raftpb.Message{
		Type: raftpb.MsgVoteResp.Enum(),
		From: new(uint64(2)),
		To:   new(uint64(1)),
		Term: new(uint64(2)),
	})
	for range entries {
		_ = g.leader.Propose(make([]byte, size))
		g.lead(false)
	}
	return g
}

// lead processes the leader's Readys. Messages to member 3 are delivered only if the parameter
// there is set.
func (g *slowGroup) lead(there bool) {
	for g.leader.HasReady() {
		rd := g.leader.Ready()
		_ = g.logs[0].Append(rd.Entries)
		var appends []*raftpb.Message
		for _, m := range rd.Messages {
			switch {
			case m.GetTo() == 2 && m.GetType() == raftpb.MsgApp:
				g.answer(&raftpb.Message{
					Type:  raftpb.MsgAppResp.Enum(),
					From:  m.To,
					To:    m.From,
					Term:  m.Term,
					Index: new(m.GetIndex() + uint64(len(m.Entries))),
				})
			case m.GetTo() == 2 && m.GetType() == raftpb.MsgHeartbeat:
				g.answer(&raftpb.Message{
					Type:    raftpb.MsgHeartbeatResp.Enum(),
					From:    m.To,
					To:      m.From,
					Term:    m.Term,
					Context: m.Context,
				})
			case m.GetTo() == 3 && there && m.GetType() == raftpb.MsgApp:
				appends = append(appends, m)
			case m.GetTo() == 3 && there: // Messages other than appends bypass the slow queue.
				_ = g.third.Step(proto.CloneOf(m))
			}
		}
		g.link.send(appends)
		g.leader.Advance(rd)
	}
}

func (g *slowGroup) answer(m *raftpb.Message) {
	last := len(g.back) - 1
	g.back[last] = append(g.back[last], m)
}

// millisecond advances the group by one millisecond and delivers the messages that are due.
func (g *slowGroup) millisecond() {
	for _, m := range g.link.pass() {
		_ = g.third.Step(proto.CloneOf(m))
	}
	for g.third.HasReady() {
		rd := g.third.Ready()
		_ = g.logs[1].Append(rd.Entries)
		for _, m := range rd.Messages {
			if m.GetReject() {
				g.rejections++
			}
			g.answer(m)
		}
		g.third.Advance(rd)
	}

	now := g.back[0]
	g.back = append(g.back[1:], nil)
	for _, m := range now {
		if e := g.link.testEngine; e == nil || sender(m) != 3 || e.Receive(e.now(), 3, m) {
			_ = g.leader.Step(m)
		}
	}
}

// catchUp returns how many milliseconds member 3 needs to catch up while clients read and write, up
// to limit.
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

// A lagging follower must receive each missing entry about once, even if raft repeats it, and so
// catch up in little more than the transmission time.
func TestFollowerCatchesUpAtLinkSpeed(t *testing.T) {
	const entry = 10 << 10
	for _, c := range []struct {
		name                     string
		mbit, behind, queue, get int // rate in Mbit/s, backlog and queue size in MiB, reads per second
	}{
		{"5 Mbit/s, 10 MB behind", 5, 10, 8, 0},
		{"5 Mbit/s, 10 MB behind, with reads", 5, 10, 8, 100},
		{"backlog fits into the queue", 5, 10, 64, 100},
		{"small queue", 5, 10, 2, 10},
		{"fast link", 1000, 50, 8, 10},
	} {
		t.Run(c.name, func(t *testing.T) {
			link := &slowLink{testEngine: newTestEngine(t, 1, nil, 3), rate: c.mbit * 125, most: c.queue << 20}
			g := newSlowGroup(t, link, c.behind<<20/entry, entry)
			least := c.behind << 20 / link.rate
			took := g.catchUp(c.get, 2*least+3000)
			t.Logf("caught up in %d ms, transmission time %d ms, %.1f MB sent", took, least, float64(link.sent)/1e6)
			if took > least*13/10+1500 {
				t.Errorf("caught up in %d ms, want close to the transmission time of %d ms", took, least)
			}
			if most := c.behind << 20 * 14 / 10; link.sent > most {
				t.Errorf("sent %d bytes for a backlog of %d bytes", link.sent, c.behind<<20)
			}
		})
	}
	t.Run("negative control without the engine", func(t *testing.T) {
		link := &slowLink{rate: 625, most: 8 << 20}
		if took := newSlowGroup(t, link, 10<<20/entry, entry).catchUp(100, 30_000); took < 30_000 {
			t.Errorf("unfiltered raft caught up in %d ms, so the test does not exercise the filter", took)
		}
	})
}

func TestLimitInflightKeepsLowerLimitsAndRoomForOneMessage(t *testing.T) {
	for _, c := range []struct {
		options                 Options
		message, inflight, want uint64
	}{
		{options: Options{Ordered: true}, message: 1 << 20, want: maxEagerBytes},
		{options: Options{Strict: true}, message: 1 << 20, want: maxEagerBytes},
		{message: 1 << 20, inflight: 0, want: maxInflightBytes},
		{message: 1 << 20, inflight: 2 << 20, want: 2 << 20},
		{message: 1 << 20, inflight: 1 << 30, want: maxInflightBytes},
		{message: 128 << 20, inflight: 0, want: 128 << 20},
	} {
		cfg := raft.Config{MaxSizePerMsg: c.message, MaxInflightBytes: c.inflight}
		c.options.LimitInflight(&cfg)
		if cfg.MaxInflightBytes != c.want {
			t.Errorf("%+v: MaxInflightBytes = %d", c, cfg.MaxInflightBytes)
		}
	}
}

// appendOf returns a MsgApp from member 1 to member 2 with the entries (from, to].
func appendOf(term, from, to uint64) *raftpb.Message {
	m := &raftpb.Message{
		Type:    raftpb.MsgApp.Enum(),
		From:    new(uint64(1)),
		To:      new(uint64(2)),
		Term:    new(term),
		Index:   new(from),
		LogTerm: new(term),
		Commit:  new(uint64(1)),
	}
	for i := from + 1; i <= to; i++ {
		m.Entries = append(m.Entries, &raftpb.Entry{Index: new(i), Term: new(term)})
	}
	return m
}

// Each case sends a message while the entries (10, 20] of term 3 are in flight.
func TestEntriesInFlightAreNotResent(t *testing.T) {
	for _, c := range []struct {
		name       string
		do         func(*appends)
		m          *raftpb.Message
		begin, end uint64 // expected range of entries, or 0 if nothing must be sent
	}{
		{"following entries", nil, appendOf(3, 20, 25), 20, 25},
		{"same entries", nil, appendOf(3, 10, 20), 0, 0},
		{"subset", nil, appendOf(3, 12, 18), 0, 0},
		{"superset", nil, appendOf(3, 10, 25), 20, 25},
		{"entries after a gap", nil, appendOf(3, 21, 25), 0, 0},
		{"earlier start index", nil, appendOf(3, 8, 20), 8, 20},
		{"later term", nil, appendOf(4, 10, 20), 10, 20},
		{"empty probe", nil, appendOf(3, 30, 30), 30, 30},
		{"after a loss", func(a *appends) { a.lost() }, appendOf(3, 10, 20), 10, 20},
	} {
		t.Run(c.name, func(t *testing.T) {
			a := new(appends)
			a.next(appendOf(3, 10, 20), false)
			if c.do != nil {
				c.do(a)
			}
			got, _ := a.next(c.m, true)
			if c.end == 0 {
				if got != nil {
					t.Errorf("next() = %v, want nil", got)
				}
				return
			}
			if got == nil || got.GetIndex() != c.begin || got.GetIndex()+uint64(len(got.Entries)) != c.end ||
				got.GetLogTerm() != c.m.GetLogTerm() {
				t.Errorf("next() = %v, want entries (%d, %d]", got, c.begin, c.end)
			}
		})
	}
}

// Raft may resend a large append after it was acknowledged, lost or refused, and after a route
// change.
func TestEntriesAreResentOnceNoLongerInFlight(t *testing.T) {
	large := func() *raftpb.Message {
		m := appendOf(3, 10, 20)
		m.Entries[0].Data = make([]byte, largeAppend)
		return m
	}
	for name, happens := range map[string]func(e *testEngine, f *Frame){
		"acknowledged":       func(e *testEngine, f *Frame) { e.Settled(e.now(), 2, f.Ticket, false) },
		"lost":               func(e *testEngine, f *Frame) { e.Settled(e.now(), 2, f.Ticket, true) },
		"another frame lost": func(e *testEngine, _ *Frame) { e.Settled(e.now(), 2, 0, true) },
		"route changed":      func(e *testEngine, _ *Frame) { e.Link(e.now(), 2, udp, false) },
		"refused":            func(e *testEngine, f *Frame) { e.Refused(e.now(), f, false) },
	} {
		e := newTestEngine(t, 1, nil, 2)
		f := e.send(large())
		if again := e.send(large()); f == nil || f.Ticket == 0 || again != nil {
			t.Fatalf("first send = %+v, second send = %+v, want a tracked frame and nil", f, again)
		}
		if happens(e, f); e.send(large()) == nil {
			t.Errorf("%s: the entries were not resent", name)
		}
	}
}

// A burst of losses must cause two reports to raft, one immediately and one after the last loss.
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
		t.Errorf("peer reported unreachable at %v, want at the first loss and reportEvery later", told)
	}
}
