package ordered

import (
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// Faults that the checks find, by invariant.
var (
	errO1   = errors.New("O1: two members delivered other frames in a view that both stayed in")
	errO2   = errors.New("O2: delivered what was not sent, or twice")
	errO3   = errors.New("O3: safe, and not at every member of the view")
	errO4   = errors.New("O4: delivered by its sender, and not by a majority that stayed")
	errB2   = errors.New("B2: delivered out of order")
	errF3   = errors.New("F3: more is kept than the window allows")
	errLoss = errors.New("a frame of a member that stayed is not delivered everywhere")
)

const window = 4

var worlds = flag.Int("worlds", 150, "random worlds of each size in TestWorlds")

// node is a process with its driver, disk and what it delivered.
type node struct {
	core    *core
	disk    []byte
	pending []byte
	log     []Event // of this life, from the view on in which it began
	inView  []Event
	view    *barrier.View    // of inView
	passed  fabric.Timestamp // the most that Core.Passed has said
}

// world is a set of members on a network that keeps the order of frames of a pair. It loses some,
// and then tells the sender.
type world struct {
	nodes        []*node
	links        [][]Send // by from × n + to
	rows         []string // what was read last, likewise
	incarnations uint64
	sent         map[string]barrier.Instance // by body
	ends         map[[2]barrier.ViewID][]string
	own          map[barrier.ViewID][]string // what senders have delivered of their own
	kept         map[barrier.ViewID][]string // all that a view delivered, if a majority of its voters stayed
	has          map[barrier.Instance]map[string]bool
	tamper       func(*node, *coreOutput)
	window       int
	err          error
	unchecked    bool // nothing is checked, and bodies are not kept
}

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

// newWorldOf is a world in which nobody has started yet.
func newWorldOf(n int) *world {
	w := &world{window: window, links: make([][]Send, n*n), rows: make([]string, n*n), sent: map[string]barrier.Instance{},
		own: map[barrier.ViewID][]string{}, kept: map[barrier.ViewID][]string{},
		ends: map[[2]barrier.ViewID][]string{}, has: map[barrier.Instance]map[string]bool{}}
	for range n {
		w.nodes = append(w.nodes, &node{})
	}
	return w
}

func (w *world) start(i int, fresh bool) {
	w.incarnations++
	cfg := barrier.Config{Epoch: 1}
	for k := range w.nodes {
		cfg.Voters = append(cfg.Voters, fabric.MemberID(k+1))
	}
	s := Settings{Settings: barrier.Settings{Self: fabric.MemberID(i + 1), Incarnation: w.incarnations, Config: cfg, NewMember: fresh}, Window: window}
	c, err := newCore(s, w.nodes[i].disk)
	if err != nil {
		panic(err)
	}
	w.nodes[i] = &node{core: c, disk: w.nodes[i].disk}
	w.act(i)
}

func name(l barrier.Instance, number uint64) string { return fmt.Sprintf("%v:%d", l, number) }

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
	for k, e := range o.Events {
		w.event(n, e)
		if e.Class == fabric.ClassSafe && !e.Safe && !slices.ContainsFunc(o.Events[k:], func(e Event) bool { return e.View != nil }) {
			w.fail(errO3, "%q is delivered at %v before it is safe", e.Body, n.core.barrier.Self())
		}
	}
	for _, s := range o.Sends {
		for _, to := range s.To {
			w.links[i*len(w.nodes)+int(to-1)] = append(w.links[i*len(w.nodes)+int(to-1)], s)
		}
	}
	w.watch(n)
}

// watch checks that a member keeps to its window, and records what it has.
func (w *world) watch(n *node) {
	if w.unchecked {
		return
	}
	if passed := n.core.deliveredUpTo(); n.passed.Before(passed) {
		n.passed = passed
	}
	if k := n.core.rank; k >= 0 && len(n.core.streams[k].messages) > w.window {
		w.fail(errF3, "%v keeps %d frames", n.core.barrier.Self(), len(n.core.streams[k].messages))
	}
	for k := range n.core.streams {
		for _, l := range slices.Backward(n.core.streams[k].messages) {
			if w.has[n.core.barrier.Self()][string(l.body)] { // and all before it
				break
			}
			w.mark(n.core.barrier.Self(), string(l.body))
		}
	}
}

