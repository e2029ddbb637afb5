package engine

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

// appendTicket is the ticket of all large appends. They can share one because the engine only counts
// how many are in flight.
var appendTicket = wire.AppendTickets.Ticket(0)

// reportEvery is the minimum interval between reports to raft that a peer is unreachable. One
// report is enough to make raft probe, and the last loss of a burst is always reported.
const reportEvery = 50 * time.Millisecond

// flow follows the raft messages that are sent as frames. It leaves out entries that are already in
// flight, and reports lost messages to raft, which retransmits them.
type flow struct {
	*env
	byPeer perPeer[peerFlow]
}

type peerFlow struct {
	appends    appends
	unreported bool          // a loss has not been reported to raft yet
	reportAt   time.Duration // earliest time for the next report
}

func (w *flow) removePeer(id fabric.MemberID) { w.byPeer.remove(id) }

// forget records that whatever is in flight to p may be lost.
func (w *flow) forget(p *peer) { w.byPeer.of(p.id).appends.lost() }

// preview returns the part of m that frame would send, or nil if there is none. It records nothing.
func (w *flow) preview(p *peer, m *raftpb.Message) *raftpb.Message {
	if m.GetType() != raftpb.MsgApp || !p.hasRoute() {
		return m
	}

	scratch := w.byPeer.of(p.id).appends
	return scratch.next(m, false)
}

// trim returns what must be sent of a message that ordered delivery takes, or nil. See appends.next.
func (w *flow) trim(p *peer, m *raftpb.Message, inOrder bool) *raftpb.Message {
	return w.byPeer.of(p.id).appends.next(m, inOrder)
}

// frame fills in f, which must be zero, for the message m. needed is false if nothing needs to be
// sent.
func (w *flow) frame(f *Frame, p *peer, m *raftpb.Message) (needed bool) {
	appends := &w.byPeer.of(p.id).appends
	size, isAppend := wire.MaxSize(m)

	// Without a route the message may go over rafthttp, which does not say what is in flight.
	if isAppend && p.hasRoute() {
		rest := appends.next(m, false)
		if rest == nil {
			return false
		}
		if rest != m {
			m = rest
			size, _ = wire.MaxSize(m)
		}
	}

	f.To = p.id
	f.By = p.reach.RouteFor(size)
	f.M = m
	f.Shareable = isAppend
	if f.By == NoCarrier {
		return true
	}

	w.label(f)
	if isAppend && size >= largeAppend {
		f.Ticket = appendTicket
		appends.sent()
	}
	return true
}

// refused records that a port rejected a frame. See Engine.Refused.
func (w *flow) refused(p *peer, f *Frame, full bool) (known bool) {
	appends := &w.byPeer.of(p.id).appends
	if f.M.GetType() == raftpb.MsgApp {
		inFlight := appends.refused(f.M.GetIndex(), f.Ticket == appendTicket)
		if inFlight && full {
			return true
		}
	}

	appends.lost()
	w.reportLoss(p)
	return false
}

// settled records the outcome of a frame whose ticket is appendTicket or 0.
func (w *flow) settled(p *peer, ticket uint64, lost bool) {
	appends := &w.byPeer.of(p.id).appends
	if ticket == appendTicket {
		appends.settled()
	}

	// A frame without a ticket may have been a small append.
	if lost {
		appends.lost()
	}
}

// reportLoss reports p to raft as unreachable, at most once per reportEvery.
func (w *flow) reportLoss(p *peer) {
	w.byPeer.of(p.id).unreported = true
	w.flushReport(p)
}

// flushReport makes the pending report about p, if there is one and its time has come.
func (w *flow) flushReport(p *peer) {
	s := w.byPeer.of(p.id)
	if !s.unreported || w.now < s.reportAt {
		return
	}

	s.unreported = false
	s.reportAt = w.now + reportEvery
	w.out.Unreachable = append(w.out.Unreachable, p.id)
}

func (w *flow) deadline() time.Duration {
	due := never
	for _, s := range w.byPeer.states {
		if s.unreported {
			due = min(due, s.reportAt)
		}
	}
	return due
}

func (w *flow) advance() {
	for _, p := range w.peers.all {
		w.flushReport(p)
	}
}
