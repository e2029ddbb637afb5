package endpoint

import (
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// Invariant violations that the checkers report.
var (
	errO1   = errors.New("O1: two members that continued into the next view delivered different frames")
	errO2   = errors.New("O2: a frame was delivered twice or was never sent")
	errO3   = errors.New("O3: a safe frame was delivered before all members had it")
	errO4   = errors.New("O4: a frame was delivered by its sender but not by the surviving majority")
	errB2   = errors.New("B2: delivered out of order")
	errO5   = errors.New("O5: retained frames exceed the window")
	errLoss = errors.New("a frame of a surviving member was not delivered everywhere")
)

const window = 4

var worlds = flag.Int("worlds", 40, "number of seeds per group size in TestRandomSchedulesPreserveInvariants")

// node is a simulated process with its core, its disk and its delivery history.
type node struct {
	core    *core
	disk    []byte
	pending []byte           // the state that is being written to disk
	log     []Event          // events since the view in which the current instance joined
	inView  []Event          // messages delivered in the current view
	bodies  map[string]bool  // the bodies of inView
	view    *viewchange.View // the view in which inView was delivered
	passed  fabric.Timestamp // highest value that deliveredUpTo has returned
}

// world simulates a group of cores on a network that is FIFO for each pair of members. The network
// may lose frames, and then notifies the sender.
type world struct {
	nodes        []*node
	links        [][]Send // indexed by from*n + to
	rows         []string // last row read over each link, indexed like links
	incarnations uint64
	sent         map[string]viewchange.Instance          // sender of each message body
	ends         map[[2]viewchange.ViewID][]string       // messages delivered in a view, by that view and its successor
	own          map[viewchange.ViewID][]string          // messages that their own senders have delivered
	kept         map[viewchange.ViewID][]string          // messages of each view that a majority of its voters survived
	has          map[viewchange.Instance]map[string]bool // messages that each instance has received
	tamper       func(*node, *Actions)                   // if not nil, plants a bug in a core's output
	window       int
	err          error
	unchecked    bool // disables the checkers, so that bodies are not retained
}

// fail records a violation, unless one is already recorded.
func (w *world) fail(kind error, format string, args ...any) {
	if w.err == nil {
		w.err = fmt.Errorf("%w: %s", kind, fmt.Sprintf(format, args...))
	}
}

func newWorld(n int) *world {
	w := newWorldOf(n)
	for i := range n {
		w.start(i, true)
	}
	return w
}

// newWorldOf returns a world in which no member has started yet.
func newWorldOf(n int) *world {
	w := &world{
		window: window,
		links:  make([][]Send, n*n),
		rows:   make([]string, n*n),
		sent:   map[string]viewchange.Instance{},
		own:    map[viewchange.ViewID][]string{},
		kept:   map[viewchange.ViewID][]string{},
		ends:   map[[2]viewchange.ViewID][]string{},
		has:    map[viewchange.Instance]map[string]bool{},
	}
	for range n {
		w.nodes = append(w.nodes, &node{})
	}
	return w
}

// start starts a new incarnation of node i from its disk. fresh marks it as a new member.
func (w *world) start(i int, fresh bool) {
	w.incarnations++
	cfg := viewchange.Config{Epoch: 1}
	for k := range w.nodes {
		cfg.Voters = append(cfg.Voters, fabric.MemberID(k+1))
	}
	s := Settings{
		Settings: viewchange.Settings{
			Self:        fabric.MemberID(i + 1),
			Incarnation: w.incarnations,
			Config:      cfg,
			NewMember:   fresh,
		},
		Window: window,
	}

	c, err := newCore(s, w.nodes[i].disk)
	if err != nil {
		panic(err)
	}
	w.nodes[i] = &node{core: c, disk: w.nodes[i].disk}
	w.act(i)
}

// name returns the body of the message with the given sender and number.
func name(l viewchange.Instance, number uint64) string { return fmt.Sprintf("%v:%d", l, number) }

// act takes the output of node i, checks its events, and queues its disk write and its frames.
func (w *world) act(i int) {
	n := w.nodes[i]
	o := n.core.take()
	if w.tamper != nil {
		w.tamper(n, &o)
	}

	if o.Save != nil {
		n.pending = o.Save
	}
	for _, f := range o.Faults {
		w.fail(errB2, "%v: %v", f.Member, f.Err)
	}

	isView := func(e Event) bool { return e.View != nil }
	for k, e := range o.Events {
		w.event(n, e)
		early := e.Class == fabric.ClassSafe && !e.Safe
		if early && !slices.ContainsFunc(o.Events[k:], isView) {
			w.fail(errO3, "%q was delivered at %v before it was safe", e.Body, n.core.viewChange.Self())
		}
	}

	for _, s := range o.Sends {
		for _, to := range s.To {
			link := i*len(w.nodes) + int(to-1)
			w.links[link] = append(w.links[link], s)
		}
	}
	w.watch(n)
}

// watch checks that a member has no more frames in flight than its window allows, and records the
// frames that it has received.
func (w *world) watch(n *node) {
	if w.unchecked {
		return
	}

	if passed := n.core.deliveredUpTo(); n.passed.Before(passed) {
		n.passed = passed
	}
	if k := n.core.rank; k >= 0 && len(n.core.streams[k].messages) > w.window {
		w.fail(errO5, "%v retains %d frames", n.core.viewChange.Self(), len(n.core.streams[k].messages))
	}

	for k := range n.core.streams {
		for _, l := range slices.Backward(n.core.streams[k].messages) {
			if w.has[n.core.viewChange.Self()][string(l.body)] { // all earlier frames are already recorded too
				break
			}
			w.mark(n.core.viewChange.Self(), string(l.body))
		}
	}
}

// mark records that l has received a message.
func (w *world) mark(l viewchange.Instance, body string) {
	if w.has[l] == nil {
		w.has[l] = map[string]bool{}
	}
	w.has[l][body] = true
}

// event records a view or message that n has delivered, and checks the invariants of delivery.
func (w *world) event(n *node, e Event) {
	if w.unchecked {
		n.log = append(n.log, Event{View: e.View})
		return
	}

	n.log = append(n.log, e)
	if e.View != nil {
		if e.View.Stayed {
			former := viewchange.ViewID{
				Origin: e.View.View.Origin,
				Number: e.View.View.Number - 1,
				Hash:   e.View.View.PreviousHash,
			}
			change := [2]viewchange.ViewID{former, e.View.View.ID()}
			w.end(change, n)
			if majorityStays(n.view, e.View.View) && w.kept[former] == nil {
				w.kept[former] = append([]string{}, w.ends[change]...)
				w.checkOwn(former, w.own[former]...)
			}
		} else {
			n.log = []Event{e}
		}

		n.inView = nil
		n.bodies = map[string]bool{}
		n.view = e.View.View
		return
	}

	body := string(e.Body)
	if w.sent[body] != e.From || n.bodies[body] {
		w.fail(errO2, "message %q from %v at %v", body, e.From, n.core.viewChange.Self())
	}

	if !n.passed.Before(e.Timestamp) {
		w.fail(errB2, "%q has timestamp %v, but %v had reported delivery up to %v",
			body, e.Timestamp, n.core.viewChange.Self(), n.passed)
	}
	if k := len(n.inView); k > 0 {
		a := message{timestamp: n.inView[k-1].Timestamp, from: n.inView[k-1].From}
		b := message{timestamp: e.Timestamp, from: e.From}
		if !less(&a, &b) {
			w.fail(errB2, "%q was delivered after %q at %v", body, n.inView[k-1].Body, n.core.viewChange.Self())
		}
	}

	for _, m := range n.view.Members { // look up the instance in the view, because it may have ended by now
		if m.Member == n.core.viewChange.Self().Member {
			w.mark(m, body)
		}
	}
	if e.Safe {
		for _, m := range n.view.Members {
			if !w.has[m][body] {
				w.fail(errO3, "%q is marked safe at %v, but %v has not received it", body, n.core.viewChange.Self(), m)
			}
		}
	}

	if e.From.Member == n.core.viewChange.Self().Member {
		id := n.view.ID()
		w.own[id] = append(w.own[id], body)
		w.checkOwn(id, body)
	}
	n.inView = append(n.inView, e)
	n.bodies[body] = true
}

// majorityStays reports whether a majority of v's voters also belong to the next view.
func majorityStays(v, next *viewchange.View) bool {
	stay := 0
	for _, m := range v.Members {
		if slices.Contains(next.Members, m) {
			stay++
		}
	}
	return 2*stay > len(v.Config.Voters) && len(v.Config.Outgoing) == 0
}

// checkOwn checks that messages that their own senders delivered in the given view were also
// delivered by the majority that continued into the next view (invariant O4).
func (w *world) checkOwn(id viewchange.ViewID, bodies ...string) {
	for _, body := range bodies {
		if kept := w.kept[id]; kept != nil && !slices.Contains(kept, body) {
			w.fail(errO4, "%q in %v", body, id)
		}
	}
}

// end checks that n delivered the same messages in the view key[0] as the other members that continued
// into key[1] (invariant O1).
func (w *world) end(key [2]viewchange.ViewID, n *node) {
	var told []string
	for _, e := range n.inView {
		told = append(told, string(e.Body))
	}

	if was, ok := w.ends[key]; ok && !slices.Equal(was, told) {
		w.fail(errO1, "in %v: %q\nand %q", key[0], was, told)
	}
	w.ends[key] = told
}

// The following methods are the steps of a schedule. Each reports whether the step was possible.

func (w *world) send(i int, class fabric.Class, number uint64) error {
	body := name(w.nodes[i].core.viewChange.Self(), number)
	w.sent[body] = w.nodes[i].core.viewChange.Self()
	_, err := w.nodes[i].core.send(0, class, []byte(body))
	if err != nil {
		delete(w.sent, body)
	}
	w.act(i)
	return err
}

// pass delivers or loses the oldest frame on a link.
func (w *world) pass(from, to int, lose bool) bool {
	q := &w.links[from*len(w.nodes)+to]
	if len(*q) == 0 {
		return false
	}

	s := (*q)[0]
	*q = slices.Delete(*q, 0, 1)
	if lose {
		w.nodes[from].core.lost(fabric.MemberID(to+1), &s)
		w.act(from)
		return true
	}

	f := fabric.Frame{
		Header: fabric.Header{Class: s.Class, Stream: s.Stream, Timestamp: s.Timestamp, Has: fabric.HasTimestamp},
		Body:   s.Body,
	}
	if err := w.nodes[to].core.frame(fabric.MemberID(from+1), &f); err != nil {
		panic(err)
	}
	w.act(to)
	return true
}

// row delivers a node's row to another node, if the row has changed.
func (w *world) row(from, to int) bool {
	a := w.nodes[from].core.viewChange
	b := w.nodes[to].core
	raw := string(a.AppendSection(nil))
	seen := &w.rows[from*len(w.nodes)+to]
	if from == to || *seen == raw {
		return false
	}
	*seen = raw

	s, _ := fabric.FindSection([]byte(raw), sectionid.Barrier)
	if err := b.row(a.Self().Member, a.Self().Incarnation, &s); err != nil {
		panic(err)
	}
	w.act(to)
	return true
}

// saved completes the pending disk write of node i.
func (w *world) saved(i int) bool {
	n := w.nodes[i]
	if n.pending == nil {
		return false
	}
	n.disk = n.pending
	n.pending = nil
	n.core.saved()
	w.act(i)
	return true
}

// learn passes a node's view to another node, if it replaces that node's view.
func (w *world) learn(from, to int) bool {
	v, _ := w.nodes[from].core.viewChange.View()
	if !v.ID().Replaces(w.nodes[to].core.viewChange.ViewID()) {
		return false
	}

	if err := w.nodes[to].core.learn(v); err != nil {
		w.fail(errO1, "%v", err)
	}
	w.act(to)
	return true
}

// crash restarts node i, which loses its pending disk write and the frames on their way to it.
func (w *world) crash(i int) {
	for j := range w.nodes {
		w.links[j*len(w.nodes)+i] = nil
		w.rows[i*len(w.nodes)+j] = ""
		w.rows[j*len(w.nodes)+i] = ""
	}
	w.start(i, false)
}

// stepAll completes each pending disk write, and takes at most one step on each link.
func (w *world) stepAll() (any bool) {
	for i := range w.nodes {
		any = w.saved(i) || any
		for j := range w.nodes {
			any = w.row(i, j) || w.pass(i, j, false) || w.learn(i, j) || any
		}
	}
	return any
}

// settle delivers all traffic and proposes views until all members belong to the same view.
func (w *world) settle() {
	for turn := range 30 * len(w.nodes) {
		for range 500 {
			if w.err != nil || !w.stepAll() {
				break
			}
		}

		same := true
		for _, n := range w.nodes {
			active := !n.core.viewChange.Wedged() && n.core.rank >= 0
			inFullView := active && len(n.core.view.Members) == len(w.nodes)
			same = same && inFullView && n.core.viewID == w.nodes[0].core.viewID
		}
		if same || w.err != nil {
			return
		}

		w.nodes[turn%len(w.nodes)].core.propose()
		w.act(turn % len(w.nodes))
	}
	w.fail(errLoss, "views did not converge")
}

// walk takes random steps, and returns the number of messages that were refused with ErrBusy.
func (w *world) walk(r *rand.Rand, steps int) (refused int) {
	n := len(w.nodes)
	loss := r.IntN(30)       // percentage of frames
	rare := 20 + r.IntN(400) // mean number of steps between disruptions
	number := uint64(0)

	for s := 0; s < steps && w.err == nil; s++ {
		i := r.IntN(n)
		j := r.IntN(n)
		if r.IntN(rare) == 0 {
			switch x := r.IntN(8); {
			case x == 0:
				w.crash(i)
			case x < 4:
				w.nodes[i].core.setSuspects([]fabric.MemberID{fabric.MemberID(j + 1)})
			case x < 5:
				w.nodes[i].core.setSuspects(nil)
			default:
				w.nodes[i].core.propose()
			}
			w.act(i)
		}

		switch x := r.IntN(100); {
		case x < 40:
			w.row(i, j)
		case x < 75:
			w.pass(i, j, r.IntN(100) < loss)
		case x < 90:
			w.saved(i)
		case x < 98:
			number++
			if errors.Is(w.send(i, fabric.ClassAgreed+fabric.Class(r.IntN(2)), number), ErrBusy) {
				refused++
			}
		default:
			w.learn(i, j)
		}
	}
	return refused
}

// checkDelivery sends new messages from all members and checks that every member delivers them in
// the same order.
func (w *world) checkDelivery(t *testing.T) {
	for _, n := range w.nodes {
		n.core.setSuspects(nil)
	}
	w.settle()

	marks := make([]int, len(w.nodes))
	for i, n := range w.nodes {
		marks[i] = len(n.inView)
	}

	for k := range uint64(3 * window) {
		for i := range w.nodes {
			class := fabric.ClassAgreed + fabric.Class(k%2)
			for turn := 0; turn < 100 && w.err == nil; turn++ {
				err := w.send(i, class, 1<<40+k)
				if err == nil {
					break
				}
				if !errors.Is(err, ErrBusy) || turn == 99 {
					w.fail(errLoss, "%v", err)
				}
				w.stepAll()
			}
		}
	}
	w.settle()

	var all []string
	for i, n := range w.nodes {
		var told []string
		for _, e := range n.inView[min(marks[i], len(n.inView)):] {
			told = append(told, string(e.Body))
		}
		if all == nil {
			all = told
		}
		if len(told) != 3*window*len(w.nodes) || !slices.Equal(told, all) {
			w.fail(errLoss, "%v delivered %d of %d frames: %q\nmember 1 delivered %q",
				n.core.viewChange.Self(), len(told), 3*window*len(w.nodes), told, all)
		}
	}

	if w.err != nil {
		t.Fatal(w.err)
	}
}

// The invariants must hold under random schedules, and the group must recover afterwards.
func TestRandomSchedulesPreserveInvariants(t *testing.T) {
	for _, n := range []int{1, 2, 3, 5} {
		delivered, views, refused := 0, 0, 0
		for seed := range uint64(*worlds) {
			r := rand.New(rand.NewPCG(seed, uint64(n)))
			w := newWorld(n)
			w.settle()
			refused += w.walk(r, 400*n)
			if w.err != nil {
				t.Fatalf("seed %d, %d members: %v", seed, n, w.err)
			}
			w.checkDelivery(t)
			views += len(w.ends)
			for _, e := range w.ends {
				delivered += len(e)
			}
		}
		if n > 1 && (delivered == 0 || views == 0 || refused == 0) {
			t.Errorf("%d members: test is ineffective: no deliveries, view changes or full windows", n)
		}
		t.Logf("%d members: %d completed views with %d frames; %d sends hit a full window", n, views, delivered, refused)
	}
}

// Each checker must detect a planted bug.
func TestCheckersDetectPlantedBugs(t *testing.T) {
	for _, b := range []struct {
		name   string
		how    error
		tamper func(*node, *Actions)
	}{
		{"delivers out of order", errB2, func(_ *node, o *Actions) {
			if n := len(o.Events); n > 1 && o.Events[n-1].View == nil && o.Events[n-2].View == nil {
				o.Events[n-1], o.Events[n-2] = o.Events[n-2], o.Events[n-1]
			}
		}},
		{"delivers twice", errO2, func(_ *node, o *Actions) {
			if n := len(o.Events); n > 0 && o.Events[n-1].View == nil {
				o.Events = append(o.Events, o.Events[n-1])
			}
		}},
		{"skips the last message of a view", errO1, func(n *node, o *Actions) {
			if len(o.Events) > 1 && o.Events[1].View != nil && o.Events[0].View == nil && n.core.viewChange.Self().Member == 1 {
				o.Events = o.Events[1:]
			}
		}},
		{"marks every message safe", errO3, func(_ *node, o *Actions) {
			for i := range o.Events {
				o.Events[i].Safe = true
			}
		}},
		{"delivers safe messages early", errO3, func(_ *node, o *Actions) {
			for i := range o.Events {
				o.Events[i].Safe = false
			}
		}},
		{"ignores the window", errO5, func(n *node, _ *Actions) { n.core.settings.Window = 100 }},
	} {
		t.Run(b.name, func(t *testing.T) {
			for seed := range uint64(500) {
				w := newWorld(3)
				w.settle()
				w.tamper = b.tamper
				w.walk(rand.New(rand.NewPCG(seed, 3)), 1200)
				w.settle()
				if errors.Is(w.err, b.how) {
					return
				}
			}
			t.Errorf("no seed failed with %v", b.how)
		})
	}
}

func TestSendReturnsDocumentedErrors(t *testing.T) {
	w := newWorld(3)
	if _, err := w.nodes[0].core.send(0, fabric.ClassAgreed, nil); !errors.Is(err, viewchange.ErrNotMember) {
		t.Errorf("send() before the first view = %v, want ErrNotMember", err)
	}
	w.settle()
	if _, err := w.nodes[0].core.send(0, fabric.ClassFIFO, nil); !errors.Is(err, ErrClass) {
		t.Errorf("send(ClassFIFO) = %v, want ErrClass", err)
	}
	w.nodes[0].core.settings.WindowBytes = 10
	w.sent["\x00\x00\x00\x00\x00\x00"] = w.nodes[0].core.viewChange.Self()
	w.sent[string(make([]byte, 100))] = w.nodes[0].core.viewChange.Self()
	if _, err := w.nodes[0].core.send(0, fabric.ClassAgreed, make([]byte, 100)); err != nil {
		t.Errorf("send() of a single frame larger than the window = %v, want nil", err)
	}
	w.act(0)
	if _, err := w.nodes[0].core.send(0, fabric.ClassAgreed, nil); !errors.Is(err, ErrBusy) {
		t.Errorf("send() after an oversized frame = %v, want ErrBusy", err)
	}
	for range 20 {
		for w.stepAll() {
		}
		if _, err := w.nodes[0].core.send(0, fabric.ClassAgreed, make([]byte, 6)); err != nil {
			t.Fatalf("send() after all frames were acknowledged = %v, want nil", err)
		}
		w.act(0)
	}
	if _, err := w.nodes[0].core.send(0, fabric.ClassAgreed, make([]byte, 6)); !errors.Is(err, ErrBusy) {
		t.Errorf("send() of 12 bytes into a 10-byte window = %v, want ErrBusy", err)
	}
	w.nodes[1].core.setSuspects([]fabric.MemberID{3})
	w.nodes[0].core.setSuspects([]fabric.MemberID{3})
	for range 3 {
		w.row(1, 0)
		w.row(0, 1)
	}
	if !w.nodes[0].core.propose() {
		t.Fatal("propose() did not start a ballot")
	}
	w.nodes[0].core.settings.WindowBytes = 1 << 20
	if _, err := w.nodes[0].core.send(0, fabric.ClassAgreed, nil); !errors.Is(err, viewchange.ErrWedged) {
		t.Errorf("send() during a view change = %v, want ErrWedged", err)
	}
	for _, s := range []Settings{{}, {Settings: viewchange.Settings{Self: 1}}} {
		if _, err := newCore(s, nil); err == nil {
			t.Errorf("newCore(%+v) succeeded, want an error", s)
		}
	}
	for _, s := range []Settings{{Window: -1}, {Window: MaxWindow + 1}, {WindowBytes: -1}, {WindowBytes: MaxWindowBytes + 1}} {
		if _, err := newCore(s, nil); !errors.Is(err, ErrSettings) {
			t.Errorf("%+v: %v", s, err)
		}
	}
}

// saveAndPublish completes a member's disk writes and delivers its newest row to the
// given members.
func (w *world) saveAndPublish(from int, to ...int) {
	for w.saved(from) {
	}
	for _, i := range to {
		w.row(from, i)
	}
}

// A member accepts frames for a view-change ballot that is later superseded, and the decided view
// leaves them out. Those frames must not be delivered. The steps of the schedule are in
// ../viewchange/testdata/competing_ballots.txt.
func TestFramesLeftOutByViewChangeAreNotDelivered(t *testing.T) {
	const a, b, c = 0, 1, 2
	w := newWorld(3)
	w.settle()
	send := func(i int) {
		if err := w.send(i, fabric.ClassAgreed, 1); err != nil {
			t.Fatal(err)
		}
	}
	send(c)
	send(a)
	w.pass(a, b, false)
	w.pass(a, c, false)
	w.saveAndPublish(a, b, c)
	w.saveAndPublish(b, a)
	w.saveAndPublish(c, a)
	suspect := func(who int, i ...int) {
		for _, k := range i {
			w.nodes[k].core.setSuspects([]fabric.MemberID{fabric.MemberID(who + 1)})
			w.act(k)
		}
	}
	suspect(c, a, b)
	w.saveAndPublish(b, a)
	propose := func(i int) {
		if !w.nodes[i].core.propose() {
			t.Fatalf("node %d did not start a ballot", i)
		}
		w.act(i)
	}
	propose(a) // excludes C
	w.saveAndPublish(a, b)
	w.saveAndPublish(b, a)
	suspect(a, b, c)
	w.saveAndPublish(c, b)
	propose(b) // excludes A
	w.saveAndPublish(b, c)
	w.pass(c, b, false)
	w.saveAndPublish(c, b, a)
	propose(a)
	w.saveAndPublish(a, c)
	w.saveAndPublish(c, a)
	w.saveAndPublish(a, c)
	w.saveAndPublish(c, a)
	w.learn(a, b)
	for _, i := range []int{a, b} {
		n := w.nodes[i]
		if n.core.view.Number != 2 || n.core.rank < 0 {
			t.Fatalf("%v is in %v, want it to be a member of view 2", n.core.viewChange.Self(), n.core.viewID)
		}
		for _, e := range n.log {
			if e.View == nil && e.From.Member == c+1 {
				t.Errorf("%v delivered %q, which the view change had left out", n.core.viewChange.Self(), e.Body)
			}
		}
	}
	w.checkDelivery(t)
}

// If several members have a frame that another member lacks, only the first one with a direct link
// to that member sends it.
func TestOnlyOneMemberRetransmitsMissingFrame(t *testing.T) {
	for want, hears := range [][]fabric.MemberID{{1, 2}, {2}} {
		w := newWorld(4)
		w.settle()
		if err := w.send(3, fabric.ClassAgreed, 1); err != nil {
			t.Fatal(err)
		}
		w.pass(3, 0, false)
		w.pass(3, 1, false)
		w.links[3*4+2] = nil // member 4 crashes, and its frame for member 3 is lost
		for i := range 3 {
			w.nodes[i].core.setHears([]fabric.MemberID{1, 2, 3})
			w.nodes[i].core.setSuspects([]fabric.MemberID{4})
			w.act(i)
		}
		w.nodes[2].core.setHears(hears)
		w.act(2)
		sent := [2]int{}
		for range 20 {
			for i := range 3 {
				w.saveAndPublish(i, 0, 1, 2)
			}
			if i := w.nodes[0].core; i.view.Number == 1 && !i.viewChange.Wedged() {
				i.propose()
				w.act(0)
			}
			for i := range sent {
				sent[i] += len(w.links[i*4+2])
				w.pass(i, 2, false)
			}
		}
		if sent[want] != 1 || sent[1-want] != 0 {
			t.Errorf("links to %v: members 1 and 2 forwarded %v frames, want only one, from member %d", hears, sent, want+1)
		}
		if view := w.nodes[2].core.view; view.Number != 2 || len(view.Members) != 3 {
			t.Errorf("links to %v: member 3 is in view %d with %d members, want view 2 with 3", hears, view.Number, len(view.Members))
		}
		if w.err != nil {
			t.Errorf("links to %v: %v", hears, w.err)
		}
	}
}

// A protocol violation is reported even if the frame was queued on arrival and examined only later.
func TestProtocolViolationInQueuedFrameIsReported(t *testing.T) {
	w := newWorld(3)
	w.settle()
	c := w.nodes[0].core
	// This frame is invalid, because its zero timestamp is not later than the start of the view.
	if err := c.buffer(2, message{from: c.view.Members[1], view: c.viewID, seq: 1, class: fabric.ClassAgreed}); err != nil {
		t.Fatal(err)
	}
	c.setSuspects(nil)
	if o := c.take(); len(o.Faults) != 1 || o.Faults[0].Member != 2 ||
		!errors.Is(o.Faults[0].Err, viewchange.ErrTimestamp) || len(c.reorder) != 0 {
		t.Errorf("faults = %v with %d reorder queues, want ErrTimestamp from member 2 and no queues", o.Faults, len(c.reorder))
	}
}

// Duplicates of frames that have already arrived do not count toward the limit on frames queued
// behind a missing one.
func TestDuplicatesDoNotCountTowardReorderBufferLimit(t *testing.T) {
	w := newWorld(2)
	w.settle()
	c := w.nodes[1].core
	l := message{from: c.view.Members[0], view: c.viewID, seq: 1, class: fabric.ClassAgreed, timestamp: fabric.Timestamp{Time: 1}}
	if err := c.buffer(1, l); err != nil {
		t.Fatal(err)
	}
	c.advance()
	again := l
	for l.seq = 3; l.seq < 3+MaxWindow; l.seq++ { // frame 2 is missing
		l.timestamp.Time++
		if err := c.buffer(1, l); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.buffer(1, again); err != nil {
		t.Errorf("buffer() of a duplicate = %v, want nil", err)
	}
	if err := c.buffer(1, l); !errors.Is(err, ErrBusy) {
		t.Errorf("buffer() beyond MaxWindow = %v, want ErrBusy", err)
	}
}

// A member accepts as many frames as a peer's window allows, regardless of its own window.
func TestMembersMayUseDifferentSendWindowSizes(t *testing.T) {
	w := newWorld(2)
	w.settle()
	w.window = 3 * window
	w.nodes[0].core.settings.Window = w.window
	w.nodes[1].core.settings.WindowBytes = 1
	w.nodes[1].core.setFull(true)
	for k := range uint64(w.window) {
		if err := w.send(0, fabric.ClassAgreed, k); err != nil {
			t.Fatal(err)
		}
	}
	for w.pass(0, 1, false) { // panics if a frame is rejected
	}
	w.nodes[1].core.setFull(false)
	w.act(1)
	w.settle()
	if n := len(w.nodes[1].inView); n != w.window || w.err != nil {
		t.Errorf("%d of %d frames were delivered; error: %v", n, w.window, w.err)
	}
}

// Frames that are queued behind a missing one are bounded by size as well as by count, like the
// sender's window.
func TestReorderBufferIsBoundedInBytes(t *testing.T) {
	w := newWorld(2)
	w.settle()
	c := w.nodes[1].core
	for i, f := range []struct {
		size int
		want error
	}{{MaxWindowBytes + 1, nil}, {0, nil}, {1, ErrBusy}} {
		// frame 1 is missing
		l := message{from: c.view.Members[0], view: c.viewID, seq: uint64(2 + i), class: fabric.ClassAgreed, body: make([]byte, f.size)}
		if err := c.buffer(1, l); !errors.Is(err, f.want) {
			t.Errorf("buffer() of frame %d with %d bytes = %v, want %v", l.seq, f.size, err, f.want)
		}
	}
}

// Frames with forged senders must not use up the limited number of queues for early frames, which
// honest members need. A member's own frames use at most one queue, however many incarnations they
// claim.
func TestForgedSendersCannotExhaustReorderBuffers(t *testing.T) {
	w := newWorld(3)
	w.settle()
	c := w.nodes[0].core
	c.setFull(true) // no frames are admitted
	next := viewchange.ViewID{Origin: c.viewID.Origin, Number: c.viewID.Number + 1, Hash: 1}
	for k := range uint64(2 * maxQueues) {
		for _, v := range []viewchange.ViewID{c.viewID, next, {Number: next.Number + 1 + k}, {Number: math.MaxUint64}} {
			l := message{
				from:  viewchange.Instance{Member: fabric.MemberID(4 + k), Incarnation: 1, Generation: 1},
				view:  v,
				seq:   1,
				class: fabric.ClassAgreed,
			}
			if err := c.buffer(3, l); err != nil || len(c.reorder) > 0 {
				t.Fatalf("forged frame of %v in %v: %d queues, error %v; want it to be ignored", l.from, v, len(c.reorder), err)
			}
		}
	}
	for k := range uint64(2 * maxQueues) {
		l := message{from: viewchange.Instance{Member: 3, Incarnation: 1 + k, Generation: 1}, view: next, seq: 1, class: fabric.ClassAgreed}
		if err := c.buffer(3, l); (err == nil) != (k == 0) || err != nil && !errors.Is(err, viewchange.ErrView) || len(c.reorder) != 1 {
			t.Fatalf("incarnation %d of one member: %d queues, error %v; want 1 queue", k+1, len(c.reorder), err)
		}
	}
	if err := c.buffer(2, message{from: c.view.Members[1], view: next, seq: 1, class: fabric.ClassAgreed}); err != nil ||
		len(c.reorder) != 2 {
		t.Errorf("honest frame: %d queues, error %v; want 2 queues and no error", len(c.reorder), err)
	}
	w.crash(2)
	if w.settle(); c.viewID.Number < next.Number || !c.full || len(c.reorder) > 0 || w.err != nil {
		t.Errorf("in %v, %d queues remain, want 0; error: %v", c.viewID, len(c.reorder), w.err)
	}
}

// A restarted member keeps frames that arrive early for the view after its saved view.
func TestRestartedMemberBuffersFramesOfNextView(t *testing.T) {
	w := newWorld(2)
	w.settle()
	w.crash(1)
	c := w.nodes[1].core
	l := message{
		from:  w.nodes[0].core.viewChange.Self(),
		view:  viewchange.ViewID{Origin: c.viewChange.ViewID().Origin, Number: c.viewChange.ViewID().Number + 1},
		seq:   1,
		class: fabric.ClassAgreed,
	}
	if err := c.buffer(1, l); err != nil || len(c.reorder) != 1 {
		t.Errorf("%d queues, error %v; want 1 queue and no error", len(c.reorder), err)
	}
}

// Encoded messages decode to the original, and truncated or mislabeled frames are rejected.
func TestMessageEncodingRoundTrips(t *testing.T) {
	for _, from := range []fabric.MemberID{7, 8} { // sent directly by 7, and forwarded by 7 for 8
		l := message{
			viewchange.Instance{Member: from, Incarnation: 9, Generation: 300},
			viewchange.ViewID{Origin: 300, Number: 500, Hash: 6},
			4,
			fabric.Timestamp{Time: 3, Logical: 1},
			fabric.ClassSafe,
			[]byte("body"),
			from == 8,
			0,
		}
		f := fabric.Frame{
			Header: fabric.Header{Class: l.class, Stream: l.seq, Timestamp: l.timestamp, Has: fabric.HasTimestamp},
			Body:   appendMessage(nil, &l, 7),
		}
		got, err := parseMessage(7, &f)
		if err != nil {
			t.Fatalf("parseMessage() of a message from %v: %v", from, err)
		}
		if diff := cmp.Diff(l, got, cmp.AllowUnexported(message{})); diff != "" {
			t.Errorf("parseMessage() differs (-want +got):\n%s", diff)
		}
		whole := f.Body
		for n := range len(whole) - len("body") {
			f.Body = whole[:n]
			if _, err := parseMessage(7, &f); !errors.Is(err, ErrMalformed) {
				t.Errorf("parseMessage() of the first %d bytes = %v, want ErrMalformed", n, err)
			}
		}
		f.Body = whole
		for what, h := range map[string]fabric.Header{
			"class fifo": {Class: fabric.ClassFIFO, Has: fabric.HasTimestamp}, "no timestamp": {Class: fabric.ClassAgreed},
		} {
			g := fabric.Frame{Header: h, Body: whole}
			if _, err := parseMessage(7, &g); !errors.Is(err, ErrMalformed) {
				t.Errorf("%s: %v", what, err)
			}
		}
		if from == 8 {
			if got, err := parseMessage(8, &f); err != nil || !got.relayed {
				t.Errorf("parseMessage() of a frame forwarded by its origin = %+v, %v, want a relayed message", got, err)
			}
		}
	}
}

func FuzzWire(f *testing.F) {
	l := message{from: viewchange.Instance{Member: 7, Incarnation: 9, Generation: 300}, body: []byte("body")}
	f.Add(appendMessage(nil, &l, 7))
	f.Add(appendMessage(nil, &l, 8))
	f.Fuzz(func(t *testing.T, b []byte) {
		in := fabric.Frame{
			Header: fabric.Header{
				Class:     fabric.ClassAgreed,
				Has:       fabric.HasTimestamp,
				Timestamp: fabric.Timestamp{Time: int64(binary.MaxVarintLen64)},
			},
			Body: b,
		}
		l, err := parseMessage(7, &in)
		if err != nil {
			return
		}
		self := fabric.MemberID(7)
		if l.relayed {
			self = l.from.Member + 1
		}
		if out := appendMessage(nil, &l, self); string(out) != string(b) {
			t.Errorf("%x decodes to %+v, which encodes to %x", b, l, out)
		}
	})
}
