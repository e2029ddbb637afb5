package ordered

import (
	"math"
	"slices"
	"time"

	"github.com/raftdv/dv/internal/order/viewchange"
)

// A flow is a reliable byte stream from one instance to one or more others, outside the total
// order. It is divided into numbered blocks, which the receivers forward to each other and
// acknowledge to the sender. Flows carry large messages, snapshots and keyed messages.

const (
	// A flow begins with blocks of minBlock bytes, and enlarges them up to maxBlock as far as the rate
	// of its links allows.
	minBlock = 1 << 10
	maxBlock = 16 << 10
	// maxFlowWindow is the number of blocks that a receiver buffers for each flow.
	maxFlowWindow = 128
	// maxPartialBlocks is the number of unacknowledged blocks from which a keyed flow sends only
	// full blocks. Small writes are thus combined under load, as in Nagle's algorithm (RFC 896).
	maxPartialBlocks = 2

	// targetDelay is the queueing delay that a flow may cause before it reduces its window. The idea
	// is that of LEDBAT (RFC 6817).
	targetDelay = 5 * time.Millisecond
	// If the queueing delay stays above maxDelay for shrinkAfter, a flow also reduces the size of its
	// blocks, because its smallest window could delay heartbeats until members are suspected. Shorter
	// delays are usually caused by busy CPUs, for which small blocks are more work.
	maxDelay    = 25 * time.Millisecond
	shrinkAfter = 500 * time.Millisecond
	// rebaseAfter is how long that delay may last before the sender concludes that the path has become
	// longer.
	rebaseAfter = 10 * time.Second

	// The retransmission timeout is flowTimeoutRTTs round trips, but at least minFlowTimeout. It
	// doubles up to maxFlowBackoff times.
	minFlowTimeout  = 100 * time.Millisecond
	flowTimeoutRTTs = 4
	maxFlowBackoff  = 4

	// never is a deadline that does not expire.
	never = time.Duration(math.MaxInt64)
)

// A flowID distinguishes the flows of one sender.
type flowID struct {
	transfer uint64 // ID of the upload that the flow carries, or 0 for keyed messages
	// view is the number of the view in which the flow began. An instance that never learned of a view
	// that contained it can join again, and must not accept blocks from that view.
	view uint64
}

func (id flowID) isKeyed() bool { return id.transfer == 0 }

// A flowSender is the sending end of a flow.
//
// Invariant: base <= next <= base + len(blocks).
type flowSender struct {
	id        flowID
	maxSize   int // upper limit of blockSize
	receivers []viewchange.Instance
	acks      []flowAck // the latest acknowledgement of each receiver

	unsent   []byte      // data that has not been divided into blocks yet
	blocks   []sentBlock // blocks that some receiver lacks
	buffered int         // bytes in unsent and blocks
	base     uint64      // number of blocks[0]
	next     uint64      // number of the next block to transmit

	window     int // limit of next - base
	blockSize  int // size of the next full block
	round      flowRound
	baseRTT    time.Duration // round-trip time without queueing
	lowDelayAt time.Duration // last time at which the delay was at most maxDelay

	timeout  time.Duration
	backoff  int
	deadline time.Duration // when to retransmit
}

// A flowRound holds what a sender observes during one round trip.
type flowRound struct {
	end     uint64        // the round ends when base passes this block
	rtt     time.Duration // shortest round-trip time, or never if none has been measured
	limited bool          // whether the window delayed a block
}

type sentBlock struct {
	data   []byte
	sentAt time.Duration // never if the block was retransmitted, so that its ack is ambiguous
}

// A flowAck says that a receiver has all blocks below received, and accepts those below limit.
type flowAck struct {
	received uint64
	limit    uint64
}

// newFlowSender returns a sender that may transmit credit blocks before the first acknowledgement.
func newFlowSender(id flowID, maxSize int, receivers []viewchange.Instance, credit uint64) *flowSender {
	f := &flowSender{
		id:        id,
		maxSize:   maxSize,
		receivers: receivers,
		acks:      slices.Repeat([]flowAck{{limit: credit}}, len(receivers)),
		blockSize: min(minBlock, maxSize),
		round:     flowRound{rtt: never},
		baseRTT:   never,
		timeout:   minFlowTimeout,
		deadline:  never,
	}
	f.window = f.minWindow()
	return f
}

