package udp

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// receive processes a packet that was decrypted with key. If direct is true, events are appended to
// ev immediately and may refer to payload. Otherwise the link buffers the data until collect is
// called. A packet that is not accepted leaves the link unchanged.
func (l *link) receive(now int64, h *header, key *packetKey, payload []byte, direct bool, ev *events) verdict {
	if l.shut() {
		return gateClosed
	}
	if !l.rcvd.isNew(h.number) {
		return replayed
	}

	// Check all chunks before applying any. An ack covers a whole packet, so if one chunk found no
	// buffer space after the number was recorded, the sender would never retransmit that chunk.
	elicits, v := l.validate(payload, h.number)
	if v != accepted {
		return v
	}

	// The packet is accepted. From here on, an error ends the session.
	if err := l.recvKeys.onDecrypted(key); err != nil {
		l.abort(now, err, ev)
		return accepted
	}
	l.rcvd.add(h.number, now)
	if l.ptoCount > 0 && now-l.idleSince > int64(backoffResetSilence) {
		// The peer is reachable again. Its packet need not carry an ack, so without this reset, what
		// it has missed would wait for a timeout that grew throughout the outage.
		l.ptoCount = 0
	}
	l.idleSince = now
	l.lastReceivedAt = now
	if elicits {
		l.rcvd.scheduleAck(h.number, now, h.flags&flagAckNow != 0, ackDelay)
	}

	if err := l.apply(now, payload, h.number, direct, ev); err != nil {
		l.abort(now, err, ev)
		if direct {
			l.collectDown(ev)
		}
		return accepted
	}

	// Without the peer's flow control limits, Send would have to refuse every frame.
	if l.phase == phaseProbing && l.probe.acked && l.peerWindowKnown {
		l.markUp(now)
	}

	if direct {
		l.collect(now, ev)
	}
	return accepted
}

// backoffResetSilence is the silence after which a peer counts as having been unreachable. The
// first packet after such a silence resets the exponential backoff of retransmissions.
const backoffResetSilence = 50 * time.Millisecond

// validate checks every chunk of a payload against the link's state without modifying the link. It
// also reports whether the packet is ack-eliciting.
func (l *link) validate(b []byte, packet uint64) (elicits bool, v verdict) {
	rows := 0
	var c chunk
	var err error
	for chunks := 1; len(b) > 0; chunks++ {
		b, err = nextChunk(b, &c)
		if err != nil || chunks > maxChunks {
			return false, protocolViolation
		}

		// The cases that continue the loop are the chunks that elicit no acknowledgement.
		switch c.typ {
		case chunkStream:
			if v := l.in[c.lane].fits(c.offset, len(c.data)); v != accepted {
				return false, v
			}
		case chunkSkip:
			in := &l.in[c.lane]
			if c.offset > in.limit {
				return false, protocolViolation
			}
			if in.skips.Len() >= maxSkips {
				return false, bufferFull
			}
		case chunkRow:
			row, err := unpackRow(l.unpacked, c.data, packet, &l.rowsIn)
			rows++
			if rows == 1 && err == errBaseEvicted {
				// The row is obsolete, but the rest of the packet is good.
				l.unpacked = l.unpacked[:0]
				continue
			}
			if err != nil || rows > 1 {
				return false, protocolViolation
			}
			l.unpacked = row

			// A peer may send only the row of its own current incarnation (invariant P4).
			r, err := fabric.ParseRow(row)
			if err != nil || r.Owner != l.cfg.peer || r.Incarnation != l.cfg.incarnation {
				return false, protocolViolation
			}
			continue
		case chunkAck:
			var a ackReader
			a.open(c.data)
			if a.largest >= l.sent.next() {
				return false, protocolViolation // acknowledges an unsent packet
			}
			continue
		case chunkPadding, chunkClose, chunkChallenge, chunkResponse:
			continue
		}
		elicits = true
	}
	return elicits, accepted
}

// apply processes the chunks of a payload that validate has accepted.
func (l *link) apply(now int64, b []byte, packet uint64, direct bool, ev *events) error {
	var c chunk
	for len(b) > 0 {
		b, _ = nextChunk(b, &c) // validate has checked for errors
		switch c.typ {
		case chunkStream:
			if direct {
				l.collectUp(ev)
			}
			if err := l.in[c.lane].add(c.offset, c.data, direct, ev); err != nil {
				return err
			}
		case chunkAck:
			l.onAck(now, c.data, ev)
		case chunkWindow:
			l.onWindow(c.data)
		case chunkSkip:
			l.in[c.lane].skipTo(c.offset, c.link)
			if direct {
				if err := l.in[c.lane].take(ev, noLimit); err != nil {
					return err
				}
			}
		case chunkRow:
			if len(l.unpacked) > 0 {
				// Keep even a row that onRow will ignore, because the peer may use it as a delta
				// base.
				l.rowsIn.add(packet, l.unpacked)
				l.onRow(l.unpacked, direct, ev)
			}
		case chunkClose:
			l.close(now, errPeerClosed, false, ev)
			return nil
		}
	}
	return nil
}

// onRow passes a valid row to the handler, unless it is a duplicate or a newer row has overtaken
// it.
func (l *link) onRow(b []byte, direct bool, ev *events) {
	r, _ := fabric.ParseRow(b)
	if !r.Newer(&l.lastRow) && l.lastRow.Owner != 0 {
		return
	}

	l.lastRow = r
	l.lastRow.Sections = nil
	l.stats.RowsReceived++
	if direct {
		l.peerRow.hasPending = false
		ev.copyRow(b)
		return
	}

	l.peerRow.pending = append(l.peerRow.pending[:0], b...)
	l.peerRow.hasPending = true
}
