package ordered

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/raftdv/dv/internal/order/viewchange"
)

// encodeVotes returns the contents of the file of votes. The addresses are stored with the endpoint's state, so
// that a member that has voted for a newcomer can always reach it.
func encodeVotes(state []byte, addresses addressBook) []byte {
	b := appendBytes(nil, state)
	b = appendAddresses(b, addresses)
	return binary.LittleEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
}

// parseVotes reverses encodeVotes. A missing file is nil. The error wraps viewchange.ErrState.
func parseVotes(b []byte) (state []byte, addresses addressBook, err error) {
	if b == nil {
		return nil, nil, nil
	}

	end := len(b) - crc32.Size
	if end < 0 || binary.LittleEndian.Uint32(b[end:]) != crc32.ChecksumIEEE(b[:end]) {
		return nil, nil, fmt.Errorf("%w: the checksum does not match", viewchange.ErrState)
	}

	d := newDecoder(b[:end])
	state = d.bytes()
	addresses = d.addresses()
	if d.Failed() {
		return nil, nil, viewchange.ErrState
	}
	return state, addresses, nil
}
