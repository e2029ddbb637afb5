package engine

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// This file decides what becomes of raft's messages of the ordered kinds. Each is either exempt from
// the order, or held until the order can take it. If that takes MaxHold, an episode of bypassing
// begins, in which all are sent directly. The episode ends when no obstacle is left.

const (
	// MaxHold is the longest time for which a message waits for a view, for room in the window or for
	// its turn. It leaves timers some slack within the 300 ms of invariant O9.
	MaxHold = 280 * time.Millisecond
	// maxHeld limits the number of messages that wait. Raft's flow control normally stays far below it.
	maxHeld = 4096
	// scatteringBytes is the size from which further messages go into another frame, so that a
	// receiver can begin with the first ones.
	scatteringBytes = 64 << 10
)

// A BypassReason says why a message of an ordered kind was sent directly.
type BypassReason string

// Messages with one of the first two reasons are exempt from the order. The others break its promise,
// and belong to an episode of bypassing.
const (
	// BypassAddressee means that the addressee is a learner, or a voter outside the view.
	BypassAddressee BypassReason = "addressee"
	// BypassCatchUp means that the message is a large append of committed entries. Only one follower
	// needs those, and every member would receive them.
	BypassCatchUp BypassReason = "catch-up"

	// BypassMixed means that some voter does not use ordered delivery.
	BypassMixed BypassReason = "mixed"
	// BypassNoView means that this member belongs to no view.
	BypassNoView BypassReason = "no-view"
	// BypassViewChange means that a view change, or a disk write for the views, takes too long.
	BypassViewChange BypassReason = "view-changes"
	// BypassStalled means that a turn is not granted, or that frames do not reach a majority.
	BypassStalled BypassReason = "stalled"
	// BypassWindow means that too many frames are in flight.
	BypassWindow BypassReason = "window"
	// BypassTooLarge means that the message does not fit into a frame.
	BypassTooLarge BypassReason = "too-large"
)

// BypassReasons lists all values of BypassReason.
var BypassReasons = []BypassReason{
	BypassAddressee, BypassCatchUp,
	BypassMixed, BypassNoView, BypassViewChange, BypassStalled, BypassWindow, BypassTooLarge,
}

// IsExempt reports whether the promise of ordered delivery leaves out the messages with this reason.
func (r BypassReason) IsExempt() bool { return r == BypassAddressee || r == BypassCatchUp }

// A BypassEvent reports the beginning or the end of an episode of bypassing.
type BypassEvent struct {
	// Reason is that of the episode's first message.
	Reason BypassReason
	Ended  bool
	// Messages is the number of messages in an episode that has ended.
	Messages uint64
}

// orderSender is the part of Order that concerns this member's own messages.
type orderSender struct {
	// unsent waits for the endpoint. unconfirmed has been sent in a turn that may not have been granted
	// yet, and is older. Both are in the order of their times.
	unsent      []heldMessage
	unconfirmed []heldMessage
	windowFull  bool   // the endpoint has refused the last frame for lack of room
	term        uint64 // the highest that raft has shown in a message

	view      *viewchange.View // the current view, or nil if this member is not in it
	turn      fabric.Timestamp // of the frame that opened this member's last turn in view, or zero
	lastLarge perPeer[uint64]  // the last frame in view with a large append for the peer, or 0

	episode    BypassEvent // zero outside an episode
	unreported uint64      // messages of episodes that no frame has announced yet

	sent        uint64
	notSent     map[BypassReason]uint64
	longestHold time.Duration

	sentFrames []sentFrame       // for the next result
	batch      []*raftpb.Message // reused
	result     orderOutput
}

// A heldMessage is a message that its addressee may not be able to deliver yet.
type heldMessage struct {
	m          *raftpb.Message
	since      time.Duration
	graceUntil time.Duration // see excuseStall
}

// A sentFrame is an ordered frame of this member.
type sentFrame struct {
	generation uint32
	seq        uint64
	body       []byte
}

// OrderCounts describes the messages of ordered kinds that a member has sent.
type OrderCounts struct {
	Sent    uint64 // in the order
	NotSent map[BypassReason]uint64
	// Bypassing is the reason of the current episode of bypassing, or empty if there is none.
	Bypassing BypassReason
	// LongestHold is the longest time for which a message has waited for a view, the window or a turn.
	LongestHold time.Duration
}

