package fabrictest

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/raftdv/dv/fabric"
)

// msg describes a frame for a test case to send.
type msg struct {
	to    []fabric.MemberID
	lane  fabric.Lane
	class fabric.Class
	kind  fabric.Kind
	stamp fabric.Timestamp
	size  int // body length in bytes
	// prefix is the length of the frame prefix for the first destination, or noPrefix. Later
	// destinations get shorter prefixes with different contents.
	prefix   int
	strand   int // identifies the sending goroutine, whose frames must stay in order
	noTicket bool
}

// noPrefix is the value of msg.prefix for a frame that has no prefixes, not even empty ones.
const noPrefix = -1

// unordered is the value of msg.strand for frames that several goroutines send, so that their order
// is not checked.
const unordered = -1

// sentFrame is the suite's record of a frame. Its id travels as the stream sequence number, which
// ports do not interpret.
type sentFrame struct {
	msg
	id   uint64
	from fabric.MemberID
	gen  int
	dest []destination
}

type destination struct {
	to        fabric.MemberID
	gen       int  // incarnation of the receiver when the frame was sent
	dead      bool // the receiver was dead when the frame was sent
	state     state
	delivered bool
	err       error
}

type state uint8

const (
	offered state = iota
	refused
	acked
	lost
)

// pattern is the random data from which all test payloads are sliced.
var pattern = func() []byte {
	rng := rand.NewPCG(1, 2)
	b := make([]byte, 0, 1<<20)
	for len(b) < cap(b) {
		b = binary.LittleEndian.AppendUint64(b, rng.Uint64())
	}
	return b
}()

const patternMask = 1<<12 - 1

func (s *sentFrame) body() []byte {
	if s.kind == fabric.KindVoid {
		return binary.LittleEndian.AppendUint64(nil, 1)
	}
	return cutPattern(s.id, s.size)
}

// prefixFor returns the per-destination prefix for destination i, which differs from those of the
// other destinations in length and content.
func (s *sentFrame) prefixFor(i int) []byte {
	return cutPattern(s.id+1+uint64(i)*7, max(0, s.prefix-i*13))
}

func cutPattern(id uint64, n int) []byte {
	at := int(id * 17 & patternMask)
	if at+n > len(pattern) {
		at = 0
	}
	return pattern[at : at+n]
}

func (s *sentFrame) ticket() uint64 {
	if s.noTicket {
		return 0
	}
	return s.id ^ ticketBits
}

// ticketBits is XORed into a frame's ID to form its Ticket, to catch ports that confuse the Ticket
// and Stream fields.
const ticketBits = 0x5a5a_0000_0000

// frame returns the frame with the given id, or nil. The caller must hold env.mu.
func (e *env) frame(id uint64) *sentFrame {
	if id == 0 || id > uint64(len(e.sent)) {
		return nil
	}
	return e.sent[id-1]
}

// sentIn reports whether the given member sent the frame in the given lane.
func (s *sentFrame) sentIn(from fabric.MemberID, lane fabric.Lane) bool {
	return s.from == from && s.lane == lane
}

func (s *sentFrame) to(id fabric.MemberID) *destination {
	for i := range s.dest {
		if s.dest[i].to == id {
			return &s.dest[i]
		}
	}
	return nil
}

// recordFrames adds msgs to the suite's record of sent frames. It must be called before Send, which
// may deliver them immediately.
func (e *env) recordFrames(from fabric.MemberID, msgs []msg) []*sentFrame {
	e.mu.Lock()
	defer e.mu.Unlock()

	frames := make([]*sentFrame, len(msgs))
	for i, m := range msgs {
		s := &sentFrame{msg: m, id: uint64(len(e.sent)) + 1, from: from, gen: e.members[from].gen}
		for _, to := range m.to {
			d := destination{to: to}
			if r := e.members[to]; r != nil {
				d.gen = r.gen
				d.dead = r.stopped
			}
			s.dest = append(s.dest, d)
		}

		e.sent = append(e.sent, s)
		frames[i] = s
	}
	return frames
}

