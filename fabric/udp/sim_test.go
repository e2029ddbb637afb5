package udp

import (
	"bytes"
	"container/heap"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/aead"
)

// simFaults describes the faults of a simulated path.
type simFaults struct {
	delay, jitter time.Duration // Jitter also reorders datagrams.
	loss          float64       // probability that a datagram is dropped
	double        float64       // probability that it is duplicated
	alter         float64       // probability that one of its bits is flipped
	mtu           int           // larger datagrams are dropped; 0 means unlimited
	// rate is the bottleneck's speed in bytes per second, or 0 for no bottleneck. queue is its
	// buffer size in bytes.
	rate  float64
	queue int
}

// simEvent is a scheduled action. seq breaks ties between equal times.
type simEvent struct {
	at  int64
	seq uint64
	do  func()
}

type simHeap []simEvent

func (h simHeap) Len() int { return len(h) }
func (h simHeap) Less(i, j int) bool {
	if h[i].at != h[j].at {
		return h[i].at < h[j].at
	}
	return h[i].seq < h[j].seq
}
func (h simHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *simHeap) Push(x any)   { *h = append(*h, x.(simEvent)) }
func (h *simHeap) Pop() any {
	old := *h
	e := old[len(old)-1]
	*h = old[:len(old)-1]
	return e
}

// sim is a single-threaded discrete-event simulator.
type sim struct {
	now    int64
	seq    uint64
	events simHeap
	rng    *rand.Rand
	trace  uint64 // hash of everything that happened
	steps  int
	fail   func(format string, args ...any)
}

func newSim(seed uint64, fail func(string, ...any)) *sim {
	return &sim{rng: rand.New(rand.NewPCG(seed, 0x51)), fail: fail}
}

// at schedules do for time t, or for now if t has passed.
func (s *sim) at(t int64, do func()) {
	s.seq++
	heap.Push(&s.events, simEvent{at: max(t, s.now), seq: s.seq, do: do})
}

func (s *sim) after(d time.Duration, do func()) { s.at(s.now+int64(d), do) }

// run executes events up to the given time.
func (s *sim) run(until int64) {
	for len(s.events) > 0 && s.events[0].at <= until {
		e := heap.Pop(&s.events).(simEvent)
		s.now = e.at
		s.steps++
		e.do()
	}
	s.now = until
}

// note mixes an event into the trace hash, using FNV-1a on 64-bit words.
func (s *sim) note(who string, values ...uint64) {
	const prime = 1099511628211
	h := (s.trace ^ uint64(s.now)) * prime
	for i := range len(who) {
		h = (h ^ uint64(who[i])) * prime
	}
	for _, v := range values {
		h = (h ^ v) * prime
	}
	s.trace = h
}

// simPath is the simulated network path in one direction between two nodes.
type simPath struct {
	s      *sim
	f      simFaults
	busy   int64 // when the bottleneck finishes sending its queued data
	queued int
	dead   bool
	to     func(b []byte)
	// shared, if not nil, is the path whose bottleneck this path uses.
	shared *simPath
	bytes  int64
	drops  int
}

// send transmits a copy of b, subject to the path's faults.
func (p *simPath) send(b []byte) {
	s := p.s
	tooLarge := p.f.mtu > 0 && len(b) > p.f.mtu
	if p.dead || tooLarge || s.rng.Float64() < p.f.loss {
		p.drops++
		return
	}

	b = bytes.Clone(b)
	if s.rng.Float64() < p.f.alter {
		b[s.rng.IntN(len(b))] ^= 1 << s.rng.IntN(8)
	}

	n := 1
	if s.rng.Float64() < p.f.double {
		n = 2
	}
	for range n {
		p.transmit(b, func() { p.to(bytes.Clone(b)) }) // the receiver owns its copy
	}
}

