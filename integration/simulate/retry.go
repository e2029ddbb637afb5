package simulate

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
)

const checkX1 = "X1"

// proposalID returns the number of the call that has proposed an entry, or 0 if there is none.
func proposalID(e *raftpb.Entry) uint64 {
	data := e.GetData()
	if e.GetType() == raftpb.EntryConfChangeV2 {
		var cc raftpb.ConfChangeV2
		_ = proto.Unmarshal(data, &cc)
		data = cc.Context
	}
	if len(data) == 0 {
		return 0
	}
	cmd, _ := decodeCommand(data)
	return cmd.number
}

// A proposal is a put and its entry.
type proposal struct {
	call  *call
	entry *raftpb.Entry
}

// attempt submits a put for commitment once, as transport.Transport.Propose does. If the engine does
// not handle the put, it goes directly to raft, and attempt returns false if raft refuses it.
func (n *node) attempt(p *proposal) bool {
	own, frames, bound := n.eng.Propose(n.instant(), p.entry, n.m.clock()+callTimeout, p, nil)
	if !bound {
		return n.proposeUnbound(p.entry)
	}

	if own != nil {
		n.step(own)
	}
	n.transmit(frames)

	if n.features.Proposals.Batched() == 1 {
		n.c.report.Batches++
		n.sim.After(batchDelay, func() {
			n.transmit(n.eng.TakeBatch(nil))
			n.settle()
		})
	}
	return true
}

// proposeUnbound proposes e through raft, and reports whether raft has taken it.
func (n *node) proposeUnbound(e *raftpb.Entry) bool {
	n.release()
	err := n.rn.Step(&raftpb.Message{
		Type:    raftpb.MsgProp.Enum(),
		From:    new(uint64(n.m.id)),
		Entries: []*raftpb.Entry{{Type: e.Type, Data: e.Data}},
	})
	return err == nil
}

// batchDelay is how long a member takes to send a batch of attempts. It is far longer than in the transport, so that
// routes and leaders can change meanwhile.
const batchDelay = 5 * time.Millisecond

// offerAttempt passes a proposal that a peer forwarded for one specific term to raft. As in the
// transport, a member that was paused first processes its other pending input, so raft may have
// moved to a later term by then.
func (n *node) offerAttempt(from fabric.MemberID, m *raftpb.Message) {
	wait := n.features.WriteDelay.CaughtUp(n.instant()) - n.m.clock()
	if wait <= 0 {
		n.offer(from, m)
		return
	}

	n.sim.After(wait, func() {
		n.offer(from, m)
		n.settle()
	})
}

// retry proposes a lost put again unless the call's timeout has passed. It does so even if the call
// has completed, because an application may be slow to cancel its context.
func (n *node) retry(lost engine.LostAttempt) {
	n.countRetry(lost.Reason)
	var pause time.Duration
	if lost.Reason == engine.RetryDropped {
		pause = engine.RetryPause
	}

	submit := n.attempt
	if n.c.cfg.library {
		submit = n.enqueue
	}

	p := lost.Tag.(*proposal)
	n.sim.After(pause, func() {
		if n.c.net.Now() < p.call.at+callTimeout {
			submit(p)
			n.settle()
		}
	})
}

func (n *node) countRetry(reason engine.RetryReason) {
	switch reason {
	case engine.RetryDropped:
		n.c.report.DropRetries++
	case engine.RetryTermEnded:
		n.c.report.Retries++
	}
}

// onceCheck checks that no put is committed twice (invariant X1). It maps the number of each put to
// its log index.
type onceCheck map[uint64]uint64

func (k onceCheck) applied(n *node, number, index uint64) {
	if first, ok := k[number]; ok && first != index {
		n.c.fail(checkX1, "%s applies put %d at index %d, but it was already committed at index %d",
			n.m.id, number, index, first)
	}
	k[number] = index
}
