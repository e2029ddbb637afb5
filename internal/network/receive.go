package network

import (
	"bytes"
	"cmp"
	"errors"
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/network/reach"
)

// heardInterval limits how often a peer's frames are reported to the router as a sign of life.
const heardInterval = 2 * time.Millisecond

// A receiver passes the callbacks of one fabric to the Port's router and handler.
type receiver struct {
	port   *Port
	fabric *Fabric
}

func (r *receiver) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	peer := r.port.peer(from)
	if peer == nil {
		return
	}

	direct := r.fabric != r.port.links.relay
	if direct && peer.heardAt.Every(time.Now(), heardInterval) {
		r.port.input(func(router *reach.Router, now time.Duration) { router.Heard(now, from) })
	}

	// Frames of the other classes stay in batches.
	start := 0
	for i := range frames {
		if frames[i].Class == fabric.ClassFIFO {
			peer.deliver(frames[start:i])
			peer.deliverFIFO(frames[i])
			start = i + 1
		}
	}
	peer.deliver(frames[start:])
}

func (p *portPeer) deliver(frames []fabric.Frame) {
	if len(frames) == 0 {
		return
	}

	p.inHandler.Add(1)
	p.port.handler.Deliver(p.id, frames)
	p.inHandler.Add(-1)
}

func (r *receiver) Gap(from fabric.MemberID, gap fabric.Gap) { r.port.handler.Gap(from, gap) }

func (r *receiver) Resolve(settled []fabric.Resolution) {
	if r.fabric == r.port.links.stream {
		for _, s := range settled {
			if s.Lane == fabric.LaneBulk && !s.Acked() {
				r.port.input(func(router *reach.Router, now time.Duration) { router.BulkLost(now, s.To) })
			}
		}
	}

	settled = r.port.fifo.resolve(settled)
	if len(settled) > 0 {
		r.port.handler.Resolve(settled)
	}
}

func (r *receiver) Row(from fabric.MemberID, row fabric.Row) {
	peer := r.port.peer(from)
	if peer == nil {
		return
	}

	var linksErr error
	r.port.input(func(router *reach.Router, now time.Duration) {
		linksErr = router.Row(now, &row, r.fabric.Index)
	})

	inner, programErr := programRow(&row)
	if err := cmp.Or(linksErr, programErr); err != nil {
		peer.reject(err)
		return
	}
	if inner.Version != 0 {
		peer.reportRow(inner)
	}
}

// Link is the only input through which a peer gets its first route or loses its last one.
func (r *receiver) Link(id fabric.MemberID, state fabric.LinkState) {
	peer := r.port.peer(id)
	if peer == nil {
		return
	}

	r.port.input(func(router *reach.Router, now time.Duration) { router.Link(now, id, r.fabric.Index, state.Up) })
	peer.reportLink(state)
}

// peerNews merges what the fabrics report about one peer's row and link. Only the latest values
// matter, so no fabric waits for another: the goroutine that is already calling the handler passes
// them on.
type peerNews struct {
	mu         sync.Mutex // guards the fields below
	busy       bool       // a goroutine is in flushNews
	row        fabric.Row // the newest row; its Sections are set only while rowPending is true
	rowPending bool
	link       fabric.LinkState // the current state
	reported   fabric.LinkState // the state that the handler knows
}

// forgetIncarnation makes the next row and link count as new, whatever their incarnation.
func (n *peerNews) forgetIncarnation() {
	n.mu.Lock()
	defer n.mu.Unlock()

	n.row = fabric.Row{}
	n.rowPending = false
	n.link.Incarnation = 0
}

// reportRow passes row to the handler, unless another fabric has brought it or a newer one.
func (p *portPeer) reportRow(row fabric.Row) {
	n := &p.news
	n.mu.Lock()
	defer n.mu.Unlock()

	if !row.Newer(&n.row) {
		return
	}
	if n.busy {
		row.Sections = bytes.Clone(row.Sections) // The row outlives this call.
	}

	n.row = row
	n.rowPending = true
	p.flushNews()
}

// reportLink tells the handler if the change of one fabric's link has changed whether the peer has
// a route, or which of its processes is reached.
func (p *portPeer) reportLink(change fabric.LinkState) {
	n := &p.news
	n.mu.Lock()
	defer n.mu.Unlock()

	if change.Up {
		n.link.Incarnation = max(n.link.Incarnation, change.Incarnation)
	}
	n.link.Up = p.route.Load() != reach.None && n.link.Incarnation != 0
	n.link.Err = nil
	if !n.link.Up {
		n.link.Err = cmp.Or(change.Err, fabric.ErrLinkDown)
	}
	p.flushNews()
}

var errRestarted = errors.New("the peer has restarted")

// nextLink returns the next state that the handler must be told, if there is one.
func (n *peerNews) nextLink() (fabric.LinkState, bool) {
	switch {
	case n.link.Up != n.reported.Up:
		n.reported = n.link
	case n.link.Up && n.link.Incarnation != n.reported.Incarnation:
		// One fabric has reached the new process before another noticed the end of the old one.
		n.reported = fabric.LinkState{Incarnation: n.reported.Incarnation, Err: errRestarted}
	default:
		return fabric.LinkState{}, false
	}
	return n.reported, true
}

// flushNews calls the handler until it is up to date, unless another goroutine is doing so. The
// caller must hold news.mu, which is released during the calls.
func (p *portPeer) flushNews() {
	n := &p.news
	if n.busy {
		return
	}

	n.busy = true
	p.inHandler.Add(1)
	for {
		if link, ok := n.nextLink(); ok {
			n.mu.Unlock()
			p.port.handler.Link(p.id, link)
			n.mu.Lock()
			continue
		}
		if !n.rowPending {
			break
		}

		row := n.row
		n.row.Sections = nil
		n.rowPending = false

		n.mu.Unlock()
		p.port.handler.Row(p.id, row)
		n.mu.Lock()
	}
	p.inHandler.Add(-1)
	n.busy = false
}