// minWindow returns the number of blocks that keeps every stage of the pipeline busy.
func (f *flowSender) minWindow() int {
	return 5 * dimensions(1+len(f.receivers))
}

// write appends a copy of data to the flow. The caller limits buffered.
func (f *flowSender) write(data []byte) {
	f.unsent = append(f.unsent, data...)
	f.buffered += len(data)
}

// slowest returns the lowest values that any receiver has acknowledged.
func (f *flowSender) slowest() flowAck {
	// Begin at the end of the flow, so that receivers cannot acknowledge blocks that do not exist.
	least := flowAck{received: f.base + uint64(len(f.blocks)), limit: math.MaxUint64}
	for _, a := range f.acks {
		least.received = min(least.received, a.received)
		least.limit = min(least.limit, a.limit)
	}
	return least
}

// ack processes an acknowledgement, and reports whether all receivers now have more blocks.
func (f *flowSender) ack(now time.Duration, from viewchange.Instance, a flowAck) bool {
	i := slices.Index(f.receivers, from)
	if i < 0 {
		return false
	}

	// Acknowledgements can overtake each other when the route changes.
	latest := &f.acks[i]
	latest.received = max(latest.received, a.received)
	latest.limit = max(latest.limit, a.limit)
	return f.release(now)
}

// release discards the blocks that all receivers have, and reports whether there were any.
func (f *flowSender) release(now time.Duration) bool {
	n := int(f.slowest().received - f.base)
	if n == 0 {
		return false
	}

	for _, b := range f.blocks[:n] {
		f.buffered -= len(b.data)
		if b.sentAt != never {
			f.round.rtt = min(f.round.rtt, now-b.sentAt)
		}
	}

	f.blocks = slices.Delete(f.blocks, 0, n)
	f.base += uint64(n)
	f.next = max(f.next, f.base) // After a rewind, late acknowledgements can pass next.
	f.deadline = never           // transmit restarts the timer if data remains.

	if f.base > f.round.end && f.round.rtt != never {
		f.endRound(now)
	}
	return true
}

// endRound adjusts the window, the block size and the timeout, once per round trip.
func (f *flowSender) endRound(now time.Duration) {
	// Whatever a round trip takes beyond the shortest one is attributed to queueing.
	if f.round.rtt < f.baseRTT || now-f.lowDelayAt > rebaseAfter {
		f.baseRTT = f.round.rtt
	}
	delay := f.round.rtt - f.baseRTT
	if delay <= maxDelay {
		f.lowDelayAt = now
	}

	step := max(f.window/8, 1)
	switch {
	case delay > targetDelay && f.window > f.minWindow():
		// A queue is building up. Retreat twice as fast as the window grows.
		f.window = max(f.window-2*step, f.minWindow())
	case now-f.lowDelayAt > shrinkAfter:
		// Even the smallest window is too much for this path.
		f.blockSize = max(f.blockSize*3/4, minBlock)
	case !f.round.limited || delay > maxDelay:
	// The flow has no use for a higher rate, or the path has no room for it.
	case delay > targetDelay:
		// A moderate delay at the smallest window suggests busy CPUs, which larger blocks relieve.
		f.blockSize += f.blockSize / 4
	case f.blockSize < f.maxSize:
		f.blockSize *= 2
	default:
		f.window = min(f.window+step, maxFlowWindow)
	}
	f.blockSize = min(f.blockSize, f.maxSize)

	f.timeout = max(flowTimeoutRTTs*f.round.rtt, minFlowTimeout)
	f.backoff = 0
	f.round = flowRound{end: f.next, rtt: never}
}

// retain removes the receivers that are not among members. The blocks in flight are then sent
// again, because a removed receiver may not have forwarded them.
func (f *flowSender) retain(now time.Duration, members []viewchange.Instance) {
	for i, r := range slices.Backward(f.receivers) {
		if !slices.Contains(members, r) {
			f.receivers = slices.Delete(f.receivers, i, i+1)
			f.acks = slices.Delete(f.acks, i, i+1)
			f.rewind()
		}
	}

	// A removed receiver may have been the slowest.
	f.release(now)
}