func (w *world) mark(l barrier.Instance, body string) {
	if w.has[l] == nil {
		w.has[l] = map[string]bool{}
	}
	w.has[l][body] = true
}

func (w *world) event(n *node, e Event) {
	if w.unchecked {
		n.log = append(n.log, Event{View: e.View})
		return
	}
	n.log = append(n.log, e)
	if e.View != nil {
		if e.View.Stayed {
			former := barrier.ViewID{Origin: e.View.View.Origin, Number: e.View.View.Number - 1, Hash: e.View.View.PreviousHash}
			w.end([2]barrier.ViewID{former, e.View.View.ID()}, n)
			if majorityStays(n.view, e.View.View) && w.kept[former] == nil {
				w.kept[former] = append([]string{}, w.ends[[2]barrier.ViewID{former, e.View.View.ID()}]...)
				w.checkOwn(former, w.own[former]...)
			}
		} else {
			n.log = []Event{e}
		}
		n.inView, n.view = nil, e.View.View
		return
	}
	body := string(e.Body)
	if w.sent[body] != e.From || slices.ContainsFunc(n.inView, func(o Event) bool { return string(o.Body) == body }) {
		w.fail(errO2, "%q of %v at %v", body, e.From, n.core.barrier.Self())
	}
	if !n.passed.Before(e.Timestamp) {
		w.fail(errB2, "%q is stamped %v, and %v has passed %v", body, e.Timestamp, n.core.barrier.Self(), n.passed)
	}
	if k := len(n.inView); k > 0 {
		a, b := message{timestamp: n.inView[k-1].Timestamp, from: n.inView[k-1].From}, message{timestamp: e.Timestamp, from: e.From}
		if !less(&a, &b) {
			w.fail(errB2, "%q after %q at %v", body, n.inView[k-1].Body, n.core.barrier.Self())
		}
	}
	for _, m := range n.view.Members { // the instance that delivers it may have ended by now
		if m.Member == n.core.barrier.Self().Member {
			w.mark(m, body)
		}
	}
	if e.Safe {
		for _, m := range n.view.Members {
			if !w.has[m][body] {
				w.fail(errO3, "%q is safe at %v, and not at %v", body, n.core.barrier.Self(), m)
			}
		}
	}
	if e.From.Member == n.core.barrier.Self().Member {
		id := n.view.ID()
		w.own[id] = append(w.own[id], body)
		w.checkOwn(id, body)
	}
	n.inView = append(n.inView, e)
}

// majorityStays reports whether a majority of a view's voters are members of the next one, too.
func majorityStays(v, next *barrier.View) bool {
	stay := 0
	for _, m := range v.Members {
		if slices.Contains(next.Members, m) {
			stay++
		}
	}
	return 2*stay > len(v.Config.Voters) && len(v.Config.Outgoing) == 0
}

// checkOwn checks O4, of what senders have delivered of their own in a view.
func (w *world) checkOwn(id barrier.ViewID, bodies ...string) {
	for _, body := range bodies {
		if kept := w.kept[id]; kept != nil && !slices.Contains(kept, body) {
			w.fail(errO4, "%q in %v", body, id)
		}
	}
}

func (w *world) end(key [2]barrier.ViewID, n *node) {
	var told []string
	for _, e := range n.inView {
		told = append(told, string(e.Body))
	}
	if was, ok := w.ends[key]; ok && !slices.Equal(was, told) {
		w.fail(errO1, "in %v: %q\nand %q", key[0], was, told)
	}
	w.ends[key] = told
}

// The actions; each reports whether it was possible.