func (s *sentFrame) outgoing() fabric.Outgoing {
	o := fabric.Outgoing{
		To:        slices.Clone(s.msg.to),
		Body:      bytes.Clone(s.body()),
		Lane:      s.lane,
		Class:     s.class,
		Kind:      s.kind,
		Stream:    s.id,
		Timestamp: s.stamp,
		Ticket:    s.ticket(),
	}
	if s.prefix >= 0 {
		for i := range s.dest {
			o.Prefix = append(o.Prefix, bytes.Clone(s.prefixFor(i)))
		}
	}
	return o
}

// send sends one batch and records any refusals. It then overwrites the buffers that it passed, to
// catch ports that retain them instead of copying (rule D1).
func (e *env) send(from fabric.MemberID, msgs ...msg) ([]*sentFrame, error) {
	frames := e.recordFrames(from, msgs)
	batch := make([]fabric.Outgoing, len(frames))
	for i, s := range frames {
		batch[i] = s.outgoing()
	}
	err := e.port(from).Send(batch)

	for _, o := range batch {
		scribble(o.Body)
		for i := range o.Prefix {
			scribble(o.Prefix[i])
			o.Prefix[i] = nil
		}
		clear(o.To)
	}
	clear(batch)

	e.recordRefusals(frames, err)
	return frames, err
}

// garbage is what scribble writes.
var garbage = bytes.Repeat([]byte{0xdb}, 4096)

// scribble overwrites a buffer that the port must no longer use. It copies whole blocks, because
// the race detector makes a loop over bytes very slow.
func scribble(b []byte) {
	for len(b) > 0 {
		n := copy(b, garbage)
		b = b[n:]
	}
}

// recordRefusals records and validates the refusals that one Send returned.
func (e *env) recordRefusals(frames []*sentFrame, err error) {
	if err == nil {
		return
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	var se *fabric.SendError
	if !errors.As(err, &se) || len(se.Refused) == 0 {
		e.violateLocked("F3: Send returned %T (%v), want a *fabric.SendError that lists the refusals", err, err)
		return
	}

	for _, r := range se.Refused {
		if r.Index < 0 || r.Index >= len(frames) {
			e.violateLocked("F3: refusal has index %d, but the batch has %d frames", r.Index, len(frames))
			continue
		}
		e.recordRefusal(frames[r.Index], r)
	}
}

var reasons = []error{
	fabric.ErrNoCredit, fabric.ErrUnknownPeer, fabric.ErrLinkDown,
	fabric.ErrTooLarge, fabric.ErrClosed, fabric.ErrBadFrame,
}

func (e *env) recordRefusal(s *sentFrame, r fabric.Refusal) {
	if !slices.ContainsFunc(reasons, func(want error) bool { return errors.Is(r.Err, want) }) {
		e.violateLocked("F3: refusal for %s does not wrap an error of package fabric: %v", r.To, r.Err)
	}

	d := s.to(r.To)
	switch {
	case d == nil:
		e.violateLocked("F3: frame %d was refused for %s, which is not one of its destinations", s.id, r.To)
	case r.Ticket != s.ticket():
		e.violateLocked("F3: refusal has ticket %d, want %d", r.Ticket, s.ticket())
	case d.state == refused:
		e.violateLocked("F3: frame %d refused twice for %s", s.id, r.To)
	case d.state != offered:
		e.violateLocked("F2: frame %d to %s was refused by Send but also reported as acked or lost", s.id, r.To)
	case d.delivered:
		e.violateLocked("F1: frame %d to %s was both delivered and refused", s.id, r.To)
	default:
		d.state = refused
		d.err = r.Err
	}
}

// push sends one frame, retrying while there is no flow-control credit or the link is down. It
// aborts the test case if the frame is never accepted.
func (e *env) push(from fabric.MemberID, m msg) *sentFrame {
	e.tb.Helper()
	s := e.offer(from, m)
	if s == nil {
		e.tb.FailNow()
	}
	return s
}

// offer is like push, but returns nil on failure, so that any goroutine may call it.
func (e *env) offer(from fabric.MemberID, m msg) *sentFrame {
	var s *sentFrame
	ok := e.eventually(e.ticketTime()+e.f.Timeout, func() bool {
		frames, _ := e.send(from, m)
		s = frames[0]

		// Retry only the refused destinations. Each attempt is recorded as a new frame.
		m.to = e.toRetry(s)
		return m.to == nil
	})
	if !ok {
		e.violate("F3: credit did not return: frames from %s to %v are still refused: %v",
			from, m.to, e.reasonOf(s, m.to[0]))
		return nil
	}
	return s
}

// toRetry returns the destinations for which s was refused. It reports a violation if a refusal is
// not temporary.
func (e *env) toRetry(s *sentFrame) (again []fabric.MemberID) {
	e.mu.Lock()
	defer e.mu.Unlock()

	for _, d := range s.dest {
		if d.state != refused {
			continue
		}
		if !errors.Is(d.err, fabric.ErrNoCredit) && !errors.Is(d.err, fabric.ErrLinkDown) {
			e.violateLocked("F3: send from %s to %s: %v", s.from, d.to, d.err)
		}
		again = append(again, d.to)
	}
	return again
}

func (e *env) reasonOf(s *sentFrame, to fabric.MemberID) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	return s.to(to).err
}

