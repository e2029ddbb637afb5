package election

import (
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/raftdv/dv/fabric"
)

// world simulates real raft nodes with arbiters in virtual time, on one goroutine. The network
// delays messages, preserves their order between each pair of members, and retransmits lost ones.
// Disk writes take time. Members crash, lose unsynced state and restart. As it runs, the world
// counts campaigns and checks raft's safety (E2), the limit on holding messages (E3) and that no
// member endorses two nominees in one election attempt (E4).
type world struct {
	setup   setup
	rng     *mathrand.Rand
	conf    *raftpb.ConfState
	now     time.Duration
	events  queue
	nodes   []*node
	cut     map[link]bool // directed links that drop raft messages
	severed map[link]bool // directed links that drop both raft messages and rows

	counting        bool // the election under test has begun
	campaigns       map[claim]bool
	leaders         map[uint64]uint64 // leader ID by term
	committed       []string          // term and data of each committed entry, by index
	committedInTerm []uint64          // highest term with a leader when each entry was committed
	endorsements    map[endorsementKey]endorsementRecord
	seen            map[EventKind]int
	errs            []error

	script   []time.Duration // If set, script fixes the delays of the first frames after the leader's crash.
	scripted int
	check    func(*world, *node)
	log      *eventLog // records what the members do, if set

	plan         []crash
	restartDelay time.Duration
	// attempts is the highest election attempt number seen so far.
	attempts      uint32
	crashed       int
	changed       int // number of applied configuration changes
	quickRestarts int // number of members that must still be restarted right after they endorse a nominee
	phases        map[phase]int
	targets       []fabric.MemberID // nominees that have crashed
}

// A link is one direction of the connection between two members.
type link struct{ from, to uint64 }

type endorsementKey struct {
	member  uint64
	term    uint64
	attempt uint32
}

type endorsementRecord struct {
	nominee fabric.MemberID
	at      time.Duration
}

// setup configures a simulation. For the bound on campaigns (invariant E1) to hold, half of the
// election timeout must cover three of the longest network delays and two of the slowest disk writes.
type setup struct {
	seed              uint64
	voters            int
	conf              *raftpb.ConfState // overrides voters if set
	mode              Mode
	lossy             bool
	preVote           bool
	checkQuorum       bool
	cfg               Config
	unknownPositions  bool           // Position is never called
	tamper            func(*Arbiter) // plants a bug, if set
	loseDisk          bool           // planted bug: disks are empty after a restart
	slowdown          int            // factor applied to network and disk delays
	sudden            bool           // slowdown applies only after the leader's crash
	synchronizedTicks bool           // all members tick at about the same time
	neverHold         bool           // planted bug: held messages reach raft anyway

	// fixedDelay, if set, is the time that every frame and every disk write takes.
	fixedDelay time.Duration
	// timeout, if set, returns the Config.ElectionTimeout with which a member starts. Raft's own timers
	// are equal regardless.
	timeout func(id uint64) time.Duration
	// byzantine, if set, is a member that tells its peers different election timeouts.
	byzantine uint64
	// distance, if set, holds for some members the extra delay of all their frames.
	distance map[uint64]time.Duration
	// slowDisk, if set, holds for some members the extra time of all their disk writes.
	slowDisk map[uint64]time.Duration
}

const (
	minDelay   = 50 * time.Microsecond
	maxDelay   = time.Millisecond
	resendTime = time.Millisecond // delay added by one lost packet
	maxResends = 3
	minSync    = 100 * time.Microsecond
	maxSync    = 3 * time.Millisecond
	minHang    = 10 * time.Millisecond
	raftTick   = 100 * time.Millisecond
	raftElect  = 10
)

