package wire

import (
	"encoding/binary"
	"time"
)

// The patch of a proposal that may be retried begins with the following little-endian header. The
// message's own patch follows it.
//
//	offset  size  field
//	     0     1  patchProposal, or patchReturned if Returned is set
//	     1     8  Receiver
//	     9     8  Sender
//	    17     8  Number
//	    25     8  Until, in nanoseconds
const (
	patchProposal = 0x81
	patchReturned = 0x82

	// ProposalHeaderLen is the encoded size of a ProposalHeader in bytes.
	ProposalHeaderLen = 33
)

// ProposalHeader identifies a forwarded proposal, so that the receiver passes it to raft only once
// even if it is sent several times.
type ProposalHeader struct {
	// Receiver is zero in the first copy of a proposal. In a retry, it identifies the receiver's
	// process (its incarnation) at the time of the first copy. Sender identifies the sender's
	// process, and Number is a sequence number within that process.
	Receiver, Sender, Number uint64
	// Until is when the sender stops retrying, measured from the sender's start. Only the sender
	// interprets it.
	Until time.Duration
	// Returned is true if the receiver is sending the proposal back because its raft node could not
	// accept more proposals.
	Returned bool
}

// Append appends the header to dst. The caller must append the message's patch after it.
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

// ParseProposal splits a frame's per-destination header, patch, into the ProposalHeader and the
// raft message's own header. If there is no ProposalHeader, has is false and rest is patch.
func ParseProposal(patch []byte) (h ProposalHeader, rest []byte, has bool, err error) {
	if len(patch) == 0 || patch[0] != patchProposal && patch[0] != patchReturned {
		return h, patch, false, nil
	}
	if len(patch) < ProposalHeaderLen {
		return h, nil, true, badMessage("proposal header of %d bytes is truncated", len(patch))
	}
	le := binary.LittleEndian
	h = ProposalHeader{le.Uint64(patch[1:]), le.Uint64(patch[9:]), le.Uint64(patch[17:]), time.Duration(le.Uint64(patch[25:])), patch[0] == patchReturned}
	return h, patch[ProposalHeaderLen:], true, nil
}
