package engine

import (
	"go.etcd.io/raft/v3/raftpb"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/network/reach"
)

// rows holds this member's row, and sends raft's acks as part of it instead of as messages.
type rows struct {
	*env
	writer *wire.RowWriter
	latest fabric.Row // its buffer is reused
	resent uint64     // sequence number of the last ack that was resent as a message

	// ackedAt is when the row last acknowledged new entries. sparse is set if the time before was more than
	// wire.RepeatDelay earlier.
	ackedAt time.Duration
	sparse  bool
}

// absorb puts m into the row if the row can represent it, and reports whether it did.
func (r *rows) absorb(p *peer, m *raftpb.Message) bool {
	if !p.features.Rows || len(m.Entries) > 0 || !p.hasRoute() {
		return false
	}

	repeats := r.writer.Repeats(m) // After Note, every message would be a repetition.
	if noted := r.writer.Note(m); !noted {
		return false
	}

	if !repeats && m.GetType() == raftpb.MsgAppResp {
		r.sparse = r.now-r.ackedAt > wire.RepeatDelay
		r.ackedAt = r.now
	}

	// The leader learns nothing from a repetition, so it can wait for a row that is sent anyway. If writes are
	// sparse, probably none will follow, and the timer would wake both members once more.
	if repeats && !r.sparse {
		r.outbox.rows.addLate(r.now, p.route(), p.id)
	} else {
		r.outbox.sendRow(p)
		r.sparse = r.sparse && !repeats
	}
	return true
}

// sendToAll schedules the row to be sent to all peers that a port reaches. An urgent row also goes
// over the stream port.
func (r *rows) sendToAll(urgent bool) {
	for _, p := range r.peers.all {
		// A peer that has dialed this member expects its rows, even if it cannot be dialed in return.
		expectsRows := p.features.Native || p.unproven
		if p.paused || !expectsRows {
			continue
		}

		route, extra := r.router.RowPorts(r.now, p.id)
		r.outbox.rows.add(route, p.id)
		r.outbox.rows.add(extra, p.id)

		direct := route != reach.None && !r.cfg.Ports[route].Relay
		if urgent && direct {
			r.outbox.rows.add(r.stream, p.id)
		}
	}
}

// next begins the next version of the row with raft's section. The caller appends the others.
func (r *rows) next() *fabric.Row {
	r.latest = fabric.Row{
		Owner:       r.cfg.Self,
		Incarnation: r.cfg.Incarnation,
		Version:     r.latest.Version + 1,
		Sections:    r.writer.AppendSection(r.latest.Sections[:0]),
	}
	return &r.latest
}

// repeatAck resends the newest ack to a peer as a message, because the row that carried it may have
// been lost on the old route.
func (r *rows) repeatAck(p *peer) {
	// Each ack is resent at most once, so that a member whose raft is stuck does not appear active
	// just because its route keeps changing.
	m, seq := r.writer.Accept()
	if seq <= r.resent || addressee(m) != p.id || p.paused {
		return
	}

	r.resent = seq
	r.sendResponse(p, m)
}