// transmit schedules arrive for the time when b reaches the other end.
func (p *simPath) transmit(b []byte, arrive func()) {
	s := p.s
	q := p
	if p.shared != nil {
		q = p.shared
	}

	at := s.now
	if q.f.rate > 0 {
		if q.queued+len(b) > q.f.queue {
			p.drops++
			return
		}
		q.queued += len(b)
		q.busy = max(q.busy, s.now) + int64(float64(len(b))/q.f.rate*1e9)
		at = q.busy
		s.at(at, func() { q.queued -= len(b) })
	}

	at += int64(p.f.delay)
	if p.f.jitter > 0 {
		at += s.rng.Int64N(int64(p.f.jitter))
	}

	p.bytes += int64(len(b))
	s.at(at, func() {
		if !p.dead {
			arrive()
		}
	})
}

// sentRecord tracks what happened to a frame that the link accepted for sending.
type sentRecord struct {
	link   uint64
	seed   uint64
	size   int
	prefix int
	at     int64
	state  string // "acked", "lost", or empty while pending
	doneAt int64
	got    bool
	gap    bool
}

// simNode drives one link as the port does. It checks that frames arrive in order, that each is
// reported exactly once as acknowledged or lost, and that memory stays bounded (invariants F1 to
// F3).
type simNode struct {
	s    *sim
	name string
	l    *link
	out  *simPath
	peer *simNode

	buf    batch
	ev     events
	busy   bool
	held   []event // events that the handler is processing
	frames []fabric.Frame
	copies [][]byte
	timer  uint64 // identifies the newest timer; older timers do nothing when they fire

	// On average, one out of every slowIn handler calls blocks, for a random time of at most slow.
	slow   time.Duration
	slowIn int

	sent    [fabric.Lanes][]*sentRecord
	tickets map[uint64]*sentRecord
	next    [fabric.Lanes]uint64 // next expected frame sequence number of each lane
	rows    uint64
	rowSeen uint64
	up      bool
	links   []fabric.LinkState
	got     int64 // bytes of bodies delivered
	crashed bool  // the node ignores datagrams and timers
	// These fields inject bugs for negative controls. noCongestionControl disables congestion
	// control, and plant, if not nil, may modify the link and its events.
	noCongestionControl bool
	plant               func(*simNode)
	// tap, if not nil, is called with each datagram that the node sends. The datagram is dropped if
	// tap returns false.
	tap     func(d []byte) bool
	planted int
}

func newSimNode(s *sim, name string, cfg linkConfig) *simNode {
	l, err := newLink(&cfg, s.now)
	if err != nil {
		panic(err)
	}

	n := &simNode{
		s:       s,
		name:    name,
		l:       l,
		tickets: make(map[uint64]*sentRecord),
		frames:  make([]fabric.Frame, deliverBatch),
	}
	n.buf.buf = make([]byte, maxBatch)
	for i := range n.next {
		n.next[i] = firstLinkSeq
	}

	s.at(s.now, n.step)
	return n
}

// simPair connects two nodes.
func simPair(s *sim, f simFaults, edit func(*linkConfig)) (a, b *simNode) {
	cfg := func(peer fabric.MemberID, send, recv byte) linkConfig {
		key := func(k byte, index uint64) *packetKey {
			x, err := firstKey(bytes.Repeat([]byte{k}, 32), index)
			if err != nil {
				panic(err)
			}
			return x
		}

		c := linkConfig{
			peer:          peer,
			incarnation:   1,
			windows:       [fabric.Lanes]int{64 << 10, 256 << 10, 128 << 10},
			maxFrame:      40 << 10,
			queueFrames:   2000,
			ticketTimeout: int64(2 * time.Second),
			idleTimeout:   int64(2 * time.Second),
			keepAlive:     int64(500 * time.Millisecond),
			rowInterval:   int64(10 * time.Millisecond),
			rekeyAfter:    500,
			maxDatagram:   65507,
			burst:         1 << 20,
			sendIndex:     uint64(send),
			recvIndex:     uint64(recv),
			sendKey:       key(send, uint64(send)),
			recvKey:       key(recv, uint64(recv)),
		}
		if edit != nil {
			edit(&c)
		}
		return c
	}

	a = newSimNode(s, "a", cfg(2, 1, 2))
	b = newSimNode(s, "b", cfg(1, 2, 1))
	a.peer = b
	b.peer = a
	a.out = &simPath{s: s, f: f, to: b.input}
	b.out = &simPath{s: s, f: f, to: a.input}
	return a, b
}

