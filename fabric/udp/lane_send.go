package udp

import (
	"math/bits"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
)

// firstLinkSeq is the link sequence number of the first frame in each lane.
const firstLinkSeq = 1

// minRing is the minimum size of a send ring in bytes. The ring grows in powers of two.
const minRing = 1 << 14

// A queuedFrame is a frame that Send accepted and that has not yet been reported as acknowledged or
// lost.
type queuedFrame struct {
	end    uint64 // stream offset after the frame's last byte
	ticket uint64
	at     int64 // when the frame was accepted
}

// sendLane is the sending half of a lane. It buffers an ordered byte stream of encoded frames until
// they are acknowledged or abandoned.
//
// The check method in the tests verifies these invariants:
//   - base ≤ next ≤ end ≤ base + bound, so the buffered data is bounded (invariant F3).
//   - The ranges in acked and lost are disjoint and lie between base and next.
//   - frames is in stream order. If skipAcked is true, every frame in it ends after base.
type sendLane struct {
	lane      fabric.Lane
	bound     uint64 // maximum number of buffered bytes
	maxFrames int

	// ring holds the bytes in [base, end), each at its offset modulo len(ring). Its length is a
	// power of two.
	ring  []byte
	base  uint64 // all earlier bytes are acknowledged or abandoned
	next  uint64 // offset of the first byte that was never sent
	end   uint64 // offset after the last queued byte
	limit uint64 // the receiver's flow control limit

	acked      spans
	lost       spans // ranges to retransmit
	frames     port.Queue[queuedFrame]
	link       uint64 // sequence number of the next frame
	progressAt int64  // when new bytes were last acknowledged

	// The bytes before offset skip are abandoned, and the stream resumes there with the frame whose
	// sequence number is skipLink. The skip chunk is retransmitted until it is acknowledged.
	skip      uint64
	skipLink  uint64
	skipSent  bool
	skipAcked bool

	stats fabric.LaneStats
}

func (l *sendLane) init(lane fabric.Lane, bound, frames int) {
	l.lane = lane
	l.bound = uint64(bound)
	l.maxFrames = frames
	l.link = firstLinkSeq
	l.skipAcked = true
}

// resume makes a new session continue the frame numbering of an earlier session, with link as the
// next sequence number. It marks the first byte of the stream as abandoned, which forces the lane
// to send a skip chunk. That chunk carries the sequence number, from which the receiver learns of
// any frames lost between the sessions.
func (l *sendLane) resume(link uint64) {
	if link <= firstLinkSeq {
		return
	}

	l.link = link
	l.base = 1
	l.next = 1
	l.end = 1

	l.skip = 1
	l.skipLink = link
	l.skipAcked = false
}

// credit returns the number of bytes that the lane's send queue can accept.
func (l *sendLane) credit() uint64 {
	queued := l.end - l.base
	if l.frames.Len() >= l.maxFrames || l.limit <= l.end || queued >= l.bound {
		return 0
	}
	return min(l.limit-l.end, l.bound-queued)
}

// accept encodes a frame into the stream. It returns false if the lane has too little credit.
func (l *sendLane) accept(h *fabric.Header, prefix, body []byte, ticket uint64, now int64, scratch *[]byte) bool {
	size := uint64(fabric.FrameSize(h, prefix, body))
	if size > l.credit() {
		l.stats.NoCredit++
		return false
	}
	if l.end-l.base+size > uint64(len(l.ring)) {
		l.grow(l.end - l.base + size)
	}

	h.Link = l.link
	at := l.end & uint64(len(l.ring)-1)
	if tail := l.ring[at:]; uint64(len(tail)) >= size {
		fabric.AppendFrame(tail[:0:size], h, prefix, body)
	} else {
		// The frame wraps around the end of the ring, so it cannot be encoded in place.
		*scratch = fabric.AppendFrame((*scratch)[:0], h, prefix, body)
		n := copy(tail, *scratch)
		copy(l.ring, (*scratch)[n:])
	}

	l.end += size
	l.link++
	l.frames.Push(queuedFrame{end: l.end, ticket: ticket, at: now})
	l.stats.Sent++
	return true
}

func (l *sendLane) grow(need uint64) {
	ring := make([]byte, max(minRing, 1<<bits.Len64(need-1)))
	if l.end > l.base {
		// Copy each byte to the position that its offset has in the larger ring.
		for at := l.base; at < l.end; {
			src := l.view(at, l.end-at)
			to := ring[at&uint64(len(ring)-1):]
			at += uint64(copy(to, src))
		}
	}
	l.ring = ring
}

// view returns the longest prefix of the stream range [offset, offset+n) that is contiguous in the
// ring.
func (l *sendLane) view(offset, n uint64) []byte {
	at := offset & uint64(len(l.ring)-1)
	return l.ring[at:min(at+n, uint64(len(l.ring)))]
}

// pending reports whether any bytes wait to be sent or retransmitted.
func (l *sendLane) pending() bool {
	return l.next < l.end || len(l.lost) > 0
}

// skipPending reports whether a skip chunk waits to be sent or retransmitted.
func (l *sendLane) skipPending() bool {
	return !l.skipSent && !l.skipAcked
}

// pendingBytes returns the number of bytes that wait to be sent or retransmitted.
func (l *sendLane) pendingBytes() uint64 {
	n := l.end - l.next
	for _, s := range l.lost {
		n += s.hi - s.lo
	}
	return n
}