// rewind continues the transmission from the first block that some receiver lacks.
func (f *flowSender) rewind() {
	f.next = f.base
	f.window = f.minWindow()
	f.deadline = never

	// An acknowledgement could now answer either transmission, so it yields no round-trip time.
	for i := range f.blocks {
		f.blocks[i].sentAt = never
	}
}

// transmit calls send for each block that is due. A block without data only asks the receivers to
// repeat their acknowledgements.
func (f *flowSender) transmit(now time.Duration, send func(f *flowSender, block uint64, data []byte)) {
	if f.buffered == 0 {
		f.unsent = nil // An idle flow holds no memory.
		return
	}

	limit := f.slowest().limit
	if now >= f.deadline {
		f.rewind()
		f.backoff = min(f.backoff+1, maxFlowBackoff)
		if f.next >= limit {
			send(f, f.next, nil) // An acknowledgement that raised the limit may have been lost.
		}
	}

	for ; f.next < limit; f.next++ {
		i := int(f.next - f.base)
		if i >= f.window {
			f.round.limited = true
			break
		}

		// Cut a block only when it can be sent, so that it collects as much data as possible.
		if i == len(f.blocks) {
			n := min(len(f.unsent), f.blockSize)
			waitForMore := n < f.blockSize && f.id.isKeyed() && i >= maxPartialBlocks
			if n == 0 || waitForMore {
				break
			}
			f.blocks = append(f.blocks, sentBlock{data: f.unsent[:n], sentAt: now})
			f.unsent = f.unsent[n:]
		}
		send(f, f.next, f.blocks[i].data)
	}

	if f.deadline == never {
		f.deadline = now + f.timeout<<f.backoff
	}
}

// A flowReceiver is the receiving end of a flow. The zero value is ready for block 0.
//
// Invariant: consumed <= received <= consumed + maxFlowWindow.
type flowReceiver struct {
	blocks   [maxFlowWindow][]byte // indexed by block number modulo maxFlowWindow
	consumed uint64                // number of the next block to read
	received uint64                // number of the first block that is missing
	reported uint64                // value of consumed at the last acknowledgement
	buffered int                   // size of the blocks from consumed to received
	ackDue   bool
}

// add stores a block, unless it is a duplicate or lies beyond the window. It retains data.
//
// The more receivers a flow has, the less often each of them acknowledges, which relieves the sender.
// The last blocks of a transfer may thus remain unacknowledged, but its receipts cover them.
func (r *flowReceiver) add(block uint64, data []byte, receivers int) {
	limit := r.consumed + maxFlowWindow
	if len(data) == 0 || block < r.received || block >= limit {
		// The sender does not know how far this receiver is.
		r.ackDue = true
		return
	}

	r.blocks[block%maxFlowWindow] = data

	// The block may have closed a gap before others that arrived early.
	ackEvery := uint64(dimensions(1 + receivers))
	for r.received < limit && r.blocks[r.received%maxFlowWindow] != nil {
		r.buffered += len(r.blocks[r.received%maxFlowWindow])
		r.received++
		if r.received%ackEvery == 0 {
			r.ackDue = true
		}
	}
}

// read removes and returns the next block, or returns nil if that block has not arrived.
func (r *flowReceiver) read() []byte {
	if r.consumed == r.received {
		return nil
	}

	i := r.consumed % maxFlowWindow
	data := r.blocks[i]
	r.blocks[i] = nil
	r.buffered -= len(data)
	r.consumed++

	// Announce the free space well before the sender reaches the limit that it knows.
	if r.consumed-r.reported >= maxFlowWindow/4 {
		r.ackDue = true
	}
	return data
}

// takeAck returns the acknowledgement that the caller must send, if any.
func (r *flowReceiver) takeAck() (flowAck, bool) {
	if !r.ackDue {
		return flowAck{}, false
	}

	r.ackDue = false
	r.reported = r.consumed
	return flowAck{received: r.received, limit: r.consumed + maxFlowWindow}, true
}
