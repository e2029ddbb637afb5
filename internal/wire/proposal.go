package wire

import (
	"encoding/binary"
	"time"
)

// The patch of a proposal that may be sent again begins with:
//
//	offset  size  field
//	     0     1  patchProposal; patchReturned: raft had no room for it, and its sender gets it back
//	     1     8  incarnation of the receiver when it was sent first; 0: this is the first copy
//	     9     8  incarnation of the sender
//	    17     8  number of the proposal
//	    25     8  until when it is of use, since the sender started, in ns: nobody else reads it
//
// little-endian; the message's own patch follows.
const (
	patchProposal = 0x81
	patchReturned = 0x82

	// ProposalHeaderLen is what that takes.
	ProposalHeaderLen = 33
)

// ProposalHeader numbers a forwarded proposal, so that raft gets it once however often it is sent.
type ProposalHeader struct {
	// Receiver is the incarnation that may have it, 0 in the first copy; Sender the one
	// that Number is counted in.
	Receiver, Sender, Number uint64
	// Until is when its sender gives it up, since that started.
	Until time.Duration
	// Returned: the receiver's raft had no room for it.
	Returned bool
}

// Append appends the header; the message's patch has to follow.
func (h ProposalHeader) Append(dst []byte) []byte {
	kind := byte(patchProposal)
	if h.Returned {
		kind = patchReturned
	}
	dst = append(dst, kind)
	for _, v := range [...]uint64{h.Receiver, h.Sender, h.Number, uint64(h.Until)} {
		dst = binary.LittleEndian.AppendUint64(dst, v)
	}
	return dst
}

// ParseProposal takes the header off a patch, and returns the message's own; has is false where there
// is none.
func ParseProposal(patch []byte) (h ProposalHeader, rest []byte, has bool, err error) {
	if len(patch) == 0 || patch[0] != patchProposal && patch[0] != patchReturned {
		return h, patch, false, nil
	}
	if len(patch) < ProposalHeaderLen {
		return h, nil, true, badMessage("patch of %d bytes of a proposal that may be sent again", len(patch))
	}
	le := binary.LittleEndian
	h = ProposalHeader{le.Uint64(patch[1:]), le.Uint64(patch[9:]), le.Uint64(patch[17:]), time.Duration(le.Uint64(patch[25:])), patch[0] == patchReturned}
	return h, patch[ProposalHeaderLen:], true, nil
}
