package bench

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

// minProposal is the size of a proposal's header, which holds the client ID and a sequence number.
const minProposal = 16

// castagnoli gives checksums that are the same in every process, and that a float64 holds exactly.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// newProposal returns a copy of filler that begins with the client ID and the sequence number.
func newProposal(client int, seq uint64, filler []byte) []byte {
	b := bytes.Clone(filler)
	binary.LittleEndian.PutUint64(b, uint64(client))
	binary.LittleEndian.PutUint64(b[8:], seq)
	return b
}

func parseProposal(b []byte) (client, seq uint64) {
	return binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint64(b[8:])
}

// A tally holds the sequence number of the latest proposal of each client. The numbers start at 1.
type tally []uint64

func (t tally) total() (n uint64) {
	for _, seq := range t {
		n += seq
	}
	return n
}

func (t tally) checksum() uint32 {
	var b []byte
	for _, seq := range t {
		b = binary.LittleEndian.AppendUint64(b, seq)
	}
	return crc32.Checksum(b, castagnoli)
}

// A history summarizes the proposals that one member has applied. It verifies that each client's proposals are
// applied exactly once and in sequence. It is not safe for concurrent use.
type history struct {
	size     int // of each proposal
	applied  tally
	checksum uint32 // of all proposals, in their order
}

// apply validates and records the next proposal, and returns its client.
func (h *history) apply(data []byte) (client int, err error) {
	if len(data) != h.size {
		return 0, fmt.Errorf("applied an entry of %d bytes, but proposals have %d", len(data), h.size)
	}

	id, seq := parseProposal(data)
	if id >= uint64(len(h.applied)) {
		return 0, fmt.Errorf("applied a proposal of client %d, but there are only %d clients", id, len(h.applied))
	}
	if want := h.applied[id] + 1; seq != want {
		return 0, fmt.Errorf("applied proposal %d of client %d, want proposal %d: a proposal was lost, applied twice or out of order",
			seq, id, want)
	}

	h.applied[id] = seq
	h.checksum = crc32.Update(h.checksum, castagnoli, data)
	return int(id), nil
}