// Counts returns the counts since the engine was created.
func (o *Order) Counts() OrderCounts {
	return OrderCounts{
		Sent:        o.sent,
		NotSent:     maps.Clone(o.notSent),
		Bypassing:   o.episode.Reason,
		LongestHold: o.longestHold,
	}
}

// takes reports whether m must be passed to hold. Otherwise it must be sent directly, and has been
// counted if it is of an ordered kind.
func (o *Order) takes(p *peer, m *raftpb.Message) bool {
	if !o.cfg.Ordered || !wire.IsOrdered(m.GetType()) {
		return false
	}

	reason := o.reasonNotToHold(p, m)
	if reason != "" {
		o.bypass(reason)
	}
	return reason == ""
}

func (o *Order) reasonNotToHold(p *peer, m *raftpb.Message) BypassReason {
	size, _ := wire.MaxSize(m)
	committed := endOf(m) <= m.GetCommit()

	switch {
	case o.mixed:
		return BypassMixed
	case o.endpoint == nil:
		return BypassNoView
	case !o.mayBeInView(p):
		return BypassAddressee
	case size >= largeAppend && committed:
		return BypassCatchUp
	case size > o.maxFrame/2: // The frame may hold other messages too.
		return BypassTooLarge
	case o.episode.Reason != "":
		return o.obstacle()
	}
	return ""
}

// mayBeInView reports whether p belongs to this member's view. If this member is in none, it reports
// whether p is a voter.
func (o *Order) mayBeInView(p *peer) bool {
	if o.view == nil {
		return slices.Contains(o.endpoint.ViewChange().Voters(), p.id)
	}
	return rankIn(o.view, p.id) >= 0
}

// rankIn returns the index of a member in v, or -1.
func rankIn(v *viewchange.View, id fabric.MemberID) int {
	return slices.IndexFunc(v.Members, func(i viewchange.Instance) bool { return i.Member == id })
}

// obstacle returns why a message would not be delivered in order without delay, or "" if it would.
func (o *Order) obstacle() BypassReason {
	switch {
	case o.mixed:
		return BypassMixed
	case o.view == nil:
		return BypassNoView
	case !o.endpoint.ViewChange().CanSend():
		return BypassViewChange
	case !o.isTurnGranted() || o.endpoint.Stalled():
		return BypassStalled
	case o.windowFull:
		return BypassWindow
	}
	return ""
}

// isTurnGranted reports whether all members can deliver the frames of this member's last turn.
func (o *Order) isTurnGranted() bool {
	return !o.endpoint.ViewChange().Safe().Before(o.turn)
}

// bypass counts a message of an ordered kind that is sent directly.
func (o *Order) bypass(reason BypassReason) {
	o.notSent[reason]++
	if reason.IsExempt() {
		return
	}

	if o.episode.Reason == "" {
		o.episode.Reason = reason
		o.out.Bypasses = append(o.out.Bypasses, o.episode)
	}
	o.episode.Messages++
	o.unreported++
}

// hold queues m for the next call of flush, unless its term has ended.
func (o *Order) hold(m *raftpb.Message) {
	if m.GetTerm() >= o.term {
		o.unsent = append(o.unsent, heldMessage{m: m, since: o.now})
	}
	if o.arbiter != nil {
		o.arbiter.MeasureStallsUntil(o.now + MaxHold) // See excuseStall.
	}
}

// followTerm learns raft's term from its outgoing messages, and discards the held messages of earlier
// terms. Raft no longer expects an answer to them. A deposed leader would otherwise take the turn from
// its successor to send them, or bypass the order.
func (o *Order) followTerm(msgs []*raftpb.Message) {
	if !o.cfg.Ordered {
		return
	}

	before := o.term
	for _, m := range msgs {
		if wire.ShowsTerm(m) {
			o.term = max(o.term, m.GetTerm())
		}
	}

	if o.term > before {
		isStale := func(h heldMessage) bool { return h.m.GetTerm() < o.term }
		o.unsent = slices.DeleteFunc(o.unsent, isStale)
		o.unconfirmed = slices.DeleteFunc(o.unconfirmed, isStale)
	}
}

