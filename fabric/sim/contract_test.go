package sim

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// world is a network whose members exchange random frames. They check that frames arrive in order
// (rule F1) and that each is reported exactly once as acknowledged or lost (rule F2). Unlike the
// conformance suite, these checks tolerate random packet loss, cut links and killed members.
type world struct {
	n          *Network
	rng        *rand.Rand
	ids        []fabric.MemberID
	peers      map[fabric.MemberID]*actor
	sent       map[uint64]*sending // keyed by the frame's Stream field
	count      uint64
	violations []string

	delivered, gapped, acked, lost, refused, rows int
}

type sending struct {
	from, to *actor
	lane     fabric.Lane
	state    int // 0: pending, 1: acked, 2: lost
	arrived  bool
}

// checkArrival returns an error unless the frame may now arrive at the member to, from the member from,
// in the given lane. A nil s stands for a frame that was never sent.
func (s *sending) checkArrival(from, to fabric.MemberID, lane fabric.Lane) error {
	switch {
	case s == nil:
		return errors.New("no such frame was sent")
	case s.from.id != from:
		return fmt.Errorf("the frame was sent by %s", s.from.id)
	case s.to.id != to:
		return fmt.Errorf("the frame was sent to %s", s.to.id)
	case s.arrived:
		return errors.New("the frame has arrived before")
	case s.lane != lane:
		return fmt.Errorf("the frame arrived in the %v lane, want the %v lane", lane, s.lane)
	}
	return nil
}

// actor is the handler of one member incarnation. It sends random traffic and checks what it
// receives.
type actor struct {
	w       *world
	id      fabric.MemberID
	inc     uint64
	port    *Port
	version uint64
	next    map[fabric.MemberID]*[fabric.Lanes]uint64 // next expected sequence number, by sender and lane
	of      map[fabric.MemberID]uint64                // each sender's incarnation, to which the numbers in next refer
	rows    map[fabric.MemberID]fabric.Row
	stop    bool
}

func newWorld(tb testing.TB, members int, cfg Config) *world {
	w := &world{rng: rand.New(rand.NewPCG(cfg.Seed, 99)), peers: map[fabric.MemberID]*actor{}, sent: map[uint64]*sending{}}
	cfg.Restart = func(id fabric.MemberID, inc uint64) fabric.Handler { return w.actor(id, inc) }
	n, err := New(cfg)
	if err != nil {
		tb.Fatal(err)
	}
	w.n = n
	n.LogSeed(tb)
	for i := range members {
		id := fabric.MemberID(100 + 7*i)
		w.ids = append(w.ids, id)
		if _, err := n.Join(id, w.actor(id, 1)); err != nil {
			tb.Fatal(err)
		}
	}
	return w
}

func (w *world) actor(id fabric.MemberID, inc uint64) *actor {
	a := &actor{
		w: w, id: id, inc: inc, next: map[fabric.MemberID]*[fabric.Lanes]uint64{}, of: map[fabric.MemberID]uint64{},
		rows: map[fabric.MemberID]fabric.Row{},
	}
	w.peers[id] = a
	w.n.After(0, func() {
		a.port = w.n.Port(id)
		a.tick()
	})
	return a
}

func (w *world) fail(format string, args ...any) {
	if len(w.violations) < 10 {
		w.violations = append(w.violations, fmt.Sprintf("%v: ", w.n.Now())+fmt.Sprintf(format, args...))
	}
}

// tick sends a random batch and schedules the next tick.
func (a *actor) tick() {
	w := a.w
	if a.stop {
		return
	}
	batch := make([]fabric.Outgoing, 1+w.rng.IntN(4))
	for i := range batch {
		batch[i] = a.frame()
	}
	a.send(batch)
	if w.rng.IntN(4) == 0 {
		a.version++
		sections := fabric.AppendSection(nil, fabric.Section{ID: 1, Value: binary.LittleEndian.AppendUint64(nil, a.version)})
		row := fabric.Row{Owner: a.id, Incarnation: a.inc, Version: a.version, Sections: sections}
		if err := a.port.Publish(row, w.ids[:w.rng.IntN(len(w.ids))]); err != nil {
			w.fail("Publish: %v", err)
		}
	}
	a.port.After(time.Duration(w.rng.IntN(int(2*time.Millisecond))), a.tick)
}

func (a *actor) frame() fabric.Outgoing {
	w := a.w
	w.count++
	to := a.id
	for to == a.id {
		to = w.ids[w.rng.IntN(len(w.ids))]
	}
	lane := fabric.Lane(w.rng.IntN(fabric.Lanes))
	w.sent[w.count] = &sending{from: a, to: w.peers[to], lane: lane}
	o := fabric.Outgoing{To: []fabric.MemberID{to}, Lane: lane, Stream: w.count, Ticket: w.count, Body: make([]byte, w.rng.IntN(400))}
	if w.rng.IntN(2) == 0 {
		o.Prefix = [][]byte{{byte(w.count), 1}}
	}
	return o
}

