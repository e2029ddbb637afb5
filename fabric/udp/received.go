package udp

import (
	"encoding/binary"
	"math/bits"
	"time"
)

// replayWindow is the number of packet numbers below the largest that are
// remembered one by one; older ones are refused unseen. It exceeds maxSpan, so
// that a sender's outstanding packets are never refused.
const replayWindow = 1 << 14

// maxPacketNumber is the largest packet number (RFC 9000 §12.3). No session gets there, and what
// counts up to a number needs a next one.
const maxPacketNumber = 1<<62 - 1

// receivedPackets is what one direction's receiver knows of packet numbers: which ones
// came (replay protection is exact), and what is to be acknowledged.
type receivedPackets struct {
	bits      [replayWindow / 64]uint64
	next      uint64 // largest + 1; 0: none yet
	runStart  uint64 // start of the run of packets that ends with the largest
	largestAt int64  // when the largest came

	pending int   // packets that want an ack and have none
	ackNow  bool  // do not wait for ackAt
	ackAt   int64 // when the ack is due, if pending
}

func (r *receivedPackets) has(n uint64) bool {
	return r.bits[n/64%uint64(len(r.bits))]&(1<<(n%64)) != 0
}

// isNew reports whether packet n can be one that was not seen before.
func (r *receivedPackets) isNew(n uint64) bool {
	return n <= maxPacketNumber && (n >= r.next || n+replayWindow >= r.next && !r.has(n))
}

// add notes packet n, which is fresh.
func (r *receivedPackets) add(n uint64, now int64) {
	if n >= r.next {
		r.clear(n)
		if n != r.next {
			r.runStart = n
		}
		r.next, r.largestAt = n+1, now
		r.bits[n/64%uint64(len(r.bits))] |= 1 << (n % 64)
		return
	}
	r.bits[n/64%uint64(len(r.bits))] |= 1 << (n % 64)
	if n+1 == r.runStart {
		r.runStart = r.runFrom(n)
	}
}

// clear forgets the numbers that n pushes out of the window.
func (r *receivedPackets) clear(n uint64) {
	if n-r.next >= replayWindow {
		clear(r.bits[:])
		return
	}
	for i := r.next; i <= n; {
		if i%64 == 0 && n-i >= 63 {
			r.bits[i/64%uint64(len(r.bits))] = 0
			i += 64
			continue
		}
		r.bits[i/64%uint64(len(r.bits))] &^= 1 << (i % 64)
		i++
	}
}

func (r *receivedPackets) floor() uint64 {
	if r.next > replayWindow {
		return r.next - replayWindow
	}
	return 0
}

// runFrom returns the start of the run of received packets that ends with n.
func (r *receivedPackets) runFrom(n uint64) uint64 {
	floor := r.floor()
	for n > floor {
		word := ^r.bits[(n-1)/64%uint64(len(r.bits))] << (63 - (n-1)%64)
		k := uint64(bits.LeadingZeros64(word))
		if k > (n-1)%64 { // the rest of the word
			k = (n-1)%64 + 1
			if n-floor <= k {
				return floor
			}
			n -= k
			continue
		}
		return max(n-k, floor)
	}
	return n
}

// below returns the largest received packet below n.
func (r *receivedPackets) below(n uint64) (uint64, bool) {
	for floor := r.floor(); n > floor; {
		word := r.bits[(n-1)/64%uint64(len(r.bits))] << (63 - (n-1)%64)
		k := uint64(bits.LeadingZeros64(word))
		if k <= (n-1)%64 {
			n -= k + 1
			return n, n >= floor
		}
		if k = (n-1)%64 + 1; n < k {
			break
		}
		n -= k
	}
	return 0, false
}

// scheduleAck notes that packet n, just added, wants an acknowledgement (RFC 9000
// §13.2.1): at once if it says so, came out of order, or is one of the first
// after a hole, so that the sender's packet threshold is reached; else within
// delay.
func (r *receivedPackets) scheduleAck(n uint64, now int64, asked bool, delay time.Duration) {
	if r.pending == 0 {
		r.ackAt = now + int64(delay)
	}
	r.pending++
	outOfOrder := n+1 != r.next || r.runStart > 0 && n-r.runStart < packetThreshold
	if asked || outOfOrder || r.pending >= ackEvery {
		r.ackNow = true
	}
}

// ackDue reports whether an ack is to be sent now.
func (r *receivedPackets) ackDue(now int64) bool {
	return r.pending > 0 && (r.ackNow || now >= r.ackAt)
}

// appendAck appends an ack chunk of at most maxAckLen bytes and resets what is
// due. Nothing is appended before the first packet.
func (r *receivedPackets) appendAck(dst []byte, now int64) []byte {
	if r.next == 0 {
		return dst
	}
	dst = append(dst, chunkAck)
	dst = binary.AppendUvarint(dst, uint64(max(now-r.largestAt, 0)/1000))
	dst = binary.AppendUvarint(dst, r.next-1)
	countAt := len(dst)
	dst = append(dst, 0)
	dst = binary.AppendUvarint(dst, r.next-1-r.runStart)
	low := r.runStart
	for range maxAckRanges - 1 {
		hi, ok := r.below(low)
		if !ok {
			break
		}
		lo := r.runFrom(hi)
		dst = binary.AppendUvarint(dst, low-2-hi)
		dst = binary.AppendUvarint(dst, hi-lo)
		dst[countAt]++
		low = lo
	}
	r.pending, r.ackNow = 0, false
	return dst
}