func (w *world) send(i int, class fabric.Class, number uint64) error {
	body := name(w.nodes[i].core.barrier.Self(), number)
	w.sent[body] = w.nodes[i].core.barrier.Self()
	_, err := w.nodes[i].core.send(0, class, []byte(body))
	if err != nil {
		delete(w.sent, body)
	}
	w.act(i)
	return err
}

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
	f := fabric.Frame{Header: fabric.Header{Class: s.Class, Stream: s.Stream, Timestamp: s.Timestamp, Has: fabric.HasTimestamp}, Body: s.Body}
	if err := w.nodes[to].core.frame(fabric.MemberID(from+1), &f); err != nil {
		panic(err)
	}
	w.act(to)
	return true
}

func (w *world) row(from, to int) bool {
	a, b := w.nodes[from].core.barrier, w.nodes[to].core
	raw := string(a.AppendSection(nil))
	if seen := &w.rows[from*len(w.nodes)+to]; from == to || *seen == raw {
		return false
	} else {
		*seen = raw
	}
	s, _ := fabric.FindSection([]byte(raw), fabric.SectionBarrier)
	if err := b.row(a.Self().Member, a.Self().Incarnation, &s); err != nil {
		panic(err)
	}
	w.act(to)
	return true
}

func (w *world) saved(i int) bool {
	n := w.nodes[i]
	if n.pending == nil {
		return false
	}
	n.disk, n.pending = n.pending, nil
	n.core.saved()
	w.act(i)
	return true
}

func (w *world) learn(from, to int) bool {
	v, _ := w.nodes[from].core.barrier.View()
	if !v.ID().Replaces(w.nodes[to].core.barrier.ViewID()) {
		return false
	}
	if err := w.nodes[to].core.learn(v); err != nil {
		w.fail(errO1, "%v", err)
	}
	w.act(to)
	return true
}

func (w *world) crash(i int) {
	for j := range w.nodes {
		w.links[j*len(w.nodes)+i] = nil
		w.rows[i*len(w.nodes)+j], w.rows[j*len(w.nodes)+i] = "", ""
	}
	w.start(i, false)
}

func (w *world) stepAll() (any bool) {
	for i := range w.nodes {
		any = w.saved(i) || any
		for j := range w.nodes {
			any = w.row(i, j) || w.pass(i, j, false) || w.learn(i, j) || any
		}
	}
	return any
}

// settle lets everything arrive, until all are members of one view.
func (w *world) settle() {
	for turn := range 30 * len(w.nodes) {
		for k := 0; k < 500 && w.err == nil && w.stepAll(); k++ {
		}
		same := true
		for _, n := range w.nodes {
			same = same && !n.core.barrier.Wedged() && n.core.rank >= 0 && len(n.core.view.Members) == len(w.nodes) && n.core.viewID == w.nodes[0].core.viewID
		}
		if same || w.err != nil {
			return
		}
		w.nodes[turn%len(w.nodes)].core.propose()
		w.act(turn % len(w.nodes))
	}
	w.fail(errLoss, "views do not settle")
}

func (w *world) walk(r *rand.Rand, steps int) (refused int) {
	n := len(w.nodes)
	loss, rare := r.IntN(30), 20+r.IntN(400)
	number := uint64(0)
	for s := 0; s < steps && w.err == nil; s++ {
		i, j := r.IntN(n), r.IntN(n)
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
			if errors.Is(w.send(i, fabric.ClassAgreed+fabric.Class(r.IntN(2)), number), ErrWindowFull) {
				refused++
			}
		default:
			w.learn(i, j)
		}
	}
	return refused
}

// checkDelivery checks that all members deliver everything that is sent now, in one order.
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
				if !errors.Is(err, ErrWindowFull) || turn == 99 {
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
			w.fail(errLoss, "%v delivered %d of %d frames: %q\nanother one %q", n.core.barrier.Self(), len(told), 3*window*len(w.nodes), told, all)
		}
	}
	if w.err != nil {
		t.Fatal(w.err)
	}
}

