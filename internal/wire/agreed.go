package wire

import (
	"encoding/binary"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// An agreed frame of raft holds what it is (1: a copy, 2: a message), the length of
// a patch (uvarint), the patch and the body.
const (
	agreedCopy    = 1
	agreedMessage = 2
)

// Agreed is a message of raft in the agreed order.
type Agreed struct {
	// Copy: the message itself went its own way.
	Copy        bool
	Header      PatchHeader
	patch, body []byte
}

// AppendAgreed appends the body of an agreed frame with m.
func AppendAgreed(dst []byte, m *raftpb.Message, isCopy bool) []byte {
	kind := byte(agreedMessage)
	if isCopy {
		kind = agreedCopy
	}
	patch := AppendPatch(nil, m)
	dst = binary.AppendUvarint(append(dst, kind), uint64(len(patch)))
	return AppendBody(append(dst, patch...), m)
}

// ParseAgreed reads the body of an agreed frame that a member has sent. What it returns points into it.
func ParseAgreed(from fabric.MemberID, b []byte) (a Agreed, err error) {
	if len(b) == 0 || b[0] != agreedCopy && b[0] != agreedMessage {
		return a, Refused(from, RefusedOrder, "agreed frame: %d bytes of no known kind", len(b))
	}
	n, used := binary.Uvarint(b[1:])
	if used <= 0 || n > uint64(len(b)-1-used) {
		return a, Refused(from, RefusedOrder, "agreed frame: %d bytes are too few for its patch", len(b))
	}
	a.Copy, a.patch, a.body = b[0] == agreedCopy, b[1+used:1+used+int(n)], b[1+used+int(n):]
	if err := ParsePatch(a.patch, &a.Header); err != nil {
		return a, Refused(from, RefusedOrder, "agreed frame: %w", err)
	}
	return a, nil
}

// Message decodes the message.
func (a *Agreed) Message(d *Decoder) (*raftpb.Message, error) {
	return d.DecodeBody(&a.Header, a.patch, a.body)
}
