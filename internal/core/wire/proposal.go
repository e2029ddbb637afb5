package wire

import (
	"encoding/binary"
	"time"
)

// The frame prefix of a proposal that may be retried begins with the following little-endian
// header. The encoded MessageHeader follows it.
//
//	offset  size  field
//	     0     1  prefixProposal, or prefixReturned if Returned is set
//	     1     8  Receiver
//	     9     8  Sender
//	    17     8  Number
//	    25     8  Until, in nanoseconds
const (
	prefixProposal = 0x81
	prefixReturned = 0x82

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

// Append appends the header to dst. The caller must append the encoded MessageHeader after it, with
// AppendPrefix.
func (h ProposalHeader) Append(dst []byte) []byte {
	kind := byte(prefixProposal)
	if h.Returned {
		kind = prefixReturned
	}
	dst = append(dst, kind)
	for _, v := range [...]uint64{h.Receiver, h.Sender, h.Number, uint64(h.Until)} {
		dst = binary.LittleEndian.AppendUint64(dst, v)
	}
	return dst
}

// ParseProposal splits a frame's per-destination prefix into the ProposalHeader and the
// raft message's own header. If there is no ProposalHeader, has is false and rest is the whole
// prefix.
func ParseProposal(prefix []byte) (h ProposalHeader, rest []byte, has bool, err error) {
	if len(prefix) == 0 || prefix[0] != prefixProposal && prefix[0] != prefixReturned {
		return h, prefix, false, nil
	}
	if len(prefix) < ProposalHeaderLen {
		return h, nil, true, badMessage("proposal header of %d bytes is truncated", len(prefix))
	}
	le := binary.LittleEndian
	h = ProposalHeader{le.Uint64(prefix[1:]), le.Uint64(prefix[9:]), le.Uint64(prefix[17:]), time.Duration(le.Uint64(prefix[25:])), prefix[0] == prefixReturned}
	return h, prefix[ProposalHeaderLen:], true, nil
}