// TestRandomSchedulesPreserveInvariants: the invariants hold whatever happens, and afterwards everything works.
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
			t.Errorf("%d members: nothing was tried", n)
		}
		t.Logf("%d members: %d views ended with %d frames; %d sends were refused by the window", n, views, delivered, refused)
	}
}

// TestCheckersDetectPlantedBugs: every check can fail.
func TestCheckersDetectPlantedBugs(t *testing.T) {
	for _, b := range []struct {
		name   string
		how    error
		tamper func(*node, *coreOutput)
	}{
		{"delivers in another order", errB2, func(_ *node, o *coreOutput) {
			if n := len(o.Events); n > 1 && o.Events[n-1].View == nil && o.Events[n-2].View == nil {
				o.Events[n-1], o.Events[n-2] = o.Events[n-2], o.Events[n-1]
			}
		}},
		{"delivers twice", errO2, func(_ *node, o *coreOutput) {
			if n := len(o.Events); n > 0 && o.Events[n-1].View == nil {
				o.Events = append(o.Events, o.Events[n-1])
			}
		}},
		{"leaves out the last one of a view", errO1, func(n *node, o *coreOutput) {
			if len(o.Events) > 1 && o.Events[1].View != nil && o.Events[0].View == nil && n.core.barrier.Self().Member == 1 {
				o.Events = o.Events[1:]
			}
		}},
		{"calls everything safe", errO3, func(_ *node, o *coreOutput) {
			for i := range o.Events {
				o.Events[i].Safe = true
			}
		}},
		{"does not wait until it is safe", errO3, func(_ *node, o *coreOutput) {
			for i := range o.Events {
				o.Events[i].Safe = false
			}
		}},
		{"has no window", errF3, func(n *node, _ *coreOutput) { n.core.settings.Window = 100 }},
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
			t.Errorf("not caught as %v", b.how)
		})
	}
}

func TestSendReturnsDocumentedErrors(t *testing.T) {
	w := newWorld(3)
	if _, err := w.nodes[0].core.send(0, fabric.ClassAgreed, nil); !errors.Is(err, barrier.ErrNotMember) {
		t.Errorf("before the first view: %v", err)
	}
	w.settle()
	if _, err := w.nodes[0].core.send(0, fabric.ClassFIFO, nil); !errors.Is(err, ErrClass) {
		t.Errorf("class fifo: %v", err)
	}
	w.nodes[0].core.settings.WindowBytes = 10
	w.sent["\x00\x00\x00\x00\x00\x00"] = w.nodes[0].core.barrier.Self()
	w.sent[string(make([]byte, 100))] = w.nodes[0].core.barrier.Self()
	if _, err := w.nodes[0].core.send(0, fabric.ClassAgreed, make([]byte, 100)); err != nil {
		t.Errorf("a frame larger than the window, alone: %v", err)
	}
	w.act(0)
	if _, err := w.nodes[0].core.send(0, fabric.ClassAgreed, nil); !errors.Is(err, ErrWindowFull) {
		t.Errorf("behind it: %v", err)
	}
	for range 20 {
		for w.stepAll() {
		}
		if _, err := w.nodes[0].core.send(0, fabric.ClassAgreed, make([]byte, 6)); err != nil {
			t.Fatalf("when all have what was sent: %v", err)
		}
		w.act(0)
	}
	if _, err := w.nodes[0].core.send(0, fabric.ClassAgreed, make([]byte, 6)); !errors.Is(err, ErrWindowFull) {
		t.Errorf("12 bytes in a window of 10: %v", err)
	}
	w.nodes[1].core.setSuspects([]fabric.MemberID{3})
	w.nodes[0].core.setSuspects([]fabric.MemberID{3})
	for range 3 {
		w.row(1, 0)
		w.row(0, 1)
	}
	if !w.nodes[0].core.propose() {
		t.Fatal("no ballot")
	}
	w.nodes[0].core.settings.WindowBytes = 1 << 20
	if _, err := w.nodes[0].core.send(0, fabric.ClassAgreed, nil); !errors.Is(err, barrier.ErrWedged) {
		t.Errorf("while the view changes: %v", err)
	}
	for _, s := range []Settings{{}, {Settings: barrier.Settings{Self: 1}}} {
		if _, err := newCore(s, nil); err == nil {
			t.Errorf("%+v is taken", s)
		}
	}
	for _, s := range []Settings{{Window: -1}, {Window: MaxWindow + 1}, {WindowBytes: -1}, {WindowBytes: MaxWindowBytes + 1}} {
		if _, err := newCore(s, nil); !errors.Is(err, ErrSettings) {
			t.Errorf("%+v: %v", s, err)
		}
	}
}