// A node is one member of a world: a raft node, its disk and its arbiter.
type node struct {
	id          uint64
	rate        time.Duration // clock rate in percent of real time
	up          bool
	reviving    bool          // a restart is scheduled
	pausedUntil time.Duration // the node processes no events until then
	incarnation uint64
	rn          *raft.RawNode
	storage     *raft.MemoryStorage
	arb         *Arbiter
	busy        bool // a Ready waits for the disk
	leads       bool
	refuses     bool // raft ignores the order to campaign
	applied     uint64
	version     uint64                         // of the latest row
	wake        time.Duration                  // when Advance is called next
	since       map[*raftpb.Message]holdRecord // messages that the arbiter holds
	arrivals    map[uint64]time.Duration       // arrival time of the latest message to each member
	// intercept, if set, sees each message that arrives, and reports whether it has consumed it.
	intercept func(*raftpb.Message) bool
}

// holdRecord stores when a message was held and for how long it may be held.
type holdRecord struct{ at, limit time.Duration }

// raftRandom replaces crypto/rand's reader to make raft's election timeouts reproducible.
type raftRandom struct{ *mathrand.PCG }

func (r raftRandom) Read(b []byte) (int, error) {
	for i := range b {
		b[i] = byte(r.Uint64() >> 32)
	}
	return len(b), nil
}

func newWorld(s setup) *world {
	rand.Reader = raftRandom{PCG: mathrand.NewPCG(s.seed, 1)}

	conf := s.conf
	if conf == nil {
		conf = &raftpb.ConfState{}
		for i := range s.voters {
			conf.Voters = append(conf.Voters, uint64(i+1))
		}
	}

	w := &world{
		setup:           s,
		rng:             mathrand.New(mathrand.NewPCG(s.seed, 2)),
		conf:            conf,
		cut:             map[link]bool{},
		severed:         map[link]bool{},
		campaigns:       map[claim]bool{},
		leaders:         map[uint64]uint64{},
		committed:       []string{"", "1:"}, // Every log begins with a snapshot at index 1.
		committedInTerm: []uint64{0, 1},
		endorsements:    map[endorsementKey]endorsementRecord{},
		seen:            map[EventKind]int{},
		phases:          map[phase]int{},
	}

	ids := slices.Concat(conf.Voters, conf.VotersOutgoing, conf.Learners)
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		n := &node{id: id, rate: 100, arrivals: map[uint64]time.Duration{}}
		n.format(conf)
		w.nodes = append(w.nodes, n)
	}

	for _, n := range w.nodes {
		w.start(n)
	}
	return w
}