// resolved records and validates the port's report that one frame was acked or lost.
func (e *env) resolved(m *member, r fabric.Resolution) {
	if r.Ticket == 0 {
		if r.Acked() {
			e.violateLocked("F2: an ack was reported for a frame with ticket 0, for which only losses may be reported")
		}
		return
	}

	s := e.frame(r.Ticket ^ ticketBits)
	var d *destination
	if s != nil {
		d = s.to(r.To)
	}

	switch {
	case d == nil || s.from != m.id || s.gen != m.gen:
		e.violateLocked("F2: member %s was told the outcome of a frame with ticket %d to %s, which it never sent",
			m.id, r.Ticket, r.To)
	case d.state != offered:
		e.violateLocked("F2: ticket of frame %d to %s resolved (%v) after it was already resolved or refused (%v)",
			s.id, r.To, r.Err, d.err)
	case r.Lane != s.lane:
		e.violateLocked("F2: frame %d was sent in lane %v but resolved in lane %v", s.id, s.lane, r.Lane)
	case r.Err != nil && !errors.Is(r.Err, fabric.ErrLost):
		e.violateLocked("F2: the error for lost frame %d does not wrap ErrLost: %v", s.id, r.Err)
	case r.Acked() && d.dead && d.gen == e.members[r.To].gen:
		e.violateLocked("F2: frame %d was acked by %s, which was dead when it was sent", s.id, r.To)
	case r.Acked():
		d.state = acked
	default:
		d.state = lost
		d.err = r.Err
	}
}

// count returns the number of frame and destination pairs for which want returns true.
func (e *env) count(want func(*sentFrame, *destination) bool) int {
	e.mu.Lock()
	defer e.mu.Unlock()

	n := 0
	for _, s := range e.sent {
		for i := range s.dest {
			if want(s, &s.dest[i]) {
				n++
			}
		}
	}
	return n
}

// pending reports whether the sender of s is running and is still waiting to learn whether s
// reached d.
func (e *env) pending(s *sentFrame, d *destination) bool {
	if d.state != offered || s.noTicket {
		return false
	}
	m := e.members[s.from]
	return s.gen == m.gen && !m.stopped
}

// resolveAll waits until every frame has been reported as acked or lost, which must happen in
// bounded time (invariant F2).
func (e *env) resolveAll() {
	e.tb.Helper()
	if !e.eventually(e.ticketTime(), func() bool { return e.count(e.pending) == 0 }) {
		e.tb.Fatalf("%s: F2: %d tickets not resolved within %v", e.f.Name, e.count(e.pending), e.ticketTime())
	}
}

// awaitAckedDelivered waits until every acked frame has been delivered, unless its receiver has
// stopped or its sender has crashed (invariant F2).
func (e *env) awaitAckedDelivered() {
	e.tb.Helper()
	missing := func(s *sentFrame, d *destination) bool {
		// A void frame is acked, but arrives as a gap.
		if d.state != acked || d.delivered || s.kind == fabric.KindVoid {
			return false
		}

		// If the receiver was dead when the frame was sent, the ack came from a later incarnation.
		to := e.members[d.to]
		from := e.members[s.from]
		receiverRuns := (to.gen == d.gen || d.dead) && !to.stopped
		senderCrashed := from.gen != s.gen || from.crashed
		return receiverRuns && !senderCrashed
	}

	if !e.eventually(e.f.Timeout, func() bool { return e.count(missing) == 0 }) {
		e.tb.Fatalf("%s: F2: %d acked frames were never delivered", e.f.Name, e.count(missing))
	}
}