func (a *actor) send(batch []fabric.Outgoing) {
	if se, ok := errors.AsType[*fabric.SendError](a.port.Send(batch)); ok {
		for _, r := range se.Refused {
			a.w.refused++
			delete(a.w.sent, r.Ticket)
		}
	}
}

func (a *actor) expect(from fabric.MemberID) *[fabric.Lanes]uint64 {
	if a.next[from] == nil {
		a.next[from] = &[fabric.Lanes]uint64{1, 1, 1}
	}
	return a.next[from]
}

func (a *actor) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	w := a.w
	for i := range frames {
		f := &frames[i]
		s := w.sent[f.Stream]
		if err := s.checkArrival(from, a.id, f.Lane); err != nil {
			w.fail("F1: member %s received frame %d from %s, but %v", a.id, f.Stream, from, err)
			return
		}
		s.arrived = true
		if s.from.inc < a.of[from] {
			w.fail("D4: member %s received frame %d from old incarnation %d of %s after seeing incarnation %d", a.id,
				f.Stream, s.from.inc, from, a.of[from])
		}
		next := &a.expect(from)[f.Lane]
		if f.Link != *next {
			w.fail("F1: member %s expected sequence number %d from %s in lane %v, got %d", a.id, *next, from, f.Lane, f.Link)
		}
		*next = f.Link + 1
		w.delivered++
	}
}

func (a *actor) Gap(from fabric.MemberID, g fabric.Gap) {
	next := &a.expect(from)[g.Lane]
	if g.First != *next || g.Count == 0 {
		a.w.fail("F1: member %s expected sequence number %d from %s, got gap %+v", a.id, *next, from, g)
	}
	*next = g.First + g.Count
	a.w.gapped += int(g.Count)
}

func (a *actor) Row(from fabric.MemberID, row fabric.Row) {
	old := a.rows[from]
	if !row.Newer(&old) || row.Owner != from {
		a.w.fail("P5: member %s received row %+v, which is not newer than %+v", a.id, row, old)
	}
	row.Sections = nil
	a.rows[from] = row
	a.w.rows++
}

func (a *actor) Resolve(settled []fabric.Resolution) {
	for _, r := range settled {
		s := a.w.sent[r.Ticket]
		if s == nil || s.from != a || s.state != 0 {
			a.w.fail("F2: member %s was told the outcome of frame %d, which it has no pending send for: %+v", a.id, r.Ticket, s)
			continue
		}
		s.state = 1
		a.w.acked++
		if !r.Acked() {
			s.state = 2
			a.w.lost++
			a.w.acked--
		}
	}
}

func (a *actor) Link(peer fabric.MemberID, s fabric.LinkState) {
	if s.Up && s.Incarnation > a.of[peer] {
		a.of[peer] = s.Incarnation
		delete(a.next, peer)
	}
}

// checkEveryOutcomeOccurred fails the test if the run was too mild to exercise a part of the contract.
func (w *world) checkEveryOutcomeOccurred(tb testing.TB) {
	tb.Helper()
	for outcome, count := range map[string]int{
		"delivered frames":    w.delivered,
		"missing frames":      w.gapped,
		"acknowledged frames": w.acked,
		"lost frames":         w.lost,
		"refused frames":      w.refused,
		"rows":                w.rows,
	} {
		if count == 0 {
			tb.Errorf("the run had no %s, want at least one", outcome)
		}
	}
}

// settle ends all faults, lets outstanding traffic finish, and checks the final state.
func (w *world) settle(tb testing.TB) {
	tb.Helper()
	for _, id := range w.n.Heal() {
		if _, err := w.n.Join(id, w.actor(id, w.n.Port(id).Incarnation()+1)); err != nil {
			tb.Fatal(err)
		}
	}
	w.n.Advance(200 * time.Millisecond)
	for _, a := range w.peers {
		a.stop = true
	}
	w.n.Advance(w.n.cfg.TicketTimeout + 2*time.Second)
	w.check()
	for _, s := range w.violations {
		tb.Error(s)
	}
}

// check verifies that every frame was reported as acknowledged or lost, that acknowledged frames
// were delivered, and that all members have the latest rows that their peers published. No traffic
// may be in flight.
func (w *world) check() {
	for id, s := range w.sent {
		alive := w.peers[s.from.id] == s.from && w.peers[s.to.id] == s.to
		if w.peers[s.from.id] == s.from && s.state == 0 {
			w.fail("F2: frame %d was never reported as acked or lost", id)
		}
		if alive && s.state == 1 && !s.arrived {
			w.fail("F2: frame %d from %s to %s was acked and never delivered", id, s.from.id, s.to.id)
		}
	}
	for _, a := range w.peers {
		for _, b := range w.peers {
			if row := a.rows[b.id]; a != b && row.Version != b.version {
				w.fail("P5: %s has row %d.%d of %s, the newest is %d.%d", a.id, row.Incarnation, row.Version, b.id, b.inc, b.version)
			}
		}
	}
}