// saveAndPublish has others read a member's newest row.
func (w *world) saveAndPublish(from int, to ...int) {
	for w.saved(from) {
	}
	for _, i := range to {
		w.row(from, i)
	}
}

// TestFramesBeyondCutAreNotDelivered: a member took frames for a ballot that was not the last, and the next view's
// cut leaves them out. They are not delivered. TestOlderValue in package barrier draws the
// schedule.
func TestFramesBeyondCutAreNotDelivered(t *testing.T) {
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
			t.Fatalf("%d proposes nothing", i)
		}
		w.act(i)
	}
	propose(a) // without C
	w.saveAndPublish(a, b)
	w.saveAndPublish(b, a)
	suspect(a, b, c)
	w.saveAndPublish(c, b)
	propose(b) // without A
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
			t.Fatalf("%v is in %v", n.core.barrier.Self(), n.core.viewID)
		}
		for _, e := range n.log {
			if e.View == nil && e.From.Member == c+1 {
				t.Errorf("%v delivered %q", n.core.barrier.Self(), e.Body)
			}
		}
	}
	w.checkDelivery(t)
}

// TestOnlyOneMemberRetransmitsMissingFrame: of several members that have what another one lacks, one sends it: the first
// that the other one hears.
func TestOnlyOneMemberRetransmitsMissingFrame(t *testing.T) {
	for want, hears := range [][]fabric.MemberID{{1, 2}, {2}} {
		w := newWorld(4)
		w.settle()
		if err := w.send(3, fabric.ClassAgreed, 1); err != nil {
			t.Fatal(err)
		}
		w.pass(3, 0, false)
		w.pass(3, 1, false)
		w.links[3*4+2] = nil // 4 dies, and its frame for 3 with it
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
			if i := w.nodes[0].core; i.view.Number == 1 && !i.barrier.Wedged() {
				i.propose()
				w.act(0)
			}
			for i := range sent {
				sent[i] += len(w.links[i*4+2])
				w.pass(i, 2, false)
			}
		}
		if n := w.nodes[2].core; sent[want] != 1 || sent[1-want] != 0 || n.view.Number != 2 || len(n.view.Members) != 3 || w.err != nil {
			t.Errorf("it hears %v: %v frames were forwarded by 1 and 2; %v, %v", hears, sent, n.viewID, w.err)
		}
	}
}

// TestViolationInParkedFrameIsReported: faults are also reported of a frame that had to wait until it could be
// taken.
func TestViolationInParkedFrameIsReported(t *testing.T) {
	w := newWorld(3)
	w.settle()
	c := w.nodes[0].core
	if err := c.park(2, message{from: c.view.Members[1], view: c.viewID, seq: 1, class: fabric.ClassAgreed}); err != nil { // not above the floor
		t.Fatal(err)
	}
	c.setSuspects(nil)
	if o := c.take(); len(o.Faults) != 1 || o.Faults[0].Member != 2 || !errors.Is(o.Faults[0].Err, barrier.ErrTimestamp) || len(c.parked) != 0 {
		t.Errorf("%v, %d frames wait", o.Faults, len(c.parked))
	}
}