// input processes a datagram from the path.
func (n *simNode) input(b []byte) { n.inputFrom(n.l.path.dest, b) }

func (n *simNode) inputFrom(from netip.AddrPort, b []byte) {
	if n.crashed {
		return
	}

	var h header
	if v := parseHeader(b, &h); v != accepted || h.index != n.l.cfg.recvIndex {
		return
	}
	key := n.l.recvKeys.forGen(h.gen)
	if key == nil || !n.l.rcvd.isNew(h.number) {
		return
	}

	var nonce aead.Nonce
	payload, ok := key.decrypt(b, h.number, &nonce)
	if !ok {
		return
	}

	v := n.l.receiveFrom(n.s.now, from, &inboundPacket{h: h, b: b, key: key, payload: payload}, !n.busy, &n.ev)
	n.s.note(n.name, 1, h.number, uint64(v))
	gated := v == gateClosed && n.l.phase == phaseGated
	if v != accepted && !gated {
		n.s.fail("%s: datagram %d of an honest peer was rejected: %v", n.name, h.number, v)
	}
	n.step()
}

// step runs timers, delivers events, transmits, and schedules the next timer, as the port does
// after each input.
func (n *simNode) step() {
	if n.l.deadline() <= n.s.now {
		n.l.tick(n.s.now, &n.ev)
		n.collectStateChange()
	}

	n.processResolutions()
	for !n.busy && len(n.ev.list) > 0 {
		n.runHandler()
		n.processResolutions()
	}

	for {
		if n.noCongestionControl {
			n.l.cc.window = 1 << 22
			n.l.cc.budgetAt = 0
		}
		n.buf.fill(n.l, n.s.now, true)
		if n.buf.count == 0 {
			break
		}
		n.buf.encrypt()
		for b := n.buf.unsent(); len(b) > 0; {
			d := b[:min(n.buf.seg, len(b))]
			b = b[len(d):]
			n.s.note(n.name, 2, uint64(len(d)))
			if n.tap == nil || n.tap(d) {
				n.out.send(d)
			}
		}
	}

	n.check()
	n.timer++
	mine := n.timer
	d := n.l.deadline()
	if d <= n.s.now {
		l := n.l
		n.s.fail("%s: busy loop: after processing at %d, the next deadline is %d: "+
			"phase %d, ack %d (%d), window %d, row %v %d held %v, "+
			"pace %d, recovery %d, heard %d, elicit %d, waiting %d, mtu %+v, probe %d",
			n.name, n.s.now, d,
			l.phase, l.rcvd.ackAt, l.rcvd.pending, l.credit.dueAt, l.rowPending(), l.row.dueAt, l.blocked,
			l.paceAt, l.recoveryDeadline(), l.idleSince, l.lastElicitingAt, l.unackedSince, l.mtu, l.probe.dueAt)
		return
	}
	if d != farFuture {
		n.s.at(d, func() {
			if mine == n.timer && !n.crashed {
				n.step()
			}
		})
	}
}

// processResolutions applies any injected bug, and then checks the reports of acknowledged and lost
// frames.
func (n *simNode) processResolutions() {
	if n.plant != nil {
		n.plant(n)
	}
	n.resolve()
}

func (n *simNode) collectStateChange() {
	if !n.busy && n.l.hasStateChange() {
		n.l.collect(n.s.now, &n.ev)
	}
}