// format gives a node fresh storage with the initial configuration.
func (n *node) format(conf *raftpb.ConfState) {
	n.storage = raft.NewMemoryStorage()
	n.applied = 1

	metadata := &raftpb.SnapshotMetadata{Index: new(uint64(1)), Term: new(uint64(1)), ConfState: conf}
	must(n.storage.ApplySnapshot(&raftpb.Snapshot{Metadata: metadata}))
	must(n.storage.SetHardState(&raftpb.HardState{Term: new(uint64(1)), Commit: new(uint64(1))}))
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func (w *world) node(id uint64) *node {
	for _, n := range w.nodes {
		if n.id == id {
			return n
		}
	}
	return nil
}

func (w *world) fail(format string, args ...any) {
	w.errs = append(w.errs, fmt.Errorf("at %v: "+format, append([]any{w.now}, args...)...))
}

func (w *world) at(t time.Duration, do func()) { w.events.push(t, simEvent{do: do}) }

// after schedules do to run after d, unless the node crashes before then.
func (w *world) after(d time.Duration, n *node, do func()) {
	w.events.push(w.now+d, simEvent{n: n, incarnation: n.incarnation, do: do})
}

// dispatch processes one event. It drops events of crashed nodes and postpones those of stalled
// nodes.
func (w *world) dispatch(h simEvent) {
	switch n := h.n; {
	case n != nil && (!n.up || n.incarnation != h.incarnation):
	case n != nil && n.pausedUntil > w.now:
		w.events.push(n.pausedUntil, h)
	case h.m != nil:
		w.deliver(n, h.m)
	case h.row != nil:
		w.takeRow(n, h.row)
	case h.do != nil:
		h.do()
	case w.now == n.wake:
		n.arb.Advance(w.clock(n))
		w.act(n)
	}
}

// run processes events until done returns true or the given time is reached. It reports whether
// done returned true.
func (w *world) run(until time.Duration, done func() bool) bool {
	for w.events.due(until) && len(w.errs) == 0 {
		at, h := w.events.pop()
		w.now = at
		w.dispatch(h)
		if done != nil && done() {
			return true
		}
	}

	if done == nil {
		w.now = until
	}
	return false
}

func (w *world) between(low, high time.Duration) time.Duration {
	return low + time.Duration(w.rng.Int64N(int64(high-low)+1))
}

// delay returns the network delay of the next frame.
func (w *world) delay() time.Duration {
	if w.setup.fixedDelay > 0 {
		return w.setup.fixedDelay
	}
	if w.script != nil {
		if w.counting && w.scripted < len(w.script) {
			w.scripted++
			return w.script[w.scripted-1]
		}
		return (minDelay + maxDelay) / 2
	}

	d := w.between(minDelay, maxDelay)
	if w.setup.lossy {
		for range maxResends {
			if w.rng.IntN(5) > 0 {
				break
			}
			d += resendTime
		}
	}
	return w.stretched(d)
}

// delayBetween is like delay, and includes the distance of the two nodes.
func (w *world) delayBetween(a, b *node) time.Duration {
	return w.delay() + w.setup.distance[a.id] + w.setup.distance[b.id]
}

// syncDelay returns the duration of the next disk write.
func (w *world) syncDelay() time.Duration {
	if w.setup.fixedDelay > 0 {
		return w.setup.fixedDelay
	}
	return w.stretched(w.between(minSync, maxSync))
}

// stretched applies the configured slowdown to a delay.
func (w *world) stretched(d time.Duration) time.Duration {
	if w.counting || !w.setup.sudden {
		d *= time.Duration(max(1, w.setup.slowdown))
	}
	return d
}

// start begins a new incarnation of n from what its disk holds.
func (w *world) start(n *node) {
	n.up = true
	n.busy = false
	n.leads = false
	n.wake = 0
	n.since = map[*raftpb.Message]holdRecord{}
	n.incarnation++
	n.version = 0
	if w.setup.loseDisk && n.incarnation > 1 {
		n.format(w.conf)
	}

	w.startRaft(n)
	if w.setup.mode == Off {
		return
	}

	w.startArbiter(n)
	w.connect(n)
	w.act(n)
}

func (w *world) startRaft(n *node) {
	rn, err := raft.NewRawNode(&raft.Config{
		ID:              n.id,
		ElectionTick:    raftElect,
		HeartbeatTick:   1,
		Storage:         n.storage,
		Applied:         n.applied,
		MaxSizePerMsg:   1 << 20,
		MaxInflightMsgs: 512,
		CheckQuorum:     w.setup.checkQuorum,
		PreVote:         w.setup.preVote,
		Logger:          quietLogger{},
	})
	must(err)
	n.rn = rn

	firstTick := w.between(0, raftTick)
	if w.setup.synchronizedTicks {
		firstTick = raftTick/2 + w.between(0, time.Millisecond)
	}
	w.after(firstTick, n, func() { w.tick(n) })
}

func (w *world) startArbiter(n *node) {
	cfg := w.setup.cfg
	cfg.Self = fabric.MemberID(n.id)
	cfg.PreVote = w.setup.preVote
	cfg.CheckQuorum = w.setup.checkQuorum
	if w.setup.timeout != nil {
		cfg.ElectionTimeout = w.setup.timeout(n.id)
	}

	arb, err := New(cfg, w.clock(n))
	must(err)
	arb.SetMode(w.clock(n), w.setup.mode)
	must(arb.SetMembers(w.clock(n), w.members(n)))
	n.arb = arb

	if !w.setup.unknownPositions {
		hs, _, err := n.storage.InitialState()
		must(err)
		last := n.last()
		arb.Position(w.clock(n), hs.GetTerm(), last.term, last.index)
	}
}

// connect reports n and its running peers to each other as up, after a network delay.
func (w *world) connect(n *node) {
	for _, p := range w.nodes {
		if p == n || !p.up || p.arb == nil {
			continue
		}

		w.after(w.delay(), p, func() {
			p.arb.Up(w.clock(p), fabric.MemberID(n.id))
			w.act(p)
		})
		w.after(w.delay(), n, func() {
			if p.up {
				n.arb.Up(w.clock(n), fabric.MemberID(p.id))
				w.act(n)
			}
		})
	}
}

// clock returns the node's local time. The method when is its inverse.
func (w *world) clock(n *node) time.Duration { return w.now * n.rate / 100 }

func (w *world) when(n *node, t time.Duration) time.Duration { return (t*100 + n.rate - 1) / n.rate }

// members returns the configuration that n has applied.
func (w *world) members(n *node) Members {
	_, conf, err := n.storage.InitialState()
	must(err)

	convert := func(ids []uint64) (members []fabric.MemberID) {
		for _, id := range ids {
			members = append(members, fabric.MemberID(id))
		}
		return members
	}
	return Members{
		Voters:   convert(conf.Voters),
		Outgoing: convert(conf.VotersOutgoing),
		Learners: convert(conf.Learners),
	}
}

func (w *world) tick(n *node) {
	n.rn.Tick()
	w.pump(n)
	w.after(raftTick*100/n.rate, n, func() { w.tick(n) })
}

// pump processes raft's Ready in the same order as etcd, in which a leader sends before it writes.
func (w *world) pump(n *node) {
	for n.up && !n.busy && n.rn.HasReady() {
		n.busy = true
		rd := n.rn.Ready()
		if rd.SoftState != nil {
			was := n.leads
			n.leads = rd.RaftState == raft.StateLeader
			if n.leads && !was && w.elected(n) {
				return
			}
		}

		msgs := outgoing(rd.Messages)
		leads := n.leads
		if leads {
			w.send(n, msgs)
		}
		if !n.up {
			return
		}

		finish := func() {
			if !raft.IsEmptyHardState(rd.HardState) {
				must(n.storage.SetHardState(rd.HardState))
			}
			must(n.storage.Append(rd.Entries))
			if slices.ContainsFunc(msgs, isVote) && w.crashAsPlanned(n, atPersisted) {
				return
			}

			for _, e := range rd.CommittedEntries {
				w.commit(n, e)
			}
			if n.arb != nil {
				n.arb.Produced(rd.Messages)
			}
			if !leads {
				w.send(n, msgs)
			}
			if n.up {
				n.rn.Advance(rd)
				n.busy = false
			}
		}

		if !rd.MustSync {
			finish()
			continue
		}
		w.after(w.syncDelay()+w.setup.slowDisk[n.id], n, func() {
			finish()
			w.pump(n)
		})
	}
}

func isCampaign(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgVote, raftpb.MsgPreVote, raftpb.MsgVoteResp, raftpb.MsgPreVoteResp, raftpb.MsgTimeoutNow:
		return true
	}
	return false
}

