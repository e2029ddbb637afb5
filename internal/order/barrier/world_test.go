package barrier

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

// The invariant violations that the checker reports.
var (
	errV1 = errors.New("V1: two different membership views have the same number")
	errV2 = errors.New("V2: view changes did not stop")
	errO1 = errors.New("O1: two surviving members delivered different frames in a view")
	errO2 = errors.New("O2: a frame was delivered twice or was never sent")
	errO3 = errors.New("O3: a safe frame is missing at a member of the view")
	errO4 = errors.New("O4: a frame delivered by its sender was not delivered by the surviving majority")
	errB1 = errors.New("B1: the barrier decreased")
	errB2 = errors.New("B2: a frame was delivered with a timestamp up to which the order was already final")
)

// testFrame is a totally ordered frame without a payload.
type testFrame struct {
	from  Instance
	view  ViewID
	seq   uint64
	stamp fabric.Timestamp
}

// less reports whether l is delivered before o within a view.
func (l testFrame) less(o testFrame) bool {
	if l.stamp != o.stamp {
		return l.stamp.Before(o.stamp)
	}
	return l.from.Member < o.from.Member
}

// wireRow is an encoded row that is in flight on a simulated link.
type wireRow struct {
	incarnation uint64
	section     []byte
}

// node is a Core together with the state that its caller keeps, such as frames and stable storage.
type node struct {
	core      *Core
	disk      []byte
	applied   int    // index in world.configs of the applied configuration
	view      *View  // last installed view
	pending   []byte // state that is being written to disk
	held      []testFrame
	parked    []testFrame // frames that the Core cannot admit yet
	since     fabric.Timestamp
	time      int64       // this member's reading of the fabric's clock
	delivered []testFrame // frames delivered in the current view
	kept      []testFrame // frames admitted or sent in the current view
	row       string      // current encoding of the node's row
	key       key         // cached hash of the node, or zero if not computed
}

// world simulates a group and its network. Each directed link carries only the newest row that
// the sender has published, and carries frames in order. The world changes only through explicit
// actions.
type world struct {
	nodes        []*node
	rows         []*wireRow // row in flight on each link, or nil; indexed by pair
	seen         []string   // last row sent on each link
	frames       [][]testFrame
	shared       bool // whether nodes are shared with another world
	incarnations uint64
	// configs is the sequence of the group's configurations. Each member applies them at its own
	// pace.
	configs []Config
	// budget is the remaining number of each kind of action.
	budget            budget
	check             checker
	tamper            func(*world, *node)
	beforeSend        func(*Core) // plants a bug that no row shows until the frame is sent
	losesDisks        bool
	deliversBeyondCut bool      // planted bug: deliver frames beyond the cut
	externalConfig    bool      // Settings.ExternalConfig
	turns             bool      // Settings.Turns
	gone              set       // nodes that were removed and have stopped
	log               *eventLog // records what the members do, if set
	err               error
}

type budget struct{ frames, ballots, crashes, configs int }

// checker records the global history against which invariants are checked. Its slices are copied on
// write, because cloned worlds share them.
type checker struct {
	views []ViewID // views installed by any member
	ends  []viewEnd
	sent  []testFrame
	taken []holding
	own   []testFrame // frames delivered by their own sender
	// floors has the starting timestamp of every installed view, oldest first.
	floors []viewFloor
}

// viewFloor holds a view's starting timestamp, and the highest timestamp up to which any member has
// delivered in the view.
type viewFloor struct {
	view          ViewID
	floor, passed fabric.Timestamp
}

// viewEnd records the frames that the surviving members delivered in a completed view.
type viewEnd struct {
	view, next ViewID
	delivered  []testFrame
	majority   bool // whether a majority of the voters survived
}

// holding records which frames a member has accepted. Bit i of the field has represents
// checker.sent[i].
type holding struct {
	instance Instance
	has      uint64
}

// without returns a copy of s without its k-th element.
func without[T any](s []T, k int) []T { return slices.Concat(s[:k], s[k+1:]) }

func grow[T any](s []T, v T) []T { return append(slices.Clip(s), v) }

func (c *checker) holds(l Instance, i int) bool {
	for _, h := range c.taken {
		if h.instance == l {
			return h.has>>i&1 != 0
		}
	}
	return false
}