// TestDuplicatesDoNotCountTowardParkingLimit: repetitions of frames that have arrived do not count against what may wait.
func TestDuplicatesDoNotCountTowardParkingLimit(t *testing.T) {
	w := newWorld(2)
	w.settle()
	c := w.nodes[1].core
	l := message{from: c.view.Members[0], view: c.viewID, seq: 1, class: fabric.ClassAgreed, timestamp: fabric.Timestamp{Time: 1}}
	if err := c.park(1, l); err != nil {
		t.Fatal(err)
	}
	c.advance()
	again := l
	for l.seq = 3; l.seq < 3+MaxWindow; l.seq++ { // 2 is missing
		l.timestamp.Time++
		if err := c.park(1, l); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.park(1, again); err != nil {
		t.Errorf("a frame that is here is refused: %v", err)
	}
	if err := c.park(1, l); !errors.Is(err, ErrWindowFull) {
		t.Errorf("more than any window waits: %v", err)
	}
}

// TestMembersMayUseDifferentWindows: a member keeps what others may send, whatever its own window is.
func TestMembersMayUseDifferentWindows(t *testing.T) {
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
	for w.pass(0, 1, false) { // panics if one is refused
	}
	w.nodes[1].core.setFull(false)
	w.act(1)
	w.settle()
	if n := len(w.nodes[1].inView); n != w.window || w.err != nil {
		t.Errorf("%d of %d frames are delivered; %v", n, w.window, w.err)
	}
}

// TestParkedBytesAreBounded: what waits is also bounded by its bytes, as its sender's window is.
func TestParkedBytesAreBounded(t *testing.T) {
	w := newWorld(2)
	w.settle()
	c := w.nodes[1].core
	for i, f := range []struct {
		size int
		want error
	}{{MaxWindowBytes + 1, nil}, {0, nil}, {1, ErrWindowFull}} {
		l := message{from: c.view.Members[0], view: c.viewID, seq: uint64(2 + i), class: fabric.ClassAgreed, body: make([]byte, f.size)} // 1 is missing
		if err := c.park(1, l); !errors.Is(err, f.want) {
			t.Errorf("frame %d, of %d bytes: %v, want %v", l.seq, f.size, err, f.want)
		}
	}
}

// TestForgedInstancesCannotExhaustParkedQueues: whatever a member says that others sent, it uses up no room that honest
// members need. What it says of itself uses one place.
func TestForgedInstancesCannotExhaustParkedQueues(t *testing.T) {
	w := newWorld(3)
	w.settle()
	c := w.nodes[0].core
	c.setFull(true) // nothing is taken
	next := barrier.ViewID{Origin: c.viewID.Origin, Number: c.viewID.Number + 1, Hash: 1}
	for k := range uint64(2 * maxQueues) {
		for _, v := range []barrier.ViewID{c.viewID, next, {Number: next.Number + 1 + k}, {Number: math.MaxUint64}} {
			l := message{from: barrier.Instance{Member: fabric.MemberID(4 + k), Incarnation: 1, Generation: 1}, view: v, seq: 1, class: fabric.ClassAgreed}
			if err := c.park(3, l); err != nil || len(c.parked) > 0 {
				t.Fatalf("%v in %v: %d queues, %v", l.from, v, len(c.parked), err)
			}
		}
	}
	for k := range uint64(2 * maxQueues) {
		l := message{from: barrier.Instance{Member: 3, Incarnation: 1 + k, Generation: 1}, view: next, seq: 1, class: fabric.ClassAgreed}
		if err := c.park(3, l); (err == nil) != (k == 0) || err != nil && !errors.Is(err, barrier.ErrView) || len(c.parked) != 1 {
			t.Fatalf("life %d of one member: %d queues, %v", k+1, len(c.parked), err)
		}
	}
	if err := c.park(2, message{from: c.view.Members[1], view: next, seq: 1, class: fabric.ClassAgreed}); err != nil || len(c.parked) != 2 {
		t.Errorf("an honest frame: %d queues, %v", len(c.parked), err)
	}
	w.crash(2)
	if w.settle(); c.viewID.Number < next.Number || !c.full || len(c.parked) > 0 || w.err != nil {
		t.Errorf("in %v %d queues are left; %v", c.viewID, len(c.parked), w.err)
	}
}

// TestRestartedMemberParksFramesOfNextView: a member that restarts keeps frames of the view after the one that it
// knows.
func TestRestartedMemberParksFramesOfNextView(t *testing.T) {
	w := newWorld(2)
	w.settle()
	w.crash(1)
	c := w.nodes[1].core
	l := message{from: w.nodes[0].core.barrier.Self(), view: barrier.ViewID{Origin: c.barrier.ViewID().Origin, Number: c.barrier.ViewID().Number + 1}, seq: 1, class: fabric.ClassAgreed}
	if err := c.park(1, l); err != nil || len(c.parked) != 1 {
		t.Errorf("%d queues, %v", len(c.parked), err)
	}
}

// TestMessageEncodingRoundTrips: what is written is read back; anything else is refused.
func TestMessageEncodingRoundTrips(t *testing.T) {
	for _, from := range []fabric.MemberID{7, 8} { // its own, forwarded
		l := message{barrier.Instance{Member: from, Incarnation: 9, Generation: 300}, barrier.ViewID{Origin: 300, Number: 500, Hash: 6}, 4, fabric.Timestamp{Time: 3, Logical: 1}, fabric.ClassSafe, []byte("body"), from == 8, 0}
		f := fabric.Frame{Header: fabric.Header{Class: l.class, Stream: l.seq, Timestamp: l.timestamp, Has: fabric.HasTimestamp}, Body: appendMessage(nil, &l, 7)}
		got, err := parseMessage(7, &f)
		if err != nil || string(got.body) != "body" || got.from != l.from || got.view != l.view || got.seq != l.seq || got.timestamp != l.timestamp || got.class != l.class || got.relayed != l.relayed {
			t.Errorf("%+v, %v, want %+v", got, err, l)
		}
		whole := f.Body
		for n := range len(whole) - len("body") {
			f.Body = whole[:n]
			if _, err := parseMessage(7, &f); !errors.Is(err, ErrMalformed) {
				t.Errorf("%d bytes: %v", n, err)
			}
		}
		f.Body = whole
		for what, h := range map[string]fabric.Header{
			"class fifo": {Class: fabric.ClassFIFO, Has: fabric.HasTimestamp}, "no stamp": {Class: fabric.ClassAgreed},
		} {
			g := fabric.Frame{Header: h, Body: whole}
			if _, err := parseMessage(7, &g); !errors.Is(err, ErrMalformed) {
				t.Errorf("%s: %v", what, err)
			}
		}
		if from == 8 {
			if got, err := parseMessage(8, &f); err != nil || !got.relayed {
				t.Errorf("forwarded by way of its origin: %+v, %v", got, err)
			}
		}
	}
}

func FuzzWire(f *testing.F) {
	l := message{from: barrier.Instance{Member: 7, Incarnation: 9, Generation: 300}, body: []byte("body")}
	f.Add(appendMessage(nil, &l, 7))
	f.Add(appendMessage(nil, &l, 8))
	f.Fuzz(func(t *testing.T, b []byte) {
		in := fabric.Frame{Header: fabric.Header{Class: fabric.ClassAgreed, Has: fabric.HasTimestamp, Timestamp: fabric.Timestamp{Time: int64(binary.MaxVarintLen64)}}, Body: b}
		l, err := parseMessage(7, &in)
		if err != nil {
			return
		}
		self := fabric.MemberID(7)
		if l.relayed {
			self = l.from.Member + 1
		}
		if out := appendMessage(nil, &l, self); string(out) != string(b) {
			t.Errorf("%x is read as %+v, which is %x", b, l, out)
		}
	})
}