// carriesLarge reports whether a large append for p is held, or is in a frame that p lacks.
func (o *Order) carriesLarge(p *peer) bool {
	isLargeForPeer := func(h heldMessage) bool { return addressee(h.m) == p.id && isLarge(h.m) }
	if slices.ContainsFunc(o.unsent, isLargeForPeer) {
		return true
	}

	seq := *o.lastLarge.of(p.id)
	if seq == 0 {
		return false
	}
	return o.endpoint.ViewChange().Lacks(rankIn(o.view, p.id), rankIn(o.view, o.cfg.Self), seq)
}

func isLarge(m *raftpb.Message) bool { return wire.EntriesSize(m) >= largeAppend }

// heartbeatSent lets an idle leader open its turn in a new view, so that the first write does not wait
// for all members. Once is enough, and keeps two members that both believe to lead from taking turns.
func (o *Order) heartbeatSent() {
	if o.endpoint != nil && o.turn.IsZero() && o.obstacle() == "" {
		_ = o.openTurn() // The next heartbeat tries again.
	}
}

// flush sends the held messages in the order if it can, and directly if they have waited too long.
func (o *Order) flush() {
	if o.windowFull && !o.endpoint.WindowHalfFull() {
		o.windowFull = false
	}
	if o.episode.Reason != "" && o.obstacle() == "" {
		o.episode.Ended = true
		o.out.Bypasses = append(o.out.Bypasses, o.episode)
		o.episode = BypassEvent{}
	}

	if len(o.unconfirmed) > 0 && o.isTurnGranted() {
		o.noteHold(&o.unconfirmed[0])
		o.unconfirmed = nil
	}

	// Frames that reach no majority would take later ones with them.
	stalled := o.endpoint.Stalled()
	if !o.mixed && !stalled {
		o.sendUnsent()
	}

	o.excuseStall()
	tooMany := len(o.unconfirmed)+len(o.unsent) > maxHeld
	if o.mixed || stalled || tooMany || o.now >= o.holdDeadline() {
		o.releaseAll()
	}
}

// oldestHeld returns the message that has waited longest, or nil.
func (o *Order) oldestHeld() *heldMessage {
	switch {
	case len(o.unconfirmed) > 0:
		return &o.unconfirmed[0]
	case len(o.unsent) > 0:
		return &o.unsent[0]
	}
	return nil
}

// holdDeadline returns the time at which the oldest held message must be sent directly.
func (o *Order) holdDeadline() time.Duration {
	h := o.oldestHeld()
	if h == nil {
		return never
	}
	return max(h.since+MaxHold, h.graceUntil)
}

// excuseStall extends the deadline of an overdue message if this process has just stalled. The input
// that ends the wait or the term may be queued on its sockets. It does so only once, because a process
// under a CPU quota stalls all the time.
func (o *Order) excuseStall() {
	if h := o.oldestHeld(); h != nil && h.graceUntil == 0 && o.now >= h.since+MaxHold {
		h.graceUntil = o.stall.caughtUpAt
	}
}

// isWaiting reports whether a peer's row may allow a held message to proceed, or end an episode.
func (o *Order) isWaiting() bool {
	return o.holdDeadline() != never || o.episode.Reason != ""
}

func (o *Order) noteHold(h *heldMessage) {
	o.longestHold = max(o.longestHold, o.now-h.since)
}

// releaseAll sends all held messages directly. The unconfirmed ones may arrive twice, which raft
// tolerates.
func (o *Order) releaseAll() {
	if o.holdDeadline() == never {
		return
	}

	// Without an obstacle, the turn has been granted a moment too late.
	reason := cmp.Or(o.obstacle(), BypassStalled)
	for _, h := range slices.Concat(o.unconfirmed, o.unsent) {
		o.release(h, reason)
	}
	o.unconfirmed = nil
	o.unsent = nil
}

func (o *Order) release(h heldMessage, reason BypassReason) {
	o.noteHold(&h)
	o.bypass(reason)
	o.result.direct = append(o.result.direct, h.m)
}

