package simulate

import (
	"encoding/binary"

	"go.etcd.io/raft/v3/raftpb"
)

// This file checks raft acknowledgements that a member publishes in its row
// instead of sending them as messages. Every message reconstructed from a row must equal a
// message that the publisher's raft node emitted to the same recipient (invariant R1).

// emittedAcks records all acknowledgements that raft emitted, whether they were sent as messages or
// published in rows.
type emittedAcks struct {
	seen map[ackKey]struct{}
}

// An ackKey is the complete content of an acknowledgement.
type ackKey struct {
	typ                    raftpb.MessageType
	from, to, term, number uint64
	has                    bool // whether there is a context, which may be zero
}

// keyOf returns the key of m, and reports whether m is an acknowledgement that a row can carry.
func keyOf(m *raftpb.Message) (k ackKey, plain bool) {
	k = ackKey{typ: m.GetType(), from: m.GetFrom(), to: m.GetTo(), term: m.GetTerm(), number: m.GetIndex()}
	switch m.GetType() {
	case raftpb.MsgAppResp:
		return k, !m.GetReject() && m.Context == nil
	case raftpb.MsgHeartbeatResp:
		k.has = len(m.Context) == 8
		if k.has {
			k.number = binary.LittleEndian.Uint64(m.Context)
		}
		return k, k.has || len(m.Context) == 0
	}
	return k, false
}

func (r *emittedAcks) emitted(m *raftpb.Message) {
	if k, plain := keyOf(m); plain {
		r.seen[k] = struct{}{}
	}
}

// made checks an acknowledgement that n has reconstructed from a row.
func (r *emittedAcks) made(n *node, m *raftpb.Message) {
	n.c.report.FromRows++

	k, plain := keyOf(m)
	_, seen := r.seen[k]
	hasOtherFields := m.LogTerm != nil || m.Commit != nil || len(m.Entries) > 0
	emitted := seen && plain && !hasOtherFields
	if !emitted || m.GetTo() != uint64(n.m.id) {
		n.c.fail("R1", "%s derived an acknowledgement from a row, but the raft node of %x never emitted it: %v",
			n.m.id, m.GetFrom(), m)
	}
}
