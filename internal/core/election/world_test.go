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
	cut     map[[2]uint64]bool // directed links that drop raft messages
	severed map[[2]uint64]bool // directed links that drop both raft messages and rows

	counting        bool
	rounds          map[claim]bool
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

type endorsementKey struct {
	member  uint64
	term    uint64
	attempt uint32
}

type endorsementRecord struct {
	nominee fabric.MemberID
	at      time.Duration
}

// setup configures a simulation. For the bound on campaigns (invariant E1) to hold, the arbiters'
// AttemptTimeout must cover three of the longest network delays and two of the slowest disk writes.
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
	// liar, if set, is a member that tells its peers different election timeouts.
	liar uint64
	// distance, if set, holds for some members the extra delay of all their frames.
	distance map[uint64]time.Duration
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

type node struct {
	id           uint64
	rate         time.Duration // clock rate in percent of real time
	up, reviving bool
	pausedUntil  time.Duration // the node processes no events until then
	incarnation  uint64
	rn           *raft.RawNode
	storage      *raft.MemoryStorage
	arb          *Arbiter
	busy         bool
	leads        bool
	refuses      bool // raft ignores the order to campaign
	applied      uint64
	version      uint64
	wake         time.Duration
	since        map[*raftpb.Message]holdRecord // messages that the arbiter holds
	arrivals     map[uint64]time.Duration       // arrival time of the latest message to each member
}

// holdRecord stores when a message was held and for how long it may be held.
type holdRecord struct{ at, limit time.Duration }

// phase is a point in an election at which the nominee can fail.
type phase int

const (
	atFence       phase = iota // the election has started, but the future candidate has no endorsement yet
	atEndorsed                 // the nominee has endorsed itself
	atNominated                // the nominee has seen that a majority endorses it
	atInjected                 // raft campaigns, but nothing is persisted
	atPersisted                // the vote is persisted, but nothing is sent
	atSomeVotes                // some vote requests are sent
	atAllVotes                 // all vote requests are sent
	atFirstGrant               // one vote has arrived
	atElected                  // the nominee leads, but no other member knows
	atSomeAppends              // some of the first appends are sent
	phases
)

var phaseNames = [...]string{"fence", "endorsed", "nominated", "injected", "persisted", "some votes", "all votes", "first grant", "elected", "some appends"}

func (p phase) String() string { return phaseNames[p] }

// crash is a planned failure of a nominee. If silent is set, the transport does not report it to
// the peers. If hang is set, the candidate only stalls and later resumes.
type crash struct {
	at           phase
	silent, hang bool
	quickRestart bool // the failed candidate restarts immediately
}

// raftRandom replaces crypto/rand's reader to make raft's election timeouts reproducible.
type raftRandom struct{ *mathrand.PCG }

func (r raftRandom) Read(b []byte) (int, error) {
	for i := range b {
		b[i] = byte(r.Uint64() >> 32)
	}
	return len(b), nil
}

func newWorld(s setup) *world {
	rand.Reader = raftRandom{mathrand.NewPCG(s.seed, 1)}
	w := &world{setup: s, rng: mathrand.New(mathrand.NewPCG(s.seed, 2)), cut: map[[2]uint64]bool{}, severed: map[[2]uint64]bool{},
		rounds: map[claim]bool{}, leaders: map[uint64]uint64{}, endorsements: map[endorsementKey]endorsementRecord{}, seen: map[EventKind]int{}, phases: map[phase]int{}}
	conf := s.conf
	if conf == nil {
		conf = &raftpb.ConfState{}
		for i := range s.voters {
			conf.Voters = append(conf.Voters, uint64(i+1))
		}
	}
	ids := slices.Concat(conf.Voters, conf.VotersOutgoing, conf.Learners)
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		n := &node{id: id, rate: 100, arrivals: map[uint64]time.Duration{}}
		n.format(conf)
		w.nodes = append(w.nodes, n)
	}
	w.conf, w.committed, w.committedInTerm = conf, []string{"", "1:"}, []uint64{0, 1}
	for _, n := range w.nodes {
		w.start(n)
	}
	return w
}

// format gives a node fresh storage with the initial configuration.
func (n *node) format(conf *raftpb.ConfState) {
	n.storage, n.applied = raft.NewMemoryStorage(), 1
	must(n.storage.ApplySnapshot(&raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: new(uint64(1)), Term: new(uint64(1)), ConfState: conf}}))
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