// resolve records the outcomes of tickets, and checks that each is reported once and in time.
func (n *simNode) resolve() {
	for _, r := range n.ev.resolved {
		rec := n.tickets[r.Ticket]
		if rec == nil || rec.state != "" {
			n.s.fail("F2: %s: ticket %d was resolved (%v) although it is not pending", n.name, r.Ticket, r.Err)
			continue
		}

		rec.state = "acked"
		rec.doneAt = n.s.now
		if r.Err != nil {
			rec.state = "lost"
			if !errors.Is(r.Err, fabric.ErrLost) {
				n.s.fail("F2: %s: loss without ErrLost: %v", n.name, r.Err)
			}
		}

		limit := fabric.MaxTimeoutFactor*n.l.cfg.ticketTimeout + int64(time.Millisecond)
		if took := n.s.now - rec.at; took > limit {
			n.s.fail("F2: %s: ticket resolved after %v", n.name, time.Duration(took))
		}
	}
	n.ev.resolved = n.ev.resolved[:0]
}

// runHandler simulates one round of handler calls.
func (n *simNode) runHandler() {
	n.held = append(n.held[:0], n.ev.list...)
	n.ev.list = n.ev.list[:0]
	n.copies = n.copies[:0]
	for i := range n.held {
		n.checkEvent(&n.held[i])
	}

	n.busy = true
	done := func() {
		for i := range n.held { // Delivered bytes must not change until the handler returns (invariant D2).
			if !bytes.Equal(n.copies[i], n.held[i].data) {
				n.s.fail("D2: %s: bytes changed while the handler was using them", n.name)
			}
			clear(n.held[i].data) // Zero the bytes to expose any later use.
		}
		n.busy = false
		n.l.release(n.s.now)
		n.l.collect(n.s.now, &n.ev)
	}

	if n.slowIn > 0 && n.s.rng.IntN(n.slowIn) == 0 {
		n.s.after(time.Duration(n.s.rng.Int64N(int64(n.slow))), func() {
			done()
			n.step()
		})
		return
	}
	done()
}

func (n *simNode) checkEvent(e *event) {
	n.copies = append(n.copies, bytes.Clone(e.data))
	switch e.kind {
	case eventFrames:
		c := *e
		for c.count > 0 {
			k, err := c.parse(n.frames, n.l.cfg.maxFrame)
			if err != nil {
				n.s.fail("F1: %s: %v", n.name, err)
				return
			}
			for i := range n.frames[:k] {
				n.delivered(&n.frames[i])
			}
		}
	case eventGap:
		n.gap(e.gap)
	case eventRow:
		r, err := fabric.ParseRow(e.data)
		if err != nil || r.Version <= n.rowSeen {
			n.s.fail("P5: %s: row %d after %d: %v", n.name, r.Version, n.rowSeen, err)
		}
		n.rowSeen = r.Version
		fromSimRow := r.Version < 1<<32 && len(r.Sections) > 0
		if fromSimRow && !bytes.Equal(r.Sections, simRow(r.Version)) {
			n.s.fail("P5: %s: row %d differs from the published row", n.name, r.Version)
		}
	case eventLink:
		if e.state.Up == n.up && len(n.links) > 0 {
			n.s.fail("P4: %s: up=%v was reported twice", n.name, n.up)
		}
		n.up = e.state.Up
		n.links = append(n.links, e.state)
	}

	n.s.note(n.name, 3, uint64(e.kind), uint64(e.lane), e.link, uint64(e.count), e.gap.First, e.gap.Count)
}

// record returns the peer's record of a frame. It fails the run and returns nil if there is none.
func (n *simNode) record(lane fabric.Lane, link uint64) *sentRecord {
	recs := n.peer.sent[lane]
	if link < firstLinkSeq || link-firstLinkSeq >= uint64(len(recs)) {
		n.s.fail("F1: %s: frame %d of the %v lane was never sent", n.name, link, lane)
		return nil
	}
	return recs[link-firstLinkSeq]
}

