package peerhttp

import (
	"encoding/binary"
	"fmt"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

const (
	// marker is the first byte of the prefix of this package's frames.
	marker    = wire.MarkerRequest
	prefixLen = 26

	// maxBody limits the size of a frame's body, and therefore of a request. Every fabric accepts
	// frames of this size.
	maxBody = 1 << 20
	// maxResponse limits the size of a response. etcd reads at most 100 MiB of a response.
	maxResponse = 128 << 20
)

type kind uint8

const (
	kindRequest kind = 1 + iota
	kindResponse
)

// header is the decoded form of a frame's Prefix field. The package documentation gives the layout.
type header struct {
	kind    kind
	request uint64
	run     uint64
	offset  int
	total   int
}

// IsFrame reports whether f should be passed to [Link.Receive].
func IsFrame(f *fabric.Frame) bool { return len(f.Prefix) > 0 && f.Prefix[0] == marker }

func (h header) encode() []byte {
	le := binary.LittleEndian
	b := append(make([]byte, 0, prefixLen), marker, byte(h.kind))
	b = le.AppendUint64(b, h.request)
	b = le.AppendUint64(b, h.run)
	b = le.AppendUint32(b, uint32(h.offset))
	return le.AppendUint32(b, uint32(h.total))
}

func parseHeader(f *fabric.Frame) (header, error) {
	if len(f.Prefix) != prefixLen {
		return header{}, fmt.Errorf("HTTP frame has a prefix of %d bytes, want %d", len(f.Prefix), prefixLen)
	}
	k := kind(f.Prefix[1])
	if k != kindRequest && k != kindResponse {
		return header{}, fmt.Errorf("HTTP frame has unknown kind %d", k)
	}

	// The sizes are checked as uint64, in which their sum cannot overflow.
	le := binary.LittleEndian
	size := uint64(len(f.Body))
	offset := uint64(le.Uint32(f.Prefix[18:]))
	total := uint64(le.Uint32(f.Prefix[22:]))

	tooLarge := size > maxBody || total > maxResponse
	splitRequest := k == kindRequest && size != total
	if tooLarge || splitRequest || offset+size > total {
		return header{}, fmt.Errorf(
			"invalid HTTP frame of kind %d: %d bytes at offset %d do not fit a message of %d bytes",
			k, size, offset, total)
	}

	return header{
		kind:    k,
		request: le.Uint64(f.Prefix[2:]),
		run:     le.Uint64(f.Prefix[10:]),
		offset:  int(offset),
		total:   int(total),
	}, nil
}