func (w *world) start(n *node) {
	var err error
	n.up, n.busy, n.leads, n.wake, n.since = true, false, false, 0, map[*raftpb.Message]holdRecord{}
	n.incarnation++
	n.version = 0
	if w.setup.loseDisk && n.incarnation > 1 {
		n.format(w.conf)
	}
	n.rn, err = raft.NewRawNode(&raft.Config{ID: n.id, ElectionTick: raftElect, HeartbeatTick: 1, Storage: n.storage, Applied: n.applied,
		MaxSizePerMsg: 1 << 20, MaxInflightMsgs: 512, CheckQuorum: w.setup.checkQuorum, PreVote: w.setup.preVote, Logger: quietLogger{}})
	must(err)
	phase := w.between(0, raftTick)
	if w.setup.synchronizedTicks {
		phase = raftTick/2 + w.between(0, time.Millisecond)
	}
	w.after(phase, n, func() { w.tick(n) })
	if w.setup.mode == Off {
		return
	}
	cfg := w.setup.cfg
	cfg.Self, cfg.PreVote, cfg.CheckQuorum = fabric.MemberID(n.id), w.setup.preVote, w.setup.checkQuorum
	if w.setup.timeout != nil {
		cfg.ElectionTimeout = w.setup.timeout(n.id)
	}
	n.arb, err = New(cfg, w.clock(n))
	must(err)
	n.arb.SetMode(w.clock(n), w.setup.mode)
	must(n.arb.SetMembers(w.clock(n), w.members(n)))
	if !w.setup.unknownPositions {
		hs, _, err := n.storage.InitialState()
		must(err)
		last, err := n.storage.LastIndex()
		must(err)
		term, err := n.storage.Term(last)
		must(err)
		n.arb.Position(w.clock(n), hs.GetTerm(), term, last)
	}
	for _, p := range w.nodes {
		if p != n && p.up && p.arb != nil {
			w.after(w.delay(), p, func() { p.arb.Up(w.clock(p), fabric.MemberID(n.id)); w.act(p) })
			w.after(w.delay(), n, func() {
				if p.up {
					n.arb.Up(w.clock(n), fabric.MemberID(p.id))
					w.act(n)
				}
			})
		}
	}
	w.act(n)
}

// clock returns the node's local time. The method when is its inverse.
func (w *world) clock(n *node) time.Duration { return w.now * n.rate / 100 }

func (w *world) when(n *node, t time.Duration) time.Duration { return (t*100 + n.rate - 1) / n.rate }

func (w *world) members(n *node) (m Members) {
	_, conf, err := n.storage.InitialState()
	must(err)
	for _, l := range []struct {
		to  *[]fabric.MemberID
		ids []uint64
	}{{&m.Voters, conf.Voters}, {&m.Outgoing, conf.VotersOutgoing}, {&m.Learners, conf.Learners}} {
		for _, id := range l.ids {
			*l.to = append(*l.to, fabric.MemberID(id))
		}
	}
	return m
}

func (w *world) tick(n *node) {
	n.rn.Tick()
	w.pump(n)
	w.after(raftTick*100/n.rate, n, func() { w.tick(n) })
}

// crash stops a node, which loses its unsynced state. Unless silent is set, its peers are notified
// that it is down.
func (w *world) crash(n *node, silent bool) {
	w.log.add(w.now, n, "crashes")
	n.up = false
	n.incarnation++
	if silent {
		return
	}
	for _, p := range w.nodes {
		if p != n && p.up && p.arb != nil {
			w.after(w.delayBetween(n, p), p, func() {
				if !n.up {
					p.arb.Down(w.clock(p), fabric.MemberID(n.id))
					w.act(p)
				}
			})
		}
	}
}

// crashAsPlanned makes a nominee fail if the plan calls for that in the given phase. It reports
// whether the node has crashed.
func (w *world) crashAsPlanned(n *node, at phase) bool {
	if len(w.plan) == 0 || w.plan[0].at != at || !n.up || !w.counting {
		return false
	}
	c := w.plan[0]
	w.plan = w.plan[1:]
	w.crashed++
	w.phases[at]++
	w.targets = append(w.targets, fabric.MemberID(n.id))
	if c.hang {
		// Shorter stalls count as ordinary delays, which AttemptTimeout covers.
		least := w.between(minHang, w.restartDelay)
		n.pausedUntil = max(n.pausedUntil, w.now+w.between(least, []time.Duration{2, 20}[w.rng.IntN(2)]*w.restartDelay))
		return false
	}
	if c.quickRestart {
		w.restartAtOnce(n)
		return true
	}
	w.crash(n, c.silent)
	if w.upVoters() <= w.voterCount()/2 && w.reviving() < 1+w.voterCount()/2-w.upVoters() {
		w.restartOneMember()
	}
	return true
}

func (w *world) voterCount() int { return len(w.members(w.nodes[0]).Voters) }

func (w *world) reviving() (n int) {
	for _, x := range w.nodes {
		if x.reviving {
			n++
		}
	}
	return n
}