// delivered checks that f is the next frame of its lane, and is what the peer sent.
func (n *simNode) delivered(f *fabric.Frame) {
	if f.Link != n.next[f.Lane] {
		n.s.fail("F1: %s: got frame %d of the %v lane, want %d", n.name, f.Link, f.Lane, n.next[f.Lane])
	}
	n.next[f.Lane] = f.Link + 1

	rec := n.record(f.Lane, f.Link)
	if rec == nil {
		return
	}
	body := simBytes(rec.seed, rec.size)
	prefix := simBytes(rec.seed+1, rec.prefix)
	if !bytes.Equal(f.Body, body) || !bytes.Equal(f.Prefix, prefix) || f.Stream != rec.seed {
		n.s.fail("F1: %s: frame %d of the %v lane is not what was sent", n.name, f.Link, f.Lane)
	}
	rec.got = true
	n.got += int64(len(f.Body))
}

// gap checks that g starts at the next frame of its lane, and covers only frames reported as lost.
func (n *simNode) gap(g fabric.Gap) {
	if g.First != n.next[g.Lane] || g.Count == 0 {
		n.s.fail("F1: %s: got gap %+v, want it to start at %d", n.name, g, n.next[g.Lane])
	}

	for i := range g.Count {
		rec := n.record(g.Lane, g.First+i)
		if rec == nil {
			return
		}
		rec.gap = true
		if rec.state != "lost" {
			n.s.fail("F1, F2: %s: frame %d of the %v lane was reported in a gap, but its ticket is %q",
				n.name, g.First+i, g.Lane, rec.state)
		}
	}
	n.next[g.Lane] = g.First + g.Count
}

// simPattern is the random data from which all simulated payloads are sliced.
var simPattern = func() []byte {
	b := make([]byte, 4<<20)
	rand.NewChaCha8([32]byte{}).Read(b)
	return b
}()

// simBytes returns n bytes that depend on the seed. The caller must not modify them.
func simBytes(seed uint64, n int) []byte {
	start := int(seed * 0x9e3779b97f4a7c15 >> 44) // within the first MiB
	return simPattern[start : start+n : start+n]
}

// send offers one frame and reports whether it was accepted.
func (n *simNode) send(lane fabric.Lane, size, prefix int) bool {
	rec := &sentRecord{seed: n.s.rng.Uint64(), size: size, prefix: prefix, at: n.s.now}
	ticket := uint64(len(n.tickets)) + 1
	h := fabric.Header{Kind: fabric.KindData, Lane: lane, Stream: rec.seed}
	err := n.l.accept(n.s.now, &h, simBytes(rec.seed+1, prefix), simBytes(rec.seed, size), ticket)
	n.s.note(n.name, 4, uint64(lane), uint64(size), h.Link)
	if err != nil {
		if !errors.Is(err, fabric.ErrNoCredit) && !errors.Is(err, fabric.ErrLinkDown) {
			n.s.fail("F3: %s: frame rejected with %v, want ErrNoCredit or ErrLinkDown", n.name, err)
		}
		return false
	}

	rec.link = h.Link
	n.sent[lane] = append(n.sent[lane], rec)
	n.tickets[ticket] = rec
	if rec.link != uint64(len(n.sent[lane]))+firstLinkSeq-1 {
		n.s.fail("F1: %s: frame numbered %d, want %d", n.name, rec.link, len(n.sent[lane]))
	}
	return true
}

// simRow returns the sections of the row that a simulated member publishes. They change slightly
// with each version and completely every 50 versions.
func simRow(version uint64) []byte {
	b := bytes.Clone(simBytes(version/50, int(version/50*97%700)))
	for i := range min(3, len(b)/8) {
		b[int(version)*(i+7)%len(b)] ^= byte(version)
	}
	return fabric.AppendSection(nil, fabric.Section{ID: 1, Value: b})
}

func (n *simNode) publish() {
	n.rows++
	row := fabric.Row{Owner: n.peer.l.cfg.peer, Incarnation: 1, Version: n.rows, Sections: simRow(n.rows)}
	n.l.setRow(n.s.now, fabric.AppendRow(nil, &row), n.s.rng.IntN(2) == 0)
}

