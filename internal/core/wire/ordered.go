package wire

import (
	"encoding/binary"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// OrderedMessage is a raft message that was sent by totally ordered broadcast. Its encoding is the
// length of the frame prefix as a uvarint, the prefix itself, and the body. The
// prefix of a proposal that may be retried begins with a ProposalHeader.
type OrderedMessage struct {
	Header MessageHeader
	// Proposal is zero unless the message is a proposal that the sender may send again.
	Proposal ProposalHeader

	prefix []byte
	body   []byte
}

// AppendOrdered appends the encoding of m to dst. It includes h only if h.Number is not zero.
func AppendOrdered(dst []byte, m *raftpb.Message, h ProposalHeader) []byte {
	var prefix []byte
	if h.Number != 0 {
		prefix = h.Append(prefix)
	}
	prefix = AppendPrefix(prefix, m)

	dst = binary.AppendUvarint(dst, uint64(len(prefix)))
	dst = append(dst, prefix...)
	return AppendBody(dst, m)
}

// ParseOrdered decodes and validates the headers of a message sent by the member from. The result
// aliases b. The error is a *RefusedError.
func ParseOrdered(from fabric.MemberID, b []byte) (a OrderedMessage, err error) {
	n, used := binary.Uvarint(b)
	if used <= 0 || n > uint64(len(b)-used) {
		return a, Refused(from, RefusedOrder, "ordered message of %d bytes is truncated", len(b))
	}
	end := used + int(n)
	a.body = b[end:]

	var numbered bool
	a.Proposal, a.prefix, numbered, err = parseProposal(b[used:end])
	if err == nil {
		err = parsePrefix(a.prefix, &a.Header)
	}
	if err != nil {
		return a, Refused(from, RefusedOrder, "ordered message: %w", err)
	}
	if numbered && (a.Proposal.Returned || a.Header.Type != raftpb.MsgProp) {
		return a, Refused(from, RefusedOrder, "ordered %v has an unexpected proposal header", a.Header.Type)
	}

	// Every member delivers the message, so any addressee is valid.
	return a, CheckHeader(&a.Header, from, a.Header.To)
}

// Message decodes the whole message.
func (a *OrderedMessage) Message(d *Decoder) (*raftpb.Message, error) {
	return d.decodeBody(&a.Header, a.prefix, a.body)
}
