package udp

import (
	"encoding/binary"
	"math/bits"
	"time"
)

// replayWindow is the number of most recent packet numbers that the receiver tracks. Older packets
// are dropped without being decrypted. The window exceeds maxOutstanding, so packets that the
// sender still tracks are never dropped as too old.
const replayWindow = 1 << 14

// maxPacketNumber is the largest valid packet number (RFC 9000 §12.3). No real session reaches it.
// The limit keeps the next expected number from overflowing.
const maxPacketNumber = 1<<62 - 1

// receivedPackets tracks the received packet numbers, both to reject replays and to generate
// acknowledgements.
//
// Invariants, once a packet has been received:
//
//  1. For floor() <= n < next, bit n%replayWindow is set exactly if packet n was received. For any
//     other n that bit belongs to another packet, so has(n) means nothing.
//  2. All packets from runStart to next-1 were received. runStart may be below floor().
//  3. ackNow implies pending > 0.
type receivedPackets struct {
	bits      [replayWindow / 64]uint64
	next      uint64 // largest received number plus 1, or 0
	runStart  uint64 // first packet number of the gap-free range that ends with the largest received number
	largestAt int64  // arrival time of the packet with the largest number

	pending int   // ack-eliciting packets not yet acknowledged
	ackNow  bool  // acknowledge without waiting for ackAt
	ackAt   int64 // acknowledgement deadline, if pending > 0
}

func (r *receivedPackets) has(n uint64) bool {
	return r.bits[n/64%uint64(len(r.bits))]&(1<<(n%64)) != 0
}

// isNew reports whether packet n is valid, not older than the replay window, and not yet received.
func (r *receivedPackets) isNew(n uint64) bool {
	if n > maxPacketNumber {
		return false
	}
	if n >= r.next {
		return true
	}

	// A packet below the window cannot be told from a replay. Dropping it is safe, because to the
	// sender that is an ordinary loss.
	return n+replayWindow >= r.next && !r.has(n)
}

// add records the receipt of packet n, for which isNew must be true.
func (r *receivedPackets) add(n uint64, now int64) {
	if n >= r.next {
		r.clear(n)
		if n != r.next {
			r.runStart = n
		}
		r.next = n + 1
		r.largestAt = now
		r.bits[n/64%uint64(len(r.bits))] |= 1 << (n % 64)
		return
	}

	// The packet was reordered. If it closes the gap below the newest range, that range merges with
	// the one before: after 1 to 3 and 5 to 7, packet 4 moves runStart from 5 to 1.
	r.bits[n/64%uint64(len(r.bits))] |= 1 << (n % 64)
	if n+1 == r.runStart {
		r.runStart = r.runFrom(n)
	}
}