func (c *checker) take(l Instance, what testFrame) {
	bit := uint64(1) << slices.Index(c.sent, what)
	for k, h := range c.taken {
		if h.instance == l {
			c.taken = slices.Clone(c.taken)
			c.taken[k].has |= bit
			return
		}
	}
	c.taken = grow(c.taken, holding{l, bit})
}

func newWorld(n int, b budget) *world {
	w := &world{budget: b}
	w.startAll(n)
	return w
}

// newSettledWorld returns a world whose n members have installed their first view. Its budget is b.
func newSettledWorld(n int, b budget, turns bool) *world {
	w := &world{turns: turns}
	w.startAll(n)
	w.settle()
	w.budget = b
	return w
}

// startAll gives an empty world n voters.
func (w *world) startAll(n int) {
	c := Config{Epoch: 1}
	for i := range n {
		c.Voters = append(c.Voters, fabric.MemberID(i+1))
	}
	w.configs = []Config{c}
	w.rows, w.seen, w.frames = make([]*wireRow, n*n), make([]string, n*n), make([][]testFrame, n*n)
	for i := range n {
		w.nodes = append(w.nodes, &node{})
		w.start(i)
	}
}

func (w *world) pair(from, to int) int { return from*len(w.nodes) + to }

func (w *world) start(i int) {
	w.incarnations++
	n := w.nodes[i] // The old node may be shared with another world, so it is not modified.
	settings := Settings{
		Self:           fabric.MemberID(i + 1),
		Incarnation:    w.incarnations,
		Config:         w.configs[n.applied],
		ExternalConfig: w.externalConfig,
		NewMember:      n.disk == nil && (w.losesDisks || w.incarnations <= uint64(len(w.nodes))),
		Turns:          w.turns,
	}
	core, err := New(settings, n.disk)
	if err != nil {
		panic(err)
	}
	w.nodes[i] = &node{core: core, disk: n.disk, applied: n.applied, time: n.time}
	w.drive(i)
}

// drive processes the output of member i's Core after an input, as a real caller would, and checks
// the invariants.
func (w *world) drive(i int) {
	n := w.nodes[i]
	if w.tamper != nil {
		w.tamper(w, n)
	}
	w.log.votes(n)
	o := n.core.Take()
	if o.Save != nil {
		n.pending = o.Save
	}
	for _, in := range o.Installed {
		w.installed(n, in)
	}
	w.offer(n)
	w.log.votes(n)
	if w.tamper != nil {
		w.tamper(w, n)
	}
	w.deliver(n, n.core.Barrier())
	w.checkSafe(n)
	n.row, n.key = string(n.core.AppendSection(nil)), key{}
}

// mutable returns node i, copying it first if it is shared with another world.
func (w *world) mutable(i int) *node {
	if w.shared {
		n := *w.nodes[i]
		n.core = n.core.clone()
		w.nodes[i] = &n
	}
	return w.nodes[i]
}

func (w *world) fail(kind error, format string, args ...any) {
	if w.err == nil {
		w.err = fmt.Errorf("%w: %s", kind, fmt.Sprintf(format, args...))
	}
}

func (w *world) installed(n *node, in Installed) {
	id := in.View.ID()
	if k := slices.IndexFunc(w.check.views, func(v ViewID) bool { return v.Origin == id.Origin && v.Number == id.Number }); k < 0 {
		w.check.views = grow(w.check.views, id)
	} else if was := w.check.views[k]; was != id {
		w.fail(errV1, "%v and %v", was, id)
	}
	if in.Stayed {
		n.held = slices.Clone(n.held)
		slices.SortFunc(n.held, func(a, b testFrame) int {
			if a.less(b) {
				return -1
			}
			return 1
		})
		for _, l := range n.held {
			if k, _ := n.view.rankOf(l.from.Member); w.deliversBeyondCut || l.seq <= in.View.Cuts[k] {
				w.recordDelivery(n, l)
			}
		}
		previous := ViewID{id.Origin, id.Number - 1, in.View.PreviousHash}
		k := slices.IndexFunc(w.check.ends, func(e viewEnd) bool { return e.view == previous && e.next == id })
		if k < 0 {
			w.check.ends = grow(w.check.ends, viewEnd{previous, id, n.delivered, n.view.Config.Majority(func(m fabric.MemberID) bool {
				k, ok := in.View.rankOf(m)
				return ok && in.View.Since[k] < id.Number
			})})
			w.checkOwn()
		} else if was := w.check.ends[k].delivered; !slices.Equal(was, n.delivered) {
			w.fail(errO1, "in %v: %v\nand %v", previous, was, n.delivered)
		}
	}
	if in.Member && in.View.Floor.Before(n.since) {
		w.fail(errB1, "%v: floor %v of %v is below %v", n.core.Self(), in.View.Floor, id, n.since)
	}
	w.checkFloors(id, in.View.Floor, in.View.Floor)
	n.since, n.view = maxTimestamp(n.since, in.View.Floor), in.View
	n.held, n.delivered, n.kept = nil, nil, nil
	w.log.installed(n, in)
}