// take appends a stream chunk with at most n bytes of data to dst and returns the range that it
// covers. Retransmissions take precedence over new data.
func (l *sendLane) take(dst []byte, n int) ([]byte, streamRange) {
	offset := l.next
	size := min(uint64(n), l.end-l.next)
	if len(l.lost) > 0 {
		s := l.lost[0]
		offset = s.lo
		size = min(uint64(n), s.hi-s.lo)
		l.lost.remove(offset, offset+size)
	} else {
		l.next += size
	}

	dst = appendStreamHead(dst, l.lane, offset, int(size))
	for at, end := offset, offset+size; at < end; {
		v := l.view(at, end-at)
		dst = append(dst, v...)
		at += uint64(len(v))
	}
	return dst, streamRange{offset: offset, n: uint32(size), lane: l.lane}
}

// onAcked records the acknowledgement of a byte range, and appends a success result to out for each
// frame that is now fully acknowledged. Frames are reported in the order in which they were sent.
func (l *sendLane) onAcked(p streamRange, now int64, to fabric.MemberID, out []fabric.Resolution) []fabric.Resolution {
	lo := max(p.offset, l.base)
	hi := p.offset + uint64(p.n)
	if lo >= hi {
		return out
	}

	l.progressAt = now
	l.lost.remove(lo, hi)
	if lo > l.base {
		// Earlier bytes are still outstanding, so no frame can resolve yet.
		l.acked.add(lo, hi)
		return out
	}

	l.base = l.acked.join(hi)
	return l.resolveAcked(now, to, out)
}

// resolveAcked reports the frames that end at or before base as acknowledged. It does nothing until
// the receiver has acknowledged the latest skip. Without that skip the receiver cannot deliver
// those frames, and a later skip could still discard them.
func (l *sendLane) resolveAcked(now int64, to fabric.MemberID, out []fabric.Resolution) []fabric.Resolution {
	for l.skipAcked && l.frames.Len() > 0 && l.frames.Front().end <= l.base {
		f := l.frames.Front()
		l.stats.Acked++
		l.sampleRTT(time.Duration(now - f.at))
		if f.ticket != 0 {
			out = append(out, fabric.Resolution{To: to, Ticket: f.ticket, Lane: l.lane})
		}
		l.frames.Pop()
	}
	return out
}

func (l *sendLane) sampleRTT(d time.Duration) {
	if l.stats.RTT == 0 {
		l.stats.RTT = d
	}
	l.stats.RTT += (d - l.stats.RTT) / 8
}

// onLost queues the unacknowledged parts of a range for retransmission.
func (l *sendLane) onLost(p streamRange) {
	lo := max(p.offset, l.base)
	hi := min(p.offset+uint64(p.n), l.next)
	if lo < hi {
		l.lost.addWithout(lo, hi, l.acked)
	}
}

// expiry returns when the oldest frame times out unless the peer acknowledges more of this lane.
func (l *sendLane) expiry(timeout time.Duration) int64 {
	if l.frames.Len() == 0 {
		return farFuture
	}
	return fabric.ExpiryTime(l.frames.Front().at, l.progressAt, timeout)
}

// expire abandons the unacknowledged frames that were accepted at or before since. It appends a
// loss result to out for each frame, and schedules a skip chunk, which makes the receiver report
// the frames as a gap.
func (l *sendLane) expire(
	since, now int64, why error, to fabric.MemberID, out []fabric.Resolution,
) []fabric.Resolution {
	for l.frames.Len() > 0 && l.frames.Front().at <= since {
		f := *l.frames.Front()
		l.frames.Pop()
		l.stats.Lost++
		out = append(out, fabric.Resolution{To: to, Ticket: f.ticket, Lane: l.lane, Err: why})

		// The stream resumes with the oldest frame that is still queued.
		l.skip = f.end
		l.skipLink = l.link - uint64(l.frames.Len())
		l.skipSent = false
		l.skipAcked = false
	}

	// Abandoned bytes are never sent again, and no longer hold back acknowledged bytes behind them.
	l.base = max(l.base, l.skip)
	l.next = max(l.next, l.skip)
	l.lost.remove(0, l.base)
	l.base = l.acked.join(l.base)
	return out
}

// onSkipAcked records that the receiver acknowledged the skip chunk that moves the stream to
// offset. It then reports the acknowledged frames whose results were held back until that point.
func (l *sendLane) onSkipAcked(
	offset uint64, now int64, to fabric.MemberID, out []fabric.Resolution,
) []fabric.Resolution {
	if offset != l.skip {
		return out // A newer skip has superseded this one.
	}
	l.skipAcked = true
	return l.resolveAcked(now, to, out)
}

// onSkipLost handles the loss of the skip chunk that moves the stream to offset. It queues the
// chunk for retransmission unless a newer skip has superseded it.
func (l *sendLane) onSkipLost(offset uint64) {
	if offset == l.skip && !l.skipAcked {
		l.skipSent = false
	}
}

// snapshot stores the lane's current statistics in s.
func (l *sendLane) snapshot(s *fabric.LaneStats) {
	*s = l.stats
	s.Queued = l.frames.Len()
	s.QueuedBytes = int(l.end - l.base)
	s.CreditBytes = int(l.credit())
}