// sendUnsent passes as many of the unsent messages to the endpoint as it takes.
func (o *Order) sendUnsent() {
	if len(o.unsent) == 0 || o.view == nil || o.windowFull || !o.endpoint.ViewChange().CanSend() {
		return
	}

	size := 0
	o.batch = o.batch[:0]
	for _, h := range o.unsent {
		o.batch = append(o.batch, h.m)
		size = max(size, wire.EntriesSize(h.m))
	}
	defer clear(o.batch)

	for rest := o.batch; len(rest) > 0; {
		// The audit keeps the body, so the buffer cannot be reused.
		body := make([]byte, 0, size+len(rest)*scatteredOverhead)
		body, n := wire.AppendScattering(body, o.unreported, rest, min(scatteringBytes, o.maxFrame/4))
		seq, err := o.send(fabric.ClassAgreed, body)
		if err != nil {
			return
		}

		o.unreported = 0
		o.markSent(n, seq)
		rest = rest[n:]
	}
}

// scatteredOverhead is the usual number of bytes that a scattering needs for a message, apart from
// its entries.
const scatteredOverhead = 80

// markSent records that the first n unsent messages are in the frame seq.
func (o *Order) markSent(n int, seq uint64) {
	granted := o.isTurnGranted()
	for _, h := range o.unsent[:n] {
		if isLarge(h.m) {
			*o.lastLarge.of(addressee(h.m)) = seq
		}

		if granted {
			o.noteHold(&h)
		} else {
			o.unconfirmed = append(o.unconfirmed, h)
		}
	}

	o.sent += uint64(n)
	o.unsent = slices.Delete(o.unsent, 0, n)
}

// send sends a frame in this member's turn, which it opens if necessary.
func (o *Order) send(class fabric.Class, body []byte) (seq uint64, err error) {
	if !o.endpoint.ViewChange().InTurn() {
		if err := o.openTurn(); err != nil {
			return 0, err
		}
	}
	return o.sendFrame(class, body)
}

// openTurn sends a frame without messages. It is small, so that it reaches all members quickly.
func (o *Order) openTurn() error {
	body, _ := wire.AppendScattering(nil, 0, nil, 0)
	if _, err := o.sendFrame(fabric.ClassAgreed, body); err != nil {
		return err
	}

	o.turn = o.endpoint.LastSent()
	return nil
}

func (o *Order) sendFrame(class fabric.Class, body []byte) (seq uint64, err error) {
	seq, err = o.endpoint.Send(o.instant, class, body)
	if err != nil {
		o.windowFull = errors.Is(err, endpoint.ErrBusy)
		return 0, err
	}

	generation := o.endpoint.ViewChange().Self().Generation
	o.sentFrames = append(o.sentFrames, sentFrame{generation: generation, seq: seq, body: body})
	return seq, nil
}

// viewChanged settles the messages that were sent or held in the view that has ended.
func (o *Order) viewChanged(in *viewchange.Installed) {
	stayed := func(id fabric.MemberID) bool {
		rank := rankIn(in.View, id)
		return in.Stayed && rank >= 0 && in.View.Since[rank] < in.View.Number
	}

	// Frames are no longer retransmitted to a member that has left, so raft must probe it.
	if o.view != nil && !o.turn.IsZero() {
		for _, m := range o.view.Members {
			if m.Member != o.cfg.Self && !stayed(m.Member) {
				o.result.missed = append(o.result.missed, m.Member)
			}
		}
	}

	o.view = nil
	if in.Member {
		o.view = in.View
	}
	o.turn = fabric.Timestamp{}
	o.windowFull = false
	o.lastLarge = perPeer[uint64]{}

	// Members that stay have delivered all frames of a sender that stays (invariant O1).
	var held []heldMessage
	for _, h := range o.unconfirmed {
		if stayed(addressee(h.m)) {
			o.noteHold(&h)
		} else {
			held = append(held, h)
		}
	}
	held = append(held, o.unsent...)

	o.unconfirmed = nil
	o.unsent = nil
	for _, h := range held {
		if p := o.peers.get(addressee(h.m)); p != nil && o.mayBeInView(p) {
			o.unsent = append(o.unsent, h)
		} else {
			o.release(h, BypassAddressee)
		}
	}
}