// checkFloors checks that barriers never decrease across views and members (invariant B1). No
// member's barrier may exceed the starting timestamp (floor) of a later view in the same sequence.
// floor is ignored if the view is already recorded.
func (w *world) checkFloors(id ViewID, floor, barrier fabric.Timestamp) {
	k := slices.IndexFunc(w.check.floors, func(f viewFloor) bool { return !id.Replaces(f.view) })
	if k < 0 {
		k = len(w.check.floors)
	}
	if k == len(w.check.floors) || w.check.floors[k].view != id {
		w.check.floors = slices.Concat(w.check.floors[:k], []viewFloor{{id, floor, barrier}}, w.check.floors[k:])
	} else if w.check.floors[k].passed.Before(barrier) {
		w.check.floors = slices.Clone(w.check.floors)
		w.check.floors[k].passed = barrier
	}
	for i, f := range w.check.floors {
		for _, next := range w.check.floors[i+1:] {
			if next.view.Origin == f.view.Origin && next.floor.Before(f.passed) {
				w.fail(errB1, "view %v has floor %v, but in view %v a member passed barrier %v", next.view, next.floor, f.view, f.passed)
			}
		}
	}
}

// offer passes the frames that the node's Core could not admit earlier to the Core again.
func (w *world) offer(n *node) {
	for again := true; again; {
		again = false
		for k, l := range n.parked {
			v, err := n.core.Frame(l.from, l.view, l.seq, l.stamp)
			if err != nil {
				w.fail(errB2, "%v: %v", n.core.Self(), err)
			}
			if v == Parked {
				continue
			}
			n.parked = without(n.parked, k)
			if again = true; v == Admitted {
				w.take(n, l)
			}
			break
		}
	}
	if o := n.core.Take(); o.Save != nil || len(o.Installed) > 0 {
		if o.Save != nil {
			n.pending = o.Save
		}
		for _, in := range o.Installed {
			w.installed(n, in)
		}
	}
}

func (w *world) take(n *node, l testFrame) {
	n.held, n.kept = grow(n.held, l), grow(n.kept, l)
	w.check.take(n.core.Self(), l)
	w.log.taken(n, l)
}

func (w *world) deliver(n *node, upTo fabric.Timestamp) {
	if upTo.Before(n.since) {
		w.fail(errB1, "%v: from %v to %v", n.core.Self(), n.since, upTo)
	}
	n.since = maxTimestamp(n.since, upTo)
	if v, member := n.core.View(); member {
		w.checkFloors(n.core.ViewID(), v.Floor, upTo)
	}
	for {
		best := -1
		for k, l := range n.held {
			if !upTo.Before(l.stamp) && (best < 0 || l.less(n.held[best])) {
				best = k
			}
		}
		if best < 0 {
			return
		}
		l := n.held[best]
		own := l.from == n.core.Self()
		if own && !n.core.AtMajority(l.seq) {
			return
		}
		n.held = without(n.held, best)
		if w.recordDelivery(n, l); own {
			w.check.own = grow(w.check.own, l)
			w.checkOwn()
		}
	}
}

// checkOwn checks that a frame that its own sender delivered was also delivered by the members that
// continued into the next view, if they are a majority (invariant O4).
func (w *world) checkOwn() {
	for _, e := range w.check.ends {
		for _, l := range w.check.own {
			if e.majority && l.view == e.view && !slices.Contains(e.delivered, l) {
				w.fail(errO4, "frame %v, next view %v", l, e.next)
			}
		}
	}
}

func (w *world) recordDelivery(n *node, l testFrame) {
	if !slices.Contains(w.check.sent, l) || slices.Contains(n.delivered, l) {
		w.fail(errO2, "%v: %v", n.core.Self(), l)
	}
	if len(n.delivered) > 0 && l.less(n.delivered[len(n.delivered)-1]) {
		w.fail(errB2, "%v: %v after %v", n.core.Self(), l, n.delivered[len(n.delivered)-1])
	}
	n.delivered = grow(n.delivered, l)
	w.log.delivered(n, l)
}

