package fabrictest

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// refNet is a minimal in-memory fabric that runs in a synctest bubble. If bug is not empty, its
// ports have the named bug (see TestSuiteFindsPlantedBugs).
type refNet struct {
	bug string
	opt Options

	mu    sync.Mutex
	ports map[fabric.MemberID]*refPort
	ids   []fabric.MemberID
	cuts  map[[2]fabric.MemberID]bool
	end   chan struct{} // closed when the case ends
	ticks int           // counts the opportunities for an intermittent bug
}

// refPort is the port of one incarnation of a member. All fields are guarded by refNet.mu.
type refPort struct {
	n       *refNet
	id      fabric.MemberID
	inc     uint64
	h       fabric.Handler
	up      map[fabric.MemberID]uint64 // incarnation of each reachable peer
	out     map[fabric.MemberID]*outLink
	in      map[fabric.MemberID]*inbox
	settled []fabric.Resolution
	row     fabric.Row
	rowSet  bool
	killed  bool
	closed  bool
	wake    *sync.Cond
	wg      sync.WaitGroup
	stop    chan struct{}
	stats   map[fabric.MemberID]*fabric.LinkStats
}

// outLink is the sending side of the link to one peer.
type outLink struct {
	lanes [fabric.Lanes]struct {
		link  uint64
		queue []*refFrame
		bytes int
		moved int64 // time of the last ack
	}
	rowDue   time.Time
	rowAcked uint64 // last version of the row that the peer received
	withheld bool   // set by WithholdRow
}

// refFrame is a frame that has been accepted for sending and is not yet resolved.
type refFrame struct {
	f      fabric.Frame
	ticket uint64
	weight int
	at     int64
	moved  bool // copied to the receiver but not yet acked
}

// inbox holds what has arrived from one peer and awaits the handler.
type inbox struct {
	links []fabric.LinkState
	rows  []fabric.Row // holds at most one row, unless a bug is planted
	lanes [fabric.Lanes]struct {
		next  uint64
		queue []fabric.Frame
		bytes int
	}
	last fabric.Row
}

// is reports whether the named bug is planted.
func (n *refNet) is(bug string) bool { return n.bug == bug }

// everyNth reports whether the named bug is planted and strikes now, which it does once in the
// given number of calls.
func (n *refNet) everyNth(bug string, every int) bool {
	if n.bug != bug {
		return false
	}
	n.ticks++
	return n.ticks%every == 0
}

func newRefNet(bug string, ids []fabric.MemberID, opt Options) *refNet {
	return &refNet{
		bug:   bug,
		opt:   opt,
		ids:   ids,
		end:   make(chan struct{}),
		ports: make(map[fabric.MemberID]*refPort),
		cuts:  make(map[[2]fabric.MemberID]bool),
	}
}

// refFactory returns a factory for reference ports with the named bug, or with none if bug is
// empty.
func refFactory(bug string) Factory {
	return Factory{
		Name:     "reference",
		Slack:    400 * time.Millisecond,
		Timeout:  time.Second,
		Synctest: true,
		New: func(
			tb testing.TB, ids []fabric.MemberID, handlers map[fabric.MemberID]fabric.Handler, opt Options,
		) *Cluster {
			if bug != "" { // speed up the detection of bugs that show as timeouts
				opt.TicketTimeout = min(opt.TicketTimeout, 1500*time.Millisecond)
			}

			n := newRefNet(bug, ids, opt)
			tb.Cleanup(func() { close(n.end) })
			for _, id := range ids {
				n.start(id, 1, handlers[id])
			}

			return &Cluster{
				Port:    func(id fabric.MemberID) fabric.Port { return n.port(id) },
				Kill:    func(id fabric.MemberID) { n.port(id).kill() },
				Restart: func(id fabric.MemberID, h fabric.Handler) { n.restart(id, h) },
				Cut:     func(from, to fabric.MemberID) { n.cut(from, to, true) },
				Restore: func(from, to fabric.MemberID) { n.cut(from, to, false) },
				Close: func() {
					for _, id := range ids {
						n.port(id).Close()
					}
				},
			}
		},
	}
}

func (n *refNet) port(id fabric.MemberID) *refPort {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.ports[id]
}