func isVote(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgVote }

// outgoing filters the messages of a Ready as etcd does, keeping only the last MsgAppResp.
func outgoing(msgs []*raftpb.Message) (out []*raftpb.Message) {
	isAppResp := func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgAppResp }
	for i, m := range msgs {
		superseded := isAppResp(m) && slices.ContainsFunc(msgs[i+1:], isAppResp)
		if !superseded {
			out = append(out, m)
		}
	}
	return out
}

// send transmits a node's messages. If a crash is planned for this point, it transmits only some of
// them.
func (w *world) send(n *node, msgs []*raftpb.Message) {
	if len(msgs) == 0 {
		return
	}

	interrupted := slices.ContainsFunc(msgs, func(m *raftpb.Message) bool {
		if isVote(m) {
			return w.planned(atSomeVotes)
		}
		return n.leads && m.GetType() == raftpb.MsgApp && w.planned(atSomeAppends)
	})
	if interrupted {
		w.rng.Shuffle(len(msgs), func(i, j int) { msgs[i], msgs[j] = msgs[j], msgs[i] })
		k := w.rng.IntN(len(msgs) + 1)
		for _, m := range msgs[:k] {
			w.route(n, m)
		}
		msgs = msgs[k:]

		at := atSomeVotes
		if n.leads {
			at = atSomeAppends
		}
		if w.crashAsPlanned(n, at) {
			return
		}
	}

	if n.arb != nil {
		n.arb.Sent(w.clock(n), msgs)
	}
	for _, m := range msgs {
		w.route(n, m)
	}
	if slices.ContainsFunc(msgs, isVote) && w.crashAsPlanned(n, atAllVotes) {
		return
	}
	if n.arb != nil {
		w.act(n)
	}
}