func (w *world) checkSafe(n *node) {
	v, member := n.core.View()
	if !member {
		return
	}
	safe, id := n.core.Safe(), v.ID()
	for k, l := range w.check.sent {
		if l.view != id || safe.Before(l.stamp) {
			continue
		}
		for _, m := range v.Members {
			if !w.check.holds(m, k) {
				w.fail(errO3, "%v: frame %v is at or before the safe barrier %v, but is missing at %v", n.core.Self(), l, safe, m)
			}
		}
	}
}

// The following methods are the world's actions. Each reports whether it was possible.

func (w *world) publish(from, to int) bool {
	s := w.nodes[from].row
	inc := w.nodes[from].core.Self().Incarnation
	if from == to || w.seen[w.pair(from, to)] == s {
		return false
	}
	w.seen[w.pair(from, to)] = s
	w.rows[w.pair(from, to)] = &wireRow{inc, []byte(s)}
	return true
}

func (w *world) read(from, to int) bool {
	r := w.rows[w.pair(from, to)]
	if r == nil {
		return false
	}
	w.rows[w.pair(from, to)] = nil
	s, _ := fabric.FindSection(r.section, sectionid.Barrier)
	if err := w.mutable(to).core.Row(fabric.MemberID(from+1), r.incarnation, &s); err != nil && !errors.Is(err, ErrUnknownMember) && w.tamper == nil {
		panic(err)
	}
	w.drive(to)
	return true
}

// showRow passes the newest row of the member from to the member to without delay.
func (w *world) showRow(from, to int) bool {
	return w.publish(from, to) && w.read(from, to)
}

func (w *world) send(i int) bool {
	if w.budget.frames == 0 {
		return false
	}
	n := w.mutable(i)
	if w.beforeSend != nil {
		w.beforeSend(n.core)
	}
	v, _ := n.core.View()
	seq, s, err := n.core.AssignTimestamp(n.time)
	if err != nil {
		return false
	}
	w.budget.frames--
	l := testFrame{n.core.Self(), v.ID(), seq, s}
	w.check.sent = grow(w.check.sent, l)
	w.take(n, l)
	for to := range w.nodes {
		if to != i {
			w.frames[w.pair(i, to)] = grow(w.frames[w.pair(i, to)], l)
		}
	}
	w.drive(i)
	return true
}

// sendLater is like send, but first advances member i's clock by d.
func (w *world) sendLater(i int, d time.Duration) bool {
	w.mutable(i).time += int64(d)
	return w.send(i)
}

// wait advances member i's clock by d, which may be negative.
func (w *world) wait(i int, d time.Duration) bool { return w.promise(i, d, 0) }

// promise is like wait, but member i also promises not to use timestamps up to its clock plus
// ahead.
func (w *world) promise(i int, d, ahead time.Duration) bool {
	n := w.mutable(i)
	n.time = max(0, n.time+int64(d))
	n.core.Promise(n.time, ahead)
	w.drive(i)
	return true
}

func (w *world) arrive(from, to int) bool {
	q := w.frames[w.pair(from, to)]
	if len(q) == 0 {
		return false
	}
	w.frames[w.pair(from, to)] = q[1:]
	n := w.mutable(to)
	n.parked = grow(n.parked, q[0])
	w.drive(to)
	return true
}

// forward copies one missing frame from the member from to the member to.
func (w *world) forward(from, to int) bool {
	l, ok := w.lacks(from, to)
	if !ok {
		return false
	}
	b := w.mutable(to)
	b.parked = grow(b.parked, l)
	w.drive(to)
	return true
}

// lacks returns a frame that the member from has and the member to could admit next.
func (w *world) lacks(from, to int) (l testFrame, ok bool) {
	a, b := w.nodes[from], w.nodes[to]
	if from == to || a.core.viewID != b.core.viewID || b.core.rank < 0 {
		return l, false
	}
	for _, l := range a.kept {
		forwarded := l.from != a.core.self
		if forwarded && !b.core.AcceptsForwarded(l.from.Member) {
			continue
		}
		k, _ := b.core.view.rankOf(l.from.Member)
		if !slices.Contains(b.parked, l) && l.seq == b.core.streams[k].received+1 && b.core.mayAdmit(k, l.seq) {
			return l, true
		}
	}
	return l, false
}

