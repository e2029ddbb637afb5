package udp

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// receive processes a packet that was decrypted with key. If direct is true, events are appended to
// ev immediately and may refer to payload. Otherwise the link buffers the data until collect is
// called. A packet that is not accepted leaves the link unchanged.
func (l *link) receive(now int64, h *header, key *packetKey, payload []byte, direct bool, ev *events) verdict {
	if l.phase == phaseGated || l.phase == phaseDead {
		return gateClosed
	}
	if !l.rcvd.isNew(h.number) {
		return replayed
	}
	elicits, v := l.validate(payload, h.number)
	if v != accepted {
		return v
	}
	if err := l.recvKeys.onDecrypted(key); err != nil {
		l.abort(now, err, ev)
		return accepted
	}
	l.rcvd.add(h.number, now)
	if l.ptoCount > 0 && now-l.idleSince > int64(backoffResetSilence) {
		// The peer is reachable again, so reset the backoff and retransmit promptly.
		l.ptoCount = 0
	}
	l.idleSince, l.lastReceivedAt = now, now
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
	if l.phase == phaseProbing && l.probeAcked && l.peerWindowKnown {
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
		if b, err = nextChunk(b, &c); err != nil || chunks > maxChunks {
			return false, protocolViolation
		}
		switch c.typ {
		case chunkStream:
			if v := l.in[c.lane].fits(c.offset, len(c.data)); v != accepted {
				return false, v
			}
		case chunkSkip:
			if in := &l.in[c.lane]; c.offset > in.limit {
				return false, protocolViolation
			} else if in.skips.Len() >= maxSkips {
				return false, bufferFull
			}
		case chunkRow:
			row, err := unpackRow(l.unpacked, c.data, packet, &l.rowsIn)
			if rows++; rows == 1 && err == errBaseEvicted {
				l.unpacked = l.unpacked[:0]
				continue
			}
			if err != nil || rows > 1 {
				return false, protocolViolation
			}
			l.unpacked = row
			if r, err := fabric.ParseRow(row); err != nil || r.Owner != l.cfg.peer || r.Incarnation != l.cfg.incarnation {
				return false, protocolViolation
			}
			continue
		case chunkAck:
			var a ackReader
			if a.open(c.data); a.largest >= l.sent.next() {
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

func (l *link) onRow(b []byte, direct bool, ev *events) {
	r, _ := fabric.ParseRow(b)
	if !r.Newer(&l.lastRow) && l.lastRow.Owner != 0 {
		return
	}
	l.lastRow = r
	l.lastRow.Sections = nil
	l.stats.RowsReceived++
	if direct {
		l.hasPendingRow = false
		ev.copyRow(b)
		return
	}
	l.pendingRow = append(l.pendingRow[:0], b...)
	l.hasPendingRow = true
}