// route puts a message on the network, unless its link or its receiver is down.
func (w *world) route(n *node, m *raftpb.Message) {
	w.log.sent(w.now, n, m)

	to := w.node(m.GetTo())
	if to == nil || !to.up {
		return
	}
	if w.cut[link{from: n.id, to: to.id}] || w.severed[link{from: n.id, to: to.id}] {
		return
	}
	if *verbose && w.counting && isCampaign(m) {
		fmt.Printf("%v %d: > %v\n", w.now, n.id, raft.DescribeMessage(m, nil))
	}

	// A message does not overtake an earlier one.
	departure := max(w.now, n.pausedUntil)
	at := max(departure+w.delayBetween(n, to), n.arrivals[to.id]+1)
	n.arrivals[to.id] = at
	w.events.push(at, simEvent{n: to, incarnation: to.incarnation, m: m})
}

// deliver passes a message that has arrived through n's arbiter to raft.
func (w *world) deliver(n *node, m *raftpb.Message) {
	if n.intercept != nil && n.intercept(m) {
		return
	}
	if n.arb != nil {
		switch n.arb.Receive(w.clock(n), m) {
		case Hold:
			n.since[m] = holdRecord{at: w.now, limit: n.arb.cfg.ElectionTimeout}
			w.act(n)
			if !w.setup.neverHold {
				return
			}
		case Discard:
			w.act(n)
			return
		}
	}

	w.step(n, m)
	if n.up && n.arb != nil {
		w.act(n)
	}
	w.pump(n)
}

// step passes a message to raft and records each distinct campaign.
func (w *world) step(n *node, m *raftpb.Message) {
	if *verbose && w.counting && isCampaign(m) {
		fmt.Printf("%v %d: < %v\n", w.now, n.id, raft.DescribeMessage(m, nil))
	}
	if w.counting && m.GetType() == raftpb.MsgVote {
		w.campaigns[claim{term: m.GetTerm(), member: fabric.MemberID(m.GetFrom()), kind: claimCampaign}] = true
	}

	_ = n.rn.Step(m) // Errors such as dropped proposals are expected.
	if m.GetType() == raftpb.MsgVoteResp && !m.GetReject() {
		w.crashAsPlanned(n, atFirstGrant)
	}
}