// clear resets the bits that are reused when the window advances to n. A packet that n has overtaken
// would otherwise inherit the bit of the packet replayWindow before it. It would be acknowledged
// without having arrived, and its contents would never be retransmitted.
func (r *receivedPackets) clear(n uint64) {
	if n-r.next >= replayWindow {
		clear(r.bits[:])
		return
	}

	// Clear whole words where possible, and single bits at both ends.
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

// floor returns the lowest packet number within the replay window.
func (r *receivedPackets) floor() uint64 {
	if r.next > replayWindow {
		return r.next - replayWindow
	}
	return 0
}

// runFrom returns the first number of the contiguous range of received packets that ends with n.
func (r *receivedPackets) runFrom(n uint64) uint64 {
	floor := r.floor()
	for n > floor {
		// Move the bit of packet n-1 to the top. The word is inverted, so its leading zeros are
		// received packets.
		word := ^r.bits[(n-1)/64%uint64(len(r.bits))] << (63 - (n-1)%64)
		k := uint64(bits.LeadingZeros64(word))
		if k > (n-1)%64 { // The range extends to the start of this word.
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

// below returns the largest received packet number that is less than n.
func (r *receivedPackets) below(n uint64) (uint64, bool) {
	for floor := r.floor(); n > floor; {
		// Move the bit of packet n-1 to the top. The leading zeros are then missing packets.
		word := r.bits[(n-1)/64%uint64(len(r.bits))] << (63 - (n-1)%64)
		k := uint64(bits.LeadingZeros64(word))
		if k <= (n-1)%64 {
			n -= k + 1
			return n, n >= floor
		}

		// The rest of this word is empty, so continue with the previous one.
		k = (n-1)%64 + 1
		if n < k {
			break
		}
		n -= k
	}
	return 0, false
}

// scheduleAck schedules the acknowledgement of the ack-eliciting packet n, which was just added
// (RFC 9000 §13.2.1). The acknowledgement is due within delay, or immediately in these cases:
//   - The sender asked for an immediate acknowledgement.
//   - ackEvery packets are waiting to be acknowledged.
//   - n is out of order or among the first packetThreshold packets after a gap. A quick
//     acknowledgement lets the sender detect the loss sooner.
func (r *receivedPackets) scheduleAck(n uint64, now int64, asked bool, delay time.Duration) {
	// The oldest waiting packet sets the deadline, and later ones must not postpone it.
	if r.pending == 0 {
		r.ackAt = now + int64(delay)
	}
	r.pending++

	// Suppose that packet 4 is dropped. The ack of 5 shows the gap, but the sender's packet threshold
	// is reached only with the ack of 7. So 6 and 7 are acknowledged at once too, although each
	// follows its predecessor.
	afterGap := r.runStart > 0 && n-r.runStart < packetThreshold
	outOfOrder := n+1 != r.next || afterGap
	if asked || outOfOrder || r.pending >= ackEvery {
		r.ackNow = true
	}
}

// ackDue reports whether an acknowledgement must be sent now.
func (r *receivedPackets) ackDue(now int64) bool {
	return r.pending > 0 && (r.ackNow || now >= r.ackAt)
}

// ackDelayUnit is the unit of the delay in an ack chunk.
const ackDelayUnit = time.Microsecond

// encodeAckDelay converts nanoseconds to the delay of an ack chunk.
func encodeAckDelay(delay int64) uint64 {
	return uint64(max(delay, 0) / int64(ackDelayUnit))
}

// decodeAckDelay converts the delay of an ack chunk to nanoseconds, and caps it at maxAckDelay (RFC
// 9002 §5.3). The cap comes first, because the peer can send a number that would overflow.
func decodeAckDelay(units uint64) int64 {
	units = min(units, uint64(maxAckDelay/ackDelayUnit))
	return int64(units) * int64(ackDelayUnit)
}

// appendAck appends an ack chunk of at most maxAckLen bytes and cancels the pending
// acknowledgement. It appends nothing if no packet has been received.
//
// An ack is never retransmitted. Instead, each one repeats the newest maxAckRanges ranges, and so
// makes up for earlier acks that were dropped.
func (r *receivedPackets) appendAck(dst []byte, now int64) []byte {
	if r.next == 0 {
		return dst
	}

	dst = append(dst, chunkAck)
	dst = binary.AppendUvarint(dst, encodeAckDelay(now-r.largestAt))
	dst = binary.AppendUvarint(dst, r.next-1)
	countAt := len(dst)
	dst = append(dst, 0)
	dst = binary.AppendUvarint(dst, r.next-1-r.runStart)

	// Add the older ranges, newest first. Their count stays below 128, so its uvarint is a single
	// byte that can be incremented in place.
	low := r.runStart
	for range maxAckRanges - 1 {
		hi, ok := r.below(low)
		if !ok {
			break
		}
		lo := r.runFrom(hi)

		// Ranges are separated by at least one missing packet, so the gap is encoded as the number of
		// missing packets minus 1 (RFC 9000 §19.3.1). Between 1 to 3 and 5 to 7 it is 5-2-3 = 0.
		dst = binary.AppendUvarint(dst, low-2-hi)
		dst = binary.AppendUvarint(dst, hi-lo)
		dst[countAt]++
		low = lo
	}

	r.pending = 0
	r.ackNow = false
	return dst
}