func (w *world) upVoters() (n int) {
	for _, x := range w.nodes {
		if x.up {
			n++
		}
	}
	return n
}

// restartOneMember schedules the restart of a crashed member, so that a majority will be alive.
func (w *world) restartOneMember() {
	var dead []*node
	for _, n := range w.nodes {
		if !n.up && !n.reviving {
			dead = append(dead, n)
		}
	}
	n := dead[w.rng.IntN(len(dead))]
	n.reviving = true
	w.at(w.now+w.between(w.restartDelay, 10*w.restartDelay), func() {
		n.reviving = false
		w.start(n)
	})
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
		w.after(w.syncDelay(), n, func() {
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
	for i, m := range msgs {
		if m.GetType() == raftpb.MsgAppResp && slices.ContainsFunc(msgs[i+1:], func(o *raftpb.Message) bool { return o.GetType() == raftpb.MsgAppResp }) {
			continue
		}
		out = append(out, m)
	}
	return out
}

// send transmits a node's messages. If a crash is planned for this point, it transmits only some of
// them.
func (w *world) send(n *node, msgs []*raftpb.Message) {
	if len(msgs) == 0 {
		return
	}
	partial := -1
	for i, m := range msgs {
		if m.GetType() == raftpb.MsgVote && w.planned(atSomeVotes) || n.leads && m.GetType() == raftpb.MsgApp && w.counting && w.planned(atSomeAppends) {
			partial = i
		}
	}
	if partial >= 0 {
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

func (w *world) planned(at phase) bool { return w.counting && len(w.plan) > 0 && w.plan[0].at == at }

func (w *world) route(n *node, m *raftpb.Message) {
	w.log.sent(w.now, n, m)

	to := w.node(m.GetTo())
	if to == nil || !to.up || w.cut[[2]uint64{n.id, to.id}] || w.severed[[2]uint64{n.id, to.id}] {
		return
	}
	if *verbose && w.counting && isCampaign(m) {
		fmt.Printf("%v %d: > %v\n", w.now, n.id, raft.DescribeMessage(m, nil))
	}
	at := max(max(w.now, n.pausedUntil)+w.delayBetween(n, to), n.arrivals[to.id]+1)
	n.arrivals[to.id] = at
	w.events.push(at, simEvent{n: to, incarnation: to.incarnation, m: m})
}

func (w *world) deliver(n *node, m *raftpb.Message) {
	if n.arb != nil {
		switch v := n.arb.Receive(w.clock(n), m); {
		case v == Hold:
			n.since[m] = holdRecord{w.now, n.arb.cfg.Hold}
			w.act(n)
			if !w.setup.neverHold {
				return
			}
		case v == Discard:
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

// step passes a message to raft and records each distinct campaign as a round of the election.
func (w *world) step(n *node, m *raftpb.Message) {
	if *verbose && w.counting && isCampaign(m) {
		fmt.Printf("%v %d: < %v\n", w.now, n.id, raft.DescribeMessage(m, nil))
	}
	if w.counting && m.GetType() == raftpb.MsgVote {
		w.rounds[claim{m.GetTerm(), fabric.MemberID(m.GetFrom()), claimCampaign}] = true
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
	if at := w.when(n, n.arb.Deadline()); n.wake <= w.now || at < n.wake {
		n.wake = at
		w.events.push(max(w.now, at), simEvent{n: n, incarnation: n.incarnation})
	}
	w.pump(n)
}

func (w *world) injectFaultAt(n *node, e Event) bool {
	switch {
	case e.Kind == EventEndorsed && w.quickRestarts > 0 && w.counting:
		w.quickRestarts--
		w.restartAtOnce(n)
		return true
	case e.Kind == EventStarted:
		return n.id == w.best() && w.crashAsPlanned(n, atFence)
	case e.Kind == EventEndorsed && e.Member == fabric.MemberID(n.id):
		return w.crashAsPlanned(n, atEndorsed)
	case e.Kind == EventNominated:
		return w.crashAsPlanned(n, atNominated)
	}
	return false
}

// restartAtOnce crashes a node and restarts it within 5ms.
func (w *world) restartAtOnce(n *node) {
	w.crash(n, w.rng.IntN(2) == 0)
	w.at(w.now+w.between(minDelay, 5*time.Millisecond), func() { w.start(n) })
}

// best returns the member that will be chosen as the first nominee: the one with the longest log,
// and among those the shortest election timeout and then the lowest ID.
func (w *world) best() uint64 {
	var best *node
	for _, n := range w.nodes {
		switch {
		case !n.up:
		case best == nil || best.last().less(n.last()):
			best = n
		case n.last() == best.last() && n.arb.cfg.ElectionTimeout < best.arb.cfg.ElectionTimeout:
			best = n
		}
	}
	return best.id
}

func (n *node) last() entry {
	i, err := n.storage.LastIndex()
	must(err)
	t, err := n.storage.Term(i)
	must(err)
	return entry{t, i}
}

// checkE4 fails the run if a member endorses a nominee twice in one election attempt, even across a
// restart. An attempt number may be reused only after startTimeouts times AttemptTimeout.
func (w *world) checkE4(n *node, e Event) {
	key := endorsementKey{n.id, e.Term, e.Attempt}
	if was, ok := w.endorsements[key]; ok && w.now < was.at+startTimeouts*n.arb.cfg.AttemptTimeout*100/n.rate {
		w.fail("%w: member %d endorsed %v and %v in attempt %d of term %d, %v apart", errE4, n.id, was.nominee, e.Member, e.Attempt, e.Term, w.now-was.at)
	}
	w.endorsements[key] = endorsementRecord{e.Member, w.now}
	w.attempts = max(w.attempts, e.Attempt)
}

// checkE3 fails the run if m has been held for too long.
func (w *world) checkE3(n *node, m *raftpb.Message) {
	c := n.since[m]
	if kept := (w.now - max(c.at, n.pausedUntil)) * n.rate / 100; kept > c.limit || c.limit > n.arb.base.MaxHold {
		w.fail("%w: member %d held %v for %v", errE3, n.id, m.GetType(), kept)
	}
}

func (w *world) publish(n *node) {
	n.version++
	row := &fabric.Row{Owner: fabric.MemberID(n.id), Incarnation: n.incarnation, Version: n.version, Sections: n.arb.AppendSection(nil)}
	for _, p := range w.nodes {
		if p == n || !p.up || w.severed[[2]uint64{n.id, p.id}] {
			continue
		}
		if n.id == w.setup.liar {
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

// elected checks that the new leader is the only one in its term and has every committed entry. It
// reports whether the leader then crashed as planned.
func (w *world) elected(n *node) (struck bool) {
	st := n.rn.BasicStatus()
	if other, ok := w.leaders[st.GetTerm()]; ok && other != n.id {
		w.fail("%w: members %d and %d both lead term %d", errE2, other, n.id, st.GetTerm())
	}
	w.leaders[st.GetTerm()] = n.id
	last := n.last().index
	for i := 2; i < len(w.committed); i++ {
		if w.committedInTerm[i] >= st.GetTerm() {
			continue // A stalled member that wins an older term may lack later entries.
		}
		if uint64(i) > last {
			w.fail("%w: the log of leader %d of term %d ends at %d, but index %d is committed", errE2, n.id, st.GetTerm(), last, len(w.committed)-1)
			break
		}
		es, err := n.storage.Entries(uint64(i), uint64(i+1), 1<<20)
		if err != nil || len(es) != 1 || text(es[0]) != w.committed[i] {
			w.fail("%w: leader %d of term %d lacks %q, which was committed at index %d", errE2, n.id, st.GetTerm(), w.committed[i], i)
		}
	}
	return w.crashAsPlanned(n, atElected)
}

func text(e *raftpb.Entry) string { return fmt.Sprintf("%d:%s", e.GetTerm(), e.GetData()) }

func (w *world) commit(n *node, e *raftpb.Entry) {
	i := int(e.GetIndex())
	n.applied = e.GetIndex()
	switch {
	case i < len(w.committed) && w.committed[i] != text(e):
		w.fail("%w: member %d committed %q at index %d, but others committed %q", errE2, n.id, text(e), i, w.committed[i])
	case i == len(w.committed):
		w.committed = append(w.committed, text(e))
		w.committedInTerm = append(w.committedInTerm, w.highest())
	case i > len(w.committed):
		w.fail("%w: member %d committed index %d before index %d", errE2, n.id, i, len(w.committed))
	}
	w.reconfigure(n, e)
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

// These errors identify the invariant that a run has violated.
var (
	errE1       = errors.New("too many election rounds (E1)")
	errE2       = errors.New("raft safety violation (E2)")
	errE3       = errors.New("message withheld from raft for too long (E3)")
	errE4       = errors.New("two candidates endorsed in one election attempt (E4)")
	errLive     = errors.New("liveness violation")
	errAttempts = errors.New("election needed too many attempts")
)

// leader returns the leader of the highest term if it has committed an entry in that term, and nil
// otherwise.
func (w *world) leader() *node {
	for _, n := range w.nodes {
		if !n.up || !n.leads {
			continue
		}
		st := n.rn.BasicStatus()
		if term, err := n.storage.Term(st.GetCommit()); err == nil && term == st.GetTerm() && w.leaders[term] == n.id && w.highest() == term {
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
