package peerhttp

import (
	"encoding/binary"
	"fmt"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

const (
	// marker is the first byte of the header (fabric.Frame.Prefix) of this package's frames. Raft
	// messages, snapshots and audit statements use other values.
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
	kind          kind
	request, run  uint64
	offset, total int
}

// IsFrame reports whether f should be passed to [Link.Receive].
func IsFrame(f *fabric.Frame) bool { return len(f.Prefix) > 0 && f.Prefix[0] == marker }

func (h header) encode() []byte {
	le := binary.LittleEndian
	b := append(make([]byte, 0, prefixLen), marker, byte(h.kind))
	b = le.AppendUint64(le.AppendUint64(b, h.request), h.run)
	return le.AppendUint32(le.AppendUint32(b, uint32(h.offset)), uint32(h.total))
}

func parseHeader(f *fabric.Frame) (header, error) {
	if len(f.Prefix) != prefixLen {
		return header{}, fmt.Errorf("HTTP frame has a prefix of %d bytes, want %d", len(f.Prefix), prefixLen)
	}
	le, size := binary.LittleEndian, uint64(len(f.Body))
	k, offset, total := kind(f.Prefix[1]), uint64(le.Uint32(f.Prefix[18:])), uint64(le.Uint32(f.Prefix[22:]))
	switch {
	case k != kindRequest && k != kindResponse:
		return header{}, fmt.Errorf("HTTP frame has unknown kind %d", k)
	case size > maxBody || total > maxResponse || offset+size > total || k == kindRequest && size != total:
		return header{}, fmt.Errorf("invalid HTTP frame of kind %d: %d bytes at offset %d do not fit a message of %d bytes", k, size, offset, total)
	}
	return header{k, le.Uint64(f.Prefix[2:]), le.Uint64(f.Prefix[10:]), int(offset), int(total)}, nil
}