// check verifies the link's internal consistency and memory bounds.
func (n *simNode) check() {
	if err := n.l.check(); err != nil {
		n.s.fail("F3: %s: %v", n.name, err)
	}
}

// check verifies the invariants documented on the link's types.
func (l *link) check() error {
	flying := 0
	bytes := uint64(0)
	for i := range l.sent.ring.Len() {
		if p := l.sent.ring.At(i); p.inFlight {
			flying++
			bytes += uint64(p.size)
		}
	}

	switch {
	case flying != l.sent.inFlight || bytes != l.cc.inFlight:
		return fmt.Errorf("%d packets and %d bytes are in flight, but the counters show %d and %d",
			flying, bytes, l.sent.inFlight, l.cc.inFlight)
	case l.sent.ring.Len() > 2*maxOutstanding:
		return fmt.Errorf("%d sent packets are tracked, want at most 2*maxOutstanding", l.sent.ring.Len())
	case l.cc.window < minDatagram || l.window() < minDatagram:
		return fmt.Errorf("congestion window is %d, want at least minDatagram", l.cc.window)
	}

	for i := range l.out {
		if err := errors.Join(l.out[i].check(), l.in[i].check()); err != nil {
			return fmt.Errorf("%v lane: %w", fabric.Lane(i), err)
		}
	}
	return nil
}

func (s spans) check(lo, hi uint64) error {
	for i, e := range s {
		outside := e.lo < lo || e.hi > hi
		outOfOrder := i > 0 && s[i-1].hi >= e.lo
		if e.lo >= e.hi || outside || outOfOrder {
			return fmt.Errorf("span %d of %v is empty, out of order or outside %d..%d", i, s, lo, hi)
		}
	}
	return nil
}

func (l *sendLane) check() error {
	ordered := l.base <= l.next && l.next <= l.end
	bounded := l.end-l.base <= l.bound && l.frames.Len() <= l.maxFrames
	switch {
	case !ordered || !bounded:
		return fmt.Errorf("inconsistent send lane: base %d, next %d, end %d, bound %d, %d frames",
			l.base, l.next, l.end, l.bound, l.frames.Len())
	case uint64(len(l.ring)) > 2*max(l.bound, minRing):
		return fmt.Errorf("send ring of %d bytes is too large for a bound of %d", len(l.ring), l.bound)
	case l.frames.Len() > 0:
		firstIsStale := l.skipAcked && l.frames.Front().end <= l.base
		last := l.frames.At(l.frames.Len() - 1)
		if firstIsStale || last.end != l.end {
			return fmt.Errorf("frames do not match base %d and end %d", l.base, l.end)
		}
	}

	for _, a := range l.acked {
		if a.lo <= l.base {
			return fmt.Errorf("acked ranges %v are inconsistent with base %d", l.acked, l.base)
		}
		for _, o := range l.lost {
			if a.lo < o.hi && o.lo < a.hi {
				return fmt.Errorf("acked ranges %v overlap lost ranges %v", l.acked, l.lost)
			}
		}
	}
	return errors.Join(l.acked.check(l.base, l.next), l.lost.check(l.base, l.next))
}

func (l *recvLane) check() error {
	ordered := l.done <= l.taken && l.taken <= l.contig && l.contig <= l.limit
	switch {
	case !ordered || l.limit > l.done+l.window:
		return fmt.Errorf("inconsistent receive lane: done %d, taken %d, contig %d, limit %d, window %d",
			l.done, l.taken, l.contig, l.limit, l.window)
	case uint64(cap(l.buf)) > 2*max(l.window, minRing):
		return fmt.Errorf("buffer of %d bytes is too large for a window of %d", cap(l.buf), l.window)
	case len(l.holes) > maxHoles+maxRangesPerPacket || l.skips.Len() > maxSkips+maxRangesPerPacket:
		return fmt.Errorf("too many holes (%d) or skips (%d)", len(l.holes), l.skips.Len())
	}
	return l.holes.check(l.contig+1, l.limit)
}
