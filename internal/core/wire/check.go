package wire

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// Receive decodes a frame from peer and rejects messages that are not safe to pass to the raft node
// of self.
//
// h.Number is zero unless the message is a proposal that may be retried. If h.Returned is set, the
// message is a proposal from self that the peer returned because its raft node could not accept
// more proposals.
func (d *Decoder) Receive(f *fabric.Frame, peer, self fabric.MemberID) (*raftpb.Message, ProposalHeader, error) {
	h, prefix, _, err := parseProposal(f.Prefix)
	if err != nil {
		return nil, h, err
	}

	// A returned proposal is unchanged, so it still names this member as its sender.
	from := peer
	to := self
	if h.Returned {
		from, to = to, from
	}

	// Check the header first, so that a refused message is never decoded.
	var p MessageHeader
	if err := parsePrefix(prefix, &p); err != nil {
		return nil, h, err
	}
	if err := CheckHeader(&p, from, to); err != nil {
		return nil, h, err
	}
	if h.present() && p.Type != raftpb.MsgProp {
		return nil, h, Refused(peer, RefusedUnsafe, "%v must not have a proposal header", p.Type)
	}

	m, err := d.decodeBody(&p, prefix, f.Body)
	if err != nil {
		return nil, h, err
	}
	return m, h, CheckMessage(m, peer)
}

// CheckAddress is like CheckHeader, for a message that another transport has decoded.
func CheckAddress(m *raftpb.Message, peer, self fabric.MemberID) error {
	h := MessageHeader{
		Type: m.GetType(),
		From: fabric.MemberID(m.GetFrom()),
		To:   fabric.MemberID(m.GetTo()),
		Term: m.GetTerm(),
	}
	return CheckHeader(&h, peer, self)
}

// CheckHeader reports whether a message that arrived on the link from peer may be passed to the
// raft node of self. It returns nil or a *RefusedError, and does not allocate for valid messages.
// The check is needed because raft trusts the From field of every message, and treats a message
// without a term, or of a local type, as locally generated.
//
// MsgProp, MsgReadIndex and MsgTransferLeader keep their original From when they are forwarded, so
// they may name any member, including self.
func CheckHeader(h *MessageHeader, peer, self fabric.MemberID) error {
	switch {
	case peer == self && h.Type != raftpb.MsgTimeoutNow:
		// Raft would follow itself, or count the message as its own vote or acknowledgment. A sidecar asks
		// its member to campaign under that ID, and raft ignores the sender of such a request.
		return Refused(peer, RefusedSender,
			"%v was sent under the ID of its receiver, which no correct member does", h.Type)
	case h.From == 0, h.From != peer && !IsForwarded(h.Type):
		return Refused(peer, RefusedSender,
			"%v claims to be from member %s; check whether two members share a key or certificate", h.Type, h.From)
	case raft.IsLocalMsgTarget(uint64(h.From)):
		return Refused(peer, RefusedSender, "%v claims to be from a local storage thread", h.Type)
	case h.To != self:
		return Refused(peer, RefusedAddressee, "%v is addressed to member %s, but this is member %s", h.Type, h.To, self)
	case h.Type < 0 || raft.IsLocalMsg(h.Type) || h.Type == raftpb.MsgForgetLeader:
		return Refused(peer, RefusedUnsafe, "%v is a local message type and must not be sent by a peer", h.Type)
	}

	switch {
	case h.Type == raftpb.MsgProp:
		// A proposal may have any term here. Package engine checks that term, because it knows whether
		// the local node is its leader.
	case h.Type == raftpb.MsgReadIndex:
		if h.Term != 0 {
			return Refused(peer, RefusedUnsafe,
				"%v has term %d, which would make raft panic when forwarding it", h.Type, h.Term)
		}
	case h.Term == 0:
		return Refused(peer, RefusedUnsafe, "%v without a term", h.Type)
	}
	return nil
}

// CheckMessage rejects message contents that raft never sends and that would make it panic. m must
// already have passed CheckHeader.
func CheckMessage(m *raftpb.Message, peer fabric.MemberID) error {
	switch m.GetType() {
	case raftpb.MsgProp:
		if len(m.Entries) == 0 {
			return Refused(peer, RefusedUnsafe, "MsgProp without entries")
		}
		for _, e := range m.Entries {
			if err := checkConfChange(e); err != nil {
				return Refused(peer, RefusedUnsafe,
					"MsgProp has an invalid configuration change that would make raft panic: %w", err)
			}
		}

	case raftpb.MsgApp:
		if !continuesLog(m) {
			return Refused(peer, RefusedUnsafe,
				"MsgApp has entries whose indexes are not consecutive, or whose terms fall or exceed its own")
		}

	case raftpb.MsgReadIndex:
		// Raft takes the read's context from the first entry.
		if len(m.Entries) == 0 {
			return Refused(peer, RefusedUnsafe, "MsgReadIndex without an entry")
		}

	case raftpb.MsgHeartbeatResp:
		if n := len(m.Context); n != 0 && n < readContextLen {
			return Refused(peer, RefusedUnsafe,
				"MsgHeartbeatResp has a context of %d bytes, want 0 or at least %d", n, readContextLen)
		}
	}
	return nil
}

// continuesLog reports whether the entries of the MsgApp m can follow its index in a log. Raft stores
// them without checking that.
func continuesLog(m *raftpb.Message) bool {
	index := m.GetIndex()
	term := m.GetLogTerm()
	for _, e := range m.Entries {
		index++
		if e.GetIndex() != index || e.GetTerm() < term || e.GetTerm() > m.GetTerm() {
			return false
		}
		term = e.GetTerm()
	}
	return true
}

// maxConfChange limits the encoded size of a configuration change, because the decoded form takes
// many times more memory.
const maxConfChange = 1 << 20

// checkConfChange rejects configuration changes that the leader cannot decode, or that no member
// could apply once they are in the log.
func checkConfChange(e *raftpb.Entry) error {
	change := new(raftpb.ConfChangeV2)
	size := len(e.GetData())
	switch t := e.GetType(); {
	case t == raftpb.EntryNormal:
	case size > maxConfChange:
		return fmt.Errorf("%v of %d bytes exceeds the limit of %d", t, size, maxConfChange)
	case t == raftpb.EntryConfChange:
		old := new(raftpb.ConfChange)
		if err := proto.Unmarshal(e.GetData(), old); err != nil {
			return err
		}
		change = old.AsV2()
	case t == raftpb.EntryConfChangeV2:
		if err := proto.Unmarshal(e.GetData(), change); err != nil {
			return err
		}
	}

	// Protobuf accepts any number as the value of an enum.
	if _, known := raftpb.ConfChangeTransition_name[int32(change.GetTransition())]; !known {
		return fmt.Errorf("unknown ConfChangeV2 transition %d", change.GetTransition())
	}
	for _, c := range change.GetChanges() {
		if _, known := raftpb.ConfChangeType_name[int32(c.GetType())]; !known {
			return fmt.Errorf("unknown configuration change type %d", c.GetType())
		}
	}
	return nil
}

// readContextLen is the length of the heartbeat context with which raft confirms reads. The context
// is a little-endian counter.
const readContextLen = 8

// IsForwarded reports whether raft forwards messages of type t, whose From field then does not name the sender.
func IsForwarded(t raftpb.MessageType) bool {
	return t == raftpb.MsgProp || t == raftpb.MsgReadIndex || t == raftpb.MsgTransferLeader
}