// act carries out the output of a node's arbiter and checks the invariants.
func (w *world) act(n *node) {
	if !n.up {
		return
	}
	if w.setup.tamper != nil {
		w.setup.tamper(n.arb)
	}
	if w.check != nil {
		w.check(w, n)
	}

	out := n.arb.Take()
	w.log.output(w.now, n, &out)
	for _, e := range out.Events {
		w.seen[e.Kind]++
		if *verbose && w.counting {
			fmt.Printf("%v %d: %v %+v\n", w.now, n.id, e.Kind, e)
		}
		if e.Kind == EventEndorsed {
			w.checkE4(n, e)
		}
	}

	for _, h := range n.arb.filter.held {
		w.checkE3(n, h.m)
	}
	for _, m := range out.Release {
		w.checkE3(n, m)
		delete(n.since, m)
		w.step(n, m)
	}

	if out.Publish {
		w.publish(n)
	}
	if out.ProbeDisk {
		w.after(w.syncDelay()+w.setup.slowDisk[n.id], n, func() {
			n.arb.DiskProbed(w.clock(n))
			w.act(n)
		})
	}
	for _, e := range out.Events {
		if w.injectFaultAt(n, e) {
			return
		}
	}

	for _, m := range out.Rejections {
		_ = n.rn.Step(m)
	}
	if out.Inject != nil && !n.refuses {
		_ = n.rn.Step(out.Inject)
		if w.crashAsPlanned(n, atInjected) {
			return
		}
	}

	if out.HandOver != 0 {
		n.handOver()
	}

	if at := w.when(n, n.arb.Deadline()); n.wake <= w.now || at < n.wake {
		n.wake = at
		w.events.push(max(w.now, at), simEvent{n: n, incarnation: n.incarnation})
	}
	w.pump(n)
}

func (n *node) last() entry {
	i, err := n.storage.LastIndex()
	must(err)
	t, err := n.storage.Term(i)
	must(err)
	return entry{term: t, index: i}
}

// publish sends n's row to its peers.
func (w *world) publish(n *node) {
	n.version++
	row := &fabric.Row{
		Owner:       fabric.MemberID(n.id),
		Incarnation: n.incarnation,
		Version:     n.version,
		Sections:    n.arb.AppendSection(nil),
	}

	for _, p := range w.nodes {
		if p == n || !p.up || w.severed[link{from: n.id, to: p.id}] {
			continue
		}
		if n.id == w.setup.byzantine {
			row = falsifyTimeout(*row, n, p)
		}
		at := max(w.now, n.pausedUntil) + w.delayBetween(n, p)
		w.events.push(at, simEvent{n: p, incarnation: p.incarnation, row: row})
	}
}

func (w *world) takeRow(n *node, row *fabric.Row) {
	if err := n.arb.Row(w.clock(n), row); err != nil {
		w.fail("%w", err)
	}
	w.act(n)
}

// reconfigure applies a configuration change at one node.
func (w *world) reconfigure(n *node, e *raftpb.Entry) {
	if e.GetType() != raftpb.EntryConfChangeV2 {
		return
	}

	cc := &raftpb.ConfChangeV2{}
	must(proto.Unmarshal(e.GetData(), cc))
	_, err := n.storage.CreateSnapshot(e.GetIndex(), n.rn.ApplyConfChange(cc), nil)
	must(err)
	w.changed++
	if n.arb != nil {
		must(n.arb.SetMembers(w.clock(n), w.members(n)))
	}
}

// leader returns the leader of the highest term if it has committed an entry in that term, and nil
// otherwise.
func (w *world) leader() *node {
	for _, n := range w.nodes {
		if !n.up || !n.leads {
			continue
		}
		st := n.rn.BasicStatus()
		term, err := n.storage.Term(st.GetCommit())
		hasCommitted := err == nil && term == st.GetTerm()
		if hasCommitted && w.leaders[term] == n.id && w.highest() == term {
			return n
		}
	}
	return nil
}

func (w *world) highest() (term uint64) {
	for t := range w.leaders {
		term = max(term, t)
	}
	return term
}

func (w *world) err() error { return errors.Join(w.errs...) }

// quietLogger discards raft's log output but keeps its panics.
type quietLogger struct{ raft.Logger }

func (quietLogger) Debug(...any)              {}
func (quietLogger) Debugf(string, ...any)     {}
func (quietLogger) Info(...any)               {}
func (quietLogger) Infof(string, ...any)      {}
func (quietLogger) Warning(...any)            {}
func (quietLogger) Warningf(string, ...any)   {}
func (quietLogger) Error(...any)              {}
func (quietLogger) Errorf(string, ...any)     {}
func (quietLogger) Panic(v ...any)            { panic(fmt.Sprint(v...)) }
func (quietLogger) Panicf(f string, v ...any) { panic(fmt.Sprintf(f, v...)) }
