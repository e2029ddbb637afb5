package wire

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// Receive decodes a frame that came from a peer, and refuses what may not be meant for raft at self. h.Number
// is 0 where the frame is no proposal that may come again; where h.Returned is set self has sent the message, and the
// peer's raft had no room for it.
func (d *Decoder) Receive(f *fabric.Frame, peer, self fabric.MemberID) (m *raftpb.Message, h ProposalHeader, err error) {
	h, patch, _, err := ParseProposal(f.Patch)
	if err != nil {
		return nil, h, err
	}
	from, to := peer, self
	if h.Returned {
		from, to = self, peer
	}
	var p PatchHeader
	if err := ParsePatch(patch, &p); err != nil {
		return nil, h, err
	}
	if err := CheckHeader(&p, from, to); err != nil {
		return nil, h, err
	}
	if (h.Number != 0 || h.Returned) && p.Type != raftpb.MsgProp {
		return nil, h, Refused(peer, RefusedUnsafe, "%v with a proposal's number", p.Type)
	}
	if m, err = d.DecodeBody(&p, patch, f.Body); err != nil {
		return nil, h, err
	}
	return m, h, CheckMessage(m, peer)
}

// CheckHeader decides whether a message that came over the link of peer may be
// meant for raft at self. raft itself believes the From of any message, and
// takes one without a term, or of a local type, for its own. The result is nil
// or a *RefusedError. It does not allocate for good messages.
//
// MsgProp, MsgReadIndex and MsgTransferLeader are forwarded with their original
// From, which may be any member.
func CheckHeader(h *PatchHeader, peer, self fabric.MemberID) error {
	forwarded := h.Type == raftpb.MsgProp || h.Type == raftpb.MsgReadIndex || h.Type == raftpb.MsgTransferLeader
	switch {
	case h.From == 0, h.From != peer && !forwarded:
		return Refused(peer, RefusedSender, "%v says it is from %s: is that member's key or certificate used elsewhere?", h.Type, h.From)
	case raft.IsLocalMsgTarget(uint64(h.From)):
		return Refused(peer, RefusedSender, "%v says it is from a storage thread", h.Type)
	case h.To != self:
		return Refused(peer, RefusedAddressee, "%v is for %s, this is %s", h.Type, h.To, self)
	case h.Type < 0 || raft.IsLocalMsg(h.Type):
		return Refused(peer, RefusedUnsafe, "%v never leaves a member", h.Type)
	case h.Type == raftpb.MsgProp: // The engine decides whether raft may see one that is bound to a term.
	case h.Type == raftpb.MsgReadIndex:
		if h.Term != 0 {
			return Refused(peer, RefusedUnsafe, "%v with term %d: raft panics when it forwards one", h.Type, h.Term)
		}
	case h.Term == 0:
		return Refused(peer, RefusedUnsafe, "%v without a term", h.Type)
	}
	return nil
}

// CheckMessage is CheckHeader for what it cannot see: it refuses shapes that
// raft never sends and panics on. m has passed CheckHeader.
func CheckMessage(m *raftpb.Message, peer fabric.MemberID) error {
	switch m.GetType() {
	case raftpb.MsgProp:
		if len(m.Entries) == 0 {
			return Refused(peer, RefusedUnsafe, "MsgProp without entries")
		}
		for _, e := range m.Entries {
			if err := checkConfChange(e); err != nil {
				return Refused(peer, RefusedUnsafe, "MsgProp with a configuration change that raft panics on: %w", err)
			}
		}
	case raftpb.MsgReadIndex:
		if len(m.Entries) == 0 {
			return Refused(peer, RefusedUnsafe, "MsgReadIndex without an entry")
		}
	case raftpb.MsgHeartbeatResp:
		if n := len(m.Context); n != 0 && n < readContextLen {
			return Refused(peer, RefusedUnsafe, "MsgHeartbeatResp with a context of %d bytes, raft reads %d", n, readContextLen)
		}
	}
	return nil
}

// maxConfChange bounds a configuration change: decoded it takes many times its bytes.
const maxConfChange = 1 << 20

// checkConfChange refuses changes that the leader cannot decode, or that no member could
// apply once they are in the log.
func checkConfChange(e *raftpb.Entry) error {
	change, size := new(raftpb.ConfChangeV2), len(e.GetData())
	switch t := e.GetType(); {
	case t == raftpb.EntryNormal:
	case size > maxConfChange:
		return fmt.Errorf("%v of %d bytes, at most %d", t, size, maxConfChange)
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
	if _, known := raftpb.ConfChangeTransition_name[int32(change.GetTransition())]; !known {
		return fmt.Errorf("transition %d is unknown", change.GetTransition())
	}
	for _, c := range change.GetChanges() {
		if _, known := raftpb.ConfChangeType_name[int32(c.GetType())]; !known {
			return fmt.Errorf("type %d is unknown", c.GetType())
		}
	}
	return nil
}

// readContextLen is the length of a context by which raft confirms reads: a
// little-endian counter.
const readContextLen = 8