// lossReasons summarizes the errors that the ports reported for lost frames and failed links.
func (e *env) lossReasons() string {
	e.mu.Lock()
	defer e.mu.Unlock()

	why := make(map[string]bool)
	for _, s := range e.sent {
		for i := range s.dest {
			if d := &s.dest[i]; d.state == lost {
				why[fmt.Sprintf("%s to %s: %v", s.from, d.to, d.err)] = true
			}
		}
	}

	for _, m := range e.incarnations {
		for id, p := range m.peers {
			for _, l := range p.links {
				if !l.Up {
					why[fmt.Sprintf("%s reported the link to %s as down: %v", m.id, id, l.Err)] = true
				}
			}
		}
	}
	return strings.Join(slices.Sorted(maps.Keys(why)), "; ")
}

// checkLosses checks that no frame was reported lost to its sender or missing to its receiver,
// unless the case injected faults.
func (e *env) checkLosses() {
	if e.faultsInjected {
		return
	}

	n := e.count(func(_ *sentFrame, d *destination) bool { return d.state == lost })
	if n > 0 {
		e.violate("F1, F2: %d frames were reported as lost although no fault was injected (%s)", n, e.lossReasons())
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	for _, m := range e.incarnations {
		for from, p := range m.peers {
			for l := range p.lanes {
				voids := e.voids(from, m.id, fabric.Lane(l))
				if n := p.lanes[l].gapped; n != voids {
					e.violateLocked("F1: %d frames from %s to %s reported missing in %v without a fault",
						n-voids, from, m.id, fabric.Lane(l))
				}
			}
		}
	}
}

// voids counts the placeholder frames (KindVoid) that the suite itself sent, each of which the
// receiver reports as a gap. The caller must hold env.mu.
func (e *env) voids(from, to fabric.MemberID, lane fabric.Lane) (n uint64) {
	for _, s := range e.sent {
		if s.kind != fabric.KindVoid || !s.sentIn(from, lane) {
			continue
		}
		if d := s.to(to); d != nil && d.state != refused {
			n++
		}
	}
	return n
}

// accepted counts the frames of one lane that Send accepted between the current
// incarnations of two members.
func (e *env) accepted(from, to fabric.MemberID, lane fabric.Lane) int {
	return e.count(func(s *sentFrame, d *destination) bool {
		if !s.sentIn(from, lane) || d.to != to || d.state == refused {
			return false
		}
		return s.gen == e.members[from].gen && d.gen == e.members[to].gen
	})
}

// checkAccounted sends frames until one is acked, and then checks that every accepted frame was
// either delivered or reported in a gap (F1). It considers only the current incarnations of the two
// members.
func (e *env) checkAccounted(from, to fabric.MemberID, lane fabric.Lane) {
	e.tb.Helper()

	// A receiver may learn of a gap only from a later frame.
	e.mustEventually("F1: delivery resumes after the fault", e.ticketTime()+e.f.Timeout, func() bool {
		s := e.push(from, msg{to: one(to), lane: lane, size: 8, prefix: noPrefix})
		if !e.eventually(e.ticketTime(), func() bool { return e.stateOf(s, to) != offered }) {
			e.tb.Fatalf("%s: F2: a frame's ticket was not resolved (reported as acked or lost) within %v",
				e.f.Name, e.ticketTime())
		}
		return e.stateOf(s, to) == acked
	})
	e.awaitAckedDelivered()
	want := e.accepted(from, to, lane)

	e.mu.Lock()
	defer e.mu.Unlock()
	v := &e.members[to].peer(from).lanes[lane]
	if got := int(v.delivered + v.gapped); got != want {
		e.violateLocked("F1: frames were lost silently: %d accepted from %s to %s in lane %v, "+
			"but %d delivered and %d reported missing",
			want, from, to, lane, v.delivered, v.gapped)
	}
}

func (e *env) stateOf(s *sentFrame, to fabric.MemberID) state {
	e.mu.Lock()
	defer e.mu.Unlock()
	return s.to(to).state
}