func (n *refNet) cut(from, to fabric.MemberID, on bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cuts[[2]fabric.MemberID{from, to}] = on

	if p := n.ports[to]; p != nil && !on && n.is("unacked frames are delivered again") {
		for l := range p.out[from].lanes {
			for _, f := range p.out[from].lanes[l].queue {
				f.moved = false
			}
		}
	}
	if p := n.ports[from]; p != nil && !on && n.is("a cut loses frames silently") {
		for l := range p.out[to].lanes {
			p.out[to].lanes[l].link -= uint64(len(p.out[to].lanes[l].queue))
		}
		p.loseAll(to, fabric.ErrLinkDown)
	}

	for _, p := range n.ports {
		p.pump()
	}
}

func (n *refNet) start(id fabric.MemberID, inc uint64, h fabric.Handler) {
	p := &refPort{
		n:     n,
		id:    id,
		inc:   inc,
		h:     h,
		up:    make(map[fabric.MemberID]uint64),
		out:   make(map[fabric.MemberID]*outLink),
		in:    make(map[fabric.MemberID]*inbox),
		wake:  sync.NewCond(&n.mu),
		stop:  make(chan struct{}),
		stats: make(map[fabric.MemberID]*fabric.LinkStats),
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	n.ports[id] = p
	for _, peer := range n.ids {
		if peer == id {
			continue
		}
		p.stats[peer] = &fabric.LinkStats{Peer: peer}
		p.renew(peer)
		p.wg.Go(func() { p.serve(peer) })
		if n.is("handler calls run at the same time") {
			p.wg.Go(func() { p.serve(peer) })
		}
		if q := n.ports[peer]; q != nil && !q.stopped() {
			p.linkUp(q)
			q.linkUp(p)
		}
	}

	p.wg.Go(p.resolver)
	p.wg.Go(p.timer)
}

func (n *refNet) restart(id fabric.MemberID, h fabric.Handler) {
	inc := n.port(id).inc + 1
	if n.is("a restart keeps the incarnation") {
		inc--
	}
	n.start(id, inc, h)
}

func (p *refPort) stopped() bool { return p.closed || p.killed }

// renew resets the state of the link to a peer for a new incarnation of that peer.
func (p *refPort) renew(peer fabric.MemberID) {
	var links []fabric.LinkState
	var last fabric.Row
	if old := p.in[peer]; old != nil {
		links = old.links
		last = old.last
		if p.n.is("frames of an earlier incarnation arrive") {
			p.in[peer].links = append(links, fabric.LinkState{Up: true})
			p.out[peer] = &outLink{}
			return
		}
	}

	p.out[peer] = &outLink{}
	p.in[peer] = &inbox{links: links, last: last}
	for l := range fabric.Lanes {
		p.in[peer].lanes[l].next = 1
	}
}

func (p *refPort) linkUp(q *refPort) {
	again := p.up[q.id] != q.inc
	keep := p.out[q.id]
	if again {
		p.renew(q.id)
		if p.n.is("frames of a dead receiver go to its next incarnation") && keep != nil && q.inc > 1 {
			p.out[q.id] = keep
			for l := range keep.lanes {
				for i, f := range keep.lanes[l].queue {
					f.moved = false
					f.f.Link = uint64(i) + 1
				}
				keep.lanes[l].link = uint64(len(keep.lanes[l].queue))
			}
		}
	}

	p.up[q.id] = q.inc
	p.stats[q.id].Up = true
	p.stats[q.id].Incarnation = q.inc
	p.in[q.id].links = append(p.in[q.id].links, fabric.LinkState{Up: true, Incarnation: q.inc})
	p.wake.Broadcast()
	p.pump()
}

func (p *refPort) linkDown(peer fabric.MemberID, why error) {
	ignored := p.n.is("a peer crash is not reported") ||
		p.n.is("the queue for a dead peer is unbounded") ||
		p.n.is("frames to a dead peer are acked")
	if ignored {
		return
	}

	delete(p.up, peer)
	p.stats[peer].Up = false
	if p.n.is("a link is down without a reason") {
		why = nil
	}
	p.in[peer].links = append(p.in[peer].links, fabric.LinkState{Err: why})
	if !p.n.is("frames of a dead receiver go to its next incarnation") {
		p.loseAll(peer, fabric.ErrLinkDown)
	}
	p.wake.Broadcast()
}

func (p *refPort) loseAll(peer fabric.MemberID, why error) {
	o := p.out[peer]
	for l := range o.lanes {
		for _, f := range o.lanes[l].queue {
			p.settle(peer, fabric.Lane(l), f, fabric.Lost(why))
		}
		o.lanes[l].queue = nil
	}
}

// settle returns a frame's flow-control credit to its lane and reports the frame as acked, or as
// lost if err is not nil.
func (p *refPort) settle(peer fabric.MemberID, lane fabric.Lane, f *refFrame, err error) {
	q := &p.out[peer].lanes[lane]
	if !p.n.is("credit leaks") {
		q.bytes -= f.weight
	}

	s := &p.stats[peer].Lane[lane]
	s.Queued--
	if err == nil {
		s.Acked++
	} else {
		s.Lost++
	}

	silentAck := f.ticket == 0 && err == nil && !p.n.is("acks of ticket 0 are reported")
	if p.n.everyNth("a ticket is forgotten", 50) || silentAck {
		return
	}

	r := fabric.Resolution{To: peer, Ticket: f.ticket, Lane: lane, Err: err}
	if p.n.is("a resolution names the wrong lane") {
		r.Lane = fabric.LaneControl
	}
	if err != nil && p.n.is("a loss does not wrap ErrLost") {
		r.Err = errors.New("untyped loss")
	}
	if err != nil && p.n.is("a loss is reported as an ack") {
		r.Err = nil
	}

	p.settled = append(p.settled, r)
	if p.n.everyNth("a ticket resolves twice", 50) {
		p.settled = append(p.settled, r)
	}
	p.wake.Broadcast()
}

func (p *refPort) Capabilities() fabric.Capabilities {
	c := fabric.Capabilities{
		Name:          "reference",
		MaxFrame:      p.n.opt.MaxFrame,
		TicketTimeout: p.n.opt.TicketTimeout,
	}
	if p.n.is("capabilities change") {
		p.n.mu.Lock()
		defer p.n.mu.Unlock()
		p.n.ticks++
		c.MaxFrame -= p.n.ticks % 2
	}
	return c
}

func (p *refPort) Now() fabric.Time {
	now := fabric.Time{Nanos: time.Now().UnixNano(), Error: time.Microsecond}
	p.n.mu.Lock()
	defer p.n.mu.Unlock()
	if p.n.everyNth("the clock goes backward", 20) {
		now.Nanos -= int64(time.Hour)
	}
	if p.n.is("the clock exceeds its error bound") && p.id == p.n.ids[1] {
		now.Nanos += int64(time.Hour)
	}
	return now
}

func (p *refPort) Stats(dst []fabric.LinkStats) []fabric.LinkStats {
	p.n.mu.Lock()
	defer p.n.mu.Unlock()
	for _, s := range p.stats {
		c := *s
		for l := range c.Lane {
			c.Lane[l].QueuedBytes = p.out[s.Peer].lanes[l].bytes
			c.Lane[l].CreditBytes = p.n.opt.QueueBytes - c.Lane[l].QueuedBytes
		}
		if p.n.is("the queue is misreported") {
			c.Lane[0].Queued++
		}
		if p.n.is("a counter decreases") {
			c.BytesSent = 1 << 20 / (1 + c.BytesSent)
		}
		dst = append(dst, c)
	}
	return dst
}

func (p *refPort) Send(batch []fabric.Outgoing) error {
	caps := p.Capabilities()
	p.n.mu.Lock()
	defer p.n.mu.Unlock()

	se := &fabric.SendError{}
	for i := range batch {
		o := &batch[i]
		if err := fabric.CheckOutgoing(o, &caps); err != nil && !p.n.is("size limits are not checked") {
			if p.n.is("the wrong frame of a batch is refused") {
				i = 0
				o = &batch[0]
			}
			se.Refused = append(se.Refused, fabric.Refusal{Index: i, Ticket: o.Ticket, Err: err})
			continue
		}
		p.sendOne(i, o, se)
	}

	hideRefusals := p.n.is("Send succeeds after Close") && p.closed
	if hideRefusals || len(se.Refused) == 0 {
		return nil
	}
	if p.n.is("Send returns an untyped error") {
		return errors.New("no")
	}
	return se
}

// sendOne queues o for each of its destinations, and adds any refusals to se.
func (p *refPort) sendOne(index int, o *fabric.Outgoing, se *fabric.SendError) {
	bad := false
	for i, to := range o.To {
		var prefix []byte
		if o.Prefix != nil {
			prefix = o.Prefix[i]
		}
		if p.n.is("all destinations get the first one's prefix") && o.Prefix != nil {
			prefix = o.Prefix[0]
		}

		err := p.admit(to, o, len(prefix)+len(o.Body))
		if bad && p.n.is("one destination without credit blocks the others") {
			err = fabric.ErrNoCredit
		}
		if err != nil {
			bad = true
			se.Refused = append(se.Refused, fabric.Refusal{Index: index, To: to, Ticket: o.Ticket, Err: err})
			if errors.Is(err, fabric.ErrNoCredit) && !p.n.is("refusals are not counted") {
				p.stats[to].Lane[o.Lane].NoCredit++
			}
			if !p.n.is("a refused frame is sent anyway") || !errors.Is(err, fabric.ErrNoCredit) {
				continue
			}
		}
		p.enqueue(to, o, prefix)
	}
	p.pump()
}

// weigh returns the credit that a frame of the given size uses.
func (p *refPort) weigh(bytes int) int {
	if p.n.is("empty frames use no credit") {
		return bytes
	}
	return bytes + 32
}

// admit returns the reason for refusing a frame, or nil if the frame may be queued.
func (p *refPort) admit(to fabric.MemberID, o *fabric.Outgoing, size int) error {
	out := p.out[to]
	switch {
	case p.stopped():
		return fabric.ErrClosed
	case out == nil && p.n.is("an unknown peer yields ErrLinkDown"):
		return fabric.ErrLinkDown
	case out == nil:
		return fabric.ErrUnknownPeer
	case p.up[to] == 0:
		return fabric.ErrLinkDown
	case p.n.is("an unbounded queue"):
		return nil
	case p.n.is("the queue for a dead peer is unbounded") && p.n.ports[to].stopped():
		return nil
	}

	lane := o.Lane
	if p.n.is("lanes share their credit") {
		lane = 0
	}
	for out.lanes[lane].bytes+p.weigh(size) > p.n.opt.QueueBytes-2048 {
		if !p.n.is("Send blocks") || p.stopped() {
			return fabric.ErrNoCredit
		}
		p.wake.Wait()
	}
	return nil
}

func (p *refPort) enqueue(to fabric.MemberID, o *fabric.Outgoing, prefix []byte) {
	lane := o.Lane
	q := &p.out[to].lanes[lane]
	q.link++
	link := q.link
	if p.n.everyNth("a frame is numbered before it is queued", 7) {
		p.n.mu.Unlock()
		time.Sleep(time.Microsecond)
		p.n.mu.Lock()
	}

	f := fabric.Frame{
		Header: fabric.Header{
			Kind:      o.Kind,
			Class:     o.Class,
			Lane:      lane,
			Link:      link,
			Stream:    o.Stream,
			Timestamp: o.Timestamp,
		},
	}
	if f.Kind == 0 {
		f.Kind = fabric.KindData
	}
	f.Body = o.Body
	f.Prefix = prefix
	if !p.n.is("Send retains the caller's buffer") {
		f.Body = bytes.Clone(o.Body)
		f.Prefix = bytes.Clone(prefix)
	}
	if p.n.is("large frames are truncated") && len(f.Body) > 60_000 {
		f.Body = f.Body[:60_000]
	}
	if p.n.is("the timestamp is dropped") {
		f.Timestamp = fabric.Timestamp{}
	}
	if p.n.is("link sequences start at 0") {
		f.Link--
	}

	r := &refFrame{f: f, ticket: o.Ticket, weight: p.weigh(len(f.Body) + len(f.Prefix)), at: time.Now().UnixNano()}
	q.queue = append(q.queue, r)
	acct := q
	if p.n.is("lanes share their credit") {
		acct = &p.out[to].lanes[0]
	}
	acct.bytes += r.weight

	s := p.stats[to]
	s.Lane[lane].Sent++
	s.Lane[lane].Queued++
	s.BytesSent += uint64(r.weight)

	ackForDeadPeer := p.n.is("frames to a dead peer are acked") && p.n.ports[to].stopped()
	if p.n.is("frames are acked before they are sent") || ackForDeadPeer {
		p.settle(to, lane, r, nil)
		r.ticket = 0
		r.weight = 0
		s.Lane[lane].Queued++
	}
}

// pump copies queued frames and rows to every receiver that has space, and acks them.
func (p *refPort) pump() {
	if p.stopped() {
		return
	}
	for _, to := range p.n.ids {
		q := p.n.ports[to]
		livePeer := to != p.id && q != nil && !q.stopped()
		linked := livePeer && p.up[to] == q.inc && q.up[p.id] == p.inc
		if !linked {
			continue
		}

		if !p.n.cuts[[2]fabric.MemberID{p.id, to}] {
			for l := range p.out[to].lanes {
				p.move(q, fabric.Lane(l))
			}
			p.moveRow(q)
		}
		if !p.n.cuts[[2]fabric.MemberID{to, p.id}] {
			p.ack(to)
		}
	}
}

// move copies the new frames of a lane to q's inbox, as long as they fit.
func (p *refPort) move(q *refPort, lane fabric.Lane) {
	in := &q.in[p.id].lanes[lane]
	for _, f := range p.out[q.id].lanes[lane].queue {
		if f.moved {
			continue
		}
		if in.bytes+f.weight > p.n.opt.QueueBytes && !p.n.is("an unbounded queue") {
			return
		}

		f.moved = true
		overflows := p.n.is("a slow receiver's frames are dropped") && len(in.queue) > 8
		if p.n.everyNth("acked and dropped", 40) || overflows {
			continue
		}

		in.queue = append(in.queue, f.f)
		in.bytes += f.weight
		if p.n.everyNth("a frame arrives twice", 40) {
			in.queue = append(in.queue, f.f)
		}
		if n := len(in.queue); n > 1 && p.n.everyNth("frames are reordered", 40) {
			in.queue[n-1], in.queue[n-2] = in.queue[n-2], in.queue[n-1]
		}
	}
	q.wake.Broadcast()
}

func (p *refPort) ack(to fabric.MemberID) {
	for l := range p.out[to].lanes {
		q := &p.out[to].lanes[l]
		if len(q.queue) == 0 || !q.queue[0].moved {
			continue
		}

		q.moved = time.Now().UnixNano()
		q.queue = slices.DeleteFunc(q.queue, func(f *refFrame) bool {
			if f.moved && f.weight > 0 {
				p.settle(to, fabric.Lane(l), f, nil)
			}
			return f.moved
		})
	}
}

func (p *refPort) moveRow(q *refPort) {
	o := p.out[q.id]
	unsent := p.rowSet && o.rowAcked != p.row.Version
	if !unsent || o.withheld || time.Now().Before(o.rowDue) {
		return
	}

	in := q.in[p.id]
	if !p.n.is("every version of a row is queued") {
		in.rows = in.rows[:0]
	}
	in.rows = append(in.rows, p.row)
	o.rowAcked = p.row.Version
	p.stats[q.id].RowsSent++
	q.wake.Broadcast()
}

func (p *refPort) Publish(row fabric.Row, prompt []fabric.MemberID) error {
	p.n.mu.Lock()
	defer p.n.mu.Unlock()
	switch {
	case p.stopped():
		return fabric.ErrClosed
	case len(row.Sections) > fabric.MaxRowSections:
		return fmt.Errorf("%w: row of %d bytes", fabric.ErrTooLarge, len(row.Sections))
	case p.rowSet && row.Version <= p.row.Version && !p.n.is("stale rows are accepted"):
		return fabric.ErrStaleRow
	}

	if p.n.is("concurrent Publish calls race") {
		p.n.mu.Unlock()
		time.Sleep(time.Millisecond / time.Duration(row.Version)) // Later versions overtake earlier ones.
		p.n.mu.Lock()
	}
	if !p.n.is("Publish retains the caller's buffer") {
		row.Sections = bytes.Clone(row.Sections)
	}

	p.row = row
	p.rowSet = true
	for _, to := range p.n.ids {
		o := p.out[to]
		if o == nil {
			continue
		}
		if slices.Contains(prompt, to) && !p.n.is("prompt is ignored") {
			o.rowDue = time.Time{}
		} else if !o.rowDue.After(time.Now()) {
			o.rowDue = time.Now().Add(p.n.opt.RowInterval)
		}
		if p.n.is("a row is not retransmitted") && p.n.cuts[[2]fabric.MemberID{p.id, to}] {
			o.rowAcked = row.Version
		}
	}
	p.pump()
	return nil
}

// WithholdRow implements [fabric.RowWithholder].
func (p *refPort) WithholdRow(id fabric.MemberID, on bool) {
	p.n.mu.Lock()
	defer p.n.mu.Unlock()
	o := p.out[id]
	if on && p.n.is("rows are not withheld") {
		return
	}
	if !on && p.n.is("withheld rows are never resumed") {
		return
	}

	o.withheld = on
	if !on {
		o.rowDue = time.Time{}
	}
	p.pump()
}

// timer expires old frames and sends rows that are due.
func (p *refPort) timer() {
	t := time.NewTicker(10 * time.Millisecond)
	defer t.Stop()
	for {
		select {
		case <-p.stop:
			if !p.n.is("Close leaks a goroutine") {
				return
			}
			<-p.n.end
			return
		case now := <-t.C:
			p.n.mu.Lock()
			p.expire(now)
			p.pump()
			p.n.mu.Unlock()
		}
	}
}

func (p *refPort) expire(now time.Time) {
	if p.n.is("tickets do not time out") {
		return
	}
	for to, o := range p.out {
		for l := range o.lanes {
			q := &o.lanes[l]
			if p.n.is("frames expire despite lane progress") {
				q.moved = 0
			}

			before := fabric.ExpiryCutoff(now.UnixNano(), q.moved, p.n.opt.TicketTimeout)
			lost := 0
			q.queue = slices.DeleteFunc(q.queue, func(f *refFrame) bool {
				late := f.at <= before
				if late {
					lost++
					p.settle(to, fabric.Lane(l), f, fabric.Lost(fabric.ErrTimeout))
				}
				return late
			})
			if lost > 0 && p.n.is("a loss is silent") {
				q.link -= uint64(lost)
			}
		}
	}
}

// resolver calls Resolve until the port has stopped and no resolutions remain.
func (p *refPort) resolver() {
	p.n.mu.Lock()
	defer p.n.mu.Unlock()
	for {
		for len(p.settled) == 0 && !p.stopped() {
			p.wake.Wait()
		}
		if p.killed || len(p.settled) == 0 {
			return
		}

		settled := p.settled
		p.settled = nil
		p.n.mu.Unlock()
		p.h.Resolve(settled)
		p.n.mu.Lock()
	}
}

func (p *refPort) kill() {
	p.n.mu.Lock()
	p.killed = true
	p.leave(errors.New("peer stopped responding"))
	p.n.mu.Unlock()
	p.wg.Wait()
}

func (p *refPort) leave(why error) {
	close(p.stop)
	p.wake.Broadcast()
	for _, id := range p.n.ids {
		q := p.n.ports[id]
		livePeer := q != nil && q != p && !q.stopped()
		if livePeer && q.up[p.id] == p.inc {
			q.linkDown(p.id, why)
		}
	}
}

func (p *refPort) Close() error {
	p.n.mu.Lock()
	again := p.stopped()
	if again && p.n.is("a second Close fails") {
		p.n.mu.Unlock()
		return errors.New("already closed")
	}

	if !again {
		if !p.n.is("Close does not resolve") {
			for peer := range p.out {
				why := fabric.ErrClosed
				if p.n.is("Close resolves tickets with ErrLinkDown") {
					why = fabric.ErrLinkDown
				}
				p.loseAll(peer, why)
			}
		}
		p.closed = true
		p.leave(errors.New("closed by the peer"))
	}
	p.n.mu.Unlock()

	if !p.n.is("delivers after Close") && !p.n.is("Close does not wait") && !p.n.is("Close leaks a goroutine") {
		p.wg.Wait()
	}
	return nil
}