func (w *world) saved(i int) bool {
	if w.nodes[i].pending == nil {
		return false
	}
	n := w.mutable(i)
	n.disk, n.pending = n.pending, nil
	n.core.Saved()
	w.drive(i)
	return true
}

func (w *world) propose(i int, out set) bool {
	if w.budget.ballots == 0 || !w.mutable(i).core.propose(out) {
		return false
	}
	w.budget.ballots--
	w.drive(i)
	return true
}

// proposeIfWanted calls Core.Propose, as a real caller would.
func (w *world) proposeIfWanted(i int) bool {
	if w.budget.ballots == 0 || !w.mutable(i).core.Propose() {
		return false
	}
	w.budget.ballots--
	w.drive(i)
	return true
}

func (w *world) learn(from, to int) bool {
	v, _ := w.nodes[from].core.View()
	if !w.nodes[from].core.viewID.Replaces(w.nodes[to].core.viewID) {
		return false
	}
	if err := w.mutable(to).core.Learn(v); err != nil {
		w.fail(errV1, "%v", err)
	}
	w.drive(to)
	return true
}

// configure appends a configuration that adds or removes the voter id. Depending on kind, a removed
// voter becomes a learner or leaves through a joint configuration.
func (w *world) configure(kind int, id fabric.MemberID) bool {
	if w.budget.configs == 0 {
		return false
	}
	c := w.configs[len(w.configs)-1]
	next := Config{Epoch: c.Epoch + 1, Voters: slices.Clone(c.Voters)}
	switch k := slices.Index(c.Voters, id); {
	case len(c.Outgoing) > 0: // Leave the joint configuration.
	case k >= 0 && len(c.Voters) > 1:
		next.Voters = without(c.Voters, k)
		if kind == 0 {
			next.Learners = []fabric.MemberID{id}
		} else if kind == 1 {
			next.Outgoing = slices.Clone(c.Voters)
		}
	case k < 0:
		next.Voters = append(next.Voters, id)
	}
	w.budget.configs--
	w.configs = grow(w.configs, next.sorted())
	return true
}

func (w *world) apply(i int) bool {
	if w.nodes[i].applied == len(w.configs)-1 {
		return false
	}
	n := w.mutable(i)
	n.applied++
	if err := n.core.SetConfig(w.configs[n.applied]); err != nil {
		panic(err)
	}
	// Resend every member's state, as heartbeats would, because updates from unknown members were
	// dropped.
	for j := range w.nodes {
		w.seen[w.pair(j, i)] = ""
	}
	w.drive(i)
	return true
}

// suspect makes member i suspect exactly the given members.
func (w *world) suspect(i int, ids ...fabric.MemberID) {
	w.mutable(i).core.SetSuspects(ids)
	w.drive(i)
}

// expel makes member i expel and suspect the member id, and no other.
func (w *world) expel(i int, id fabric.MemberID) {
	w.mutable(i).core.SetExpelled([]fabric.MemberID{id})
	w.suspect(i, id)
}

// suspectGone makes member i suspect the members that have stopped or that do not run the view
// protocol. It ends all other suspicions and expulsions.
func (w *world) suspectGone(i int) bool {
	var ids []fabric.MemberID
	for j := range w.nodes {
		if w.gone.has(j) {
			ids = append(ids, fabric.MemberID(j+1))
		}
	}
	for _, id := range w.configs[0].Voters {
		if int(id) > len(w.nodes) {
			ids = append(ids, id)
		}
	}
	if c := w.nodes[i].core; slices.Equal(c.suspects, ids) && len(c.expelled) == 0 {
		return false
	}
	w.mutable(i).core.SetExpelled(nil)
	w.suspect(i, ids...)
	return true
}

// crash restarts member i, which loses its unsaved state and the traffic in flight to it. Traffic
// in flight from it may still arrive, unless lose is set.
func (w *world) crash(i int, lose bool) bool {
	if w.budget.crashes == 0 {
		return false
	}
	w.budget.crashes--
	for j := range w.nodes {
		w.rows[w.pair(j, i)], w.seen[w.pair(j, i)] = nil, ""
		w.frames[w.pair(j, i)] = nil
		w.seen[w.pair(i, j)] = ""
		if lose {
			w.frames[w.pair(i, j)], w.rows[w.pair(i, j)] = nil, nil
		}
	}
	if w.losesDisks {
		w.mutable(i).disk = nil
	}
	w.start(i)
	return true
}
