package simulate

import (
	"encoding/binary"

	"github.com/raftdv/dv/internal/base/bulkhash"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/orderlog"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// This file checks that a member's digest covers exactly the frames that it has delivered, and that
// their messages reach raft (invariant O7).

const checkO7 = "O7"

// A digestChain is the checker's own digest of what one process has delivered in its current view.
type digestChain struct {
	frames uint64
	digest orderlog.Digest
}

// extend adds the fields and then the content to the chain.
func (d *digestChain) extend(content []byte, fields ...uint64) {
	head := d.digest[:]
	for _, v := range fields {
		head = binary.LittleEndian.AppendUint64(head, v)
	}

	d.digest = bulkhash.Sum(append(head, content...))
}

// add follows a delivery or a view.
func (d *digestChain) add(e *endpoint.Event) {
	if e.View == nil {
		d.frames++
		sum := bulkhash.Sum(e.Body)
		content := bulkhash.Sum(append([]byte{0}, sum[:]...))
		d.extend(content[:], uint64(e.From.Member), e.Seq, uint64(e.Timestamp.Time), uint64(e.Timestamp.Logical))
		return
	}

	*d = digestChain{}
	if e.View.Member {
		id := e.View.View.ID()
		d.extend(nil, id.Origin, id.Number, id.Hash)
	}
}

// checkDigest checks the engine's digest against the output that has just been taken from it.
func (n *node) checkDigest(out *engine.Output) {
	forRaft := 0
	for i := range out.Order {
		n.chain.add(&out.Order[i])
		forRaft += n.messagesForRaft(&out.Order[i])
	}
	if forRaft != len(out.Ordered) {
		n.c.fail(checkO7, "%s delivers %d messages for itself, but passes %d to raft",
			n.m.id, forRaft, len(out.Ordered))
	}

	if got := n.features.Order.Deliveries(); got.Frames != n.chain.frames || got.Digest != n.chain.digest {
		n.c.fail(checkO7, "%s has the digest %.4x of %d frames, but its %d deliveries have the digest %.4x",
			n.m.id, got.Digest, got.Frames, n.chain.frames, n.chain.digest)
	}
}

// messagesForRaft returns how many messages in a delivery must be passed to this member's raft.
func (n *node) messagesForRaft(e *endpoint.Event) (count int) {
	if e.View != nil || e.Relayed {
		return 0
	}

	var s wire.Scattering
	_ = s.Parse(e.From.Member, e.Body) // The engine reports the error as a fault.
	for i := range s.Messages {
		if s.Messages[i].Header.To == n.m.id {
			count++
		}
	}
	return count
}
