package sharedport

import (
	"encoding/binary"

	"golang.org/x/net/http2"
)

const (
	frameHeaderBytes = 9
	maxStreamID      = 1<<31 - 1
)

// A scanner finds the frames in one direction of an HTTP/2 connection, however its bytes are divided. It keeps no
// payload. The zero value expects the beginning of a frame.
type scanner struct {
	header  [frameHeaderBytes]byte
	filled  int  // the bytes of an incomplete header
	payload int  // the bytes of the current payload that are still to come
	inBlock bool // a CONTINUATION frame must follow
}

// scan consumes p up to the end of the current header or payload, and returns the number of bytes consumed. If
// they complete a header, it calls found.
func (s *scanner) scan(p []byte, found func(http2.FrameHeader)) int {
	if s.payload > 0 {
		n := min(len(p), s.payload)
		s.payload -= n
		return n
	}

	n := copy(s.header[s.filled:], p)
	s.filled += n
	if s.filled < frameHeaderBytes {
		return n
	}

	h := http2.FrameHeader{
		Length:   binary.BigEndian.Uint32(s.header[:]) >> 8,
		Type:     http2.FrameType(s.header[3]),
		Flags:    http2.Flags(s.header[4]),
		StreamID: binary.BigEndian.Uint32(s.header[5:]) & maxStreamID,
	}
	s.filled = 0
	s.payload = int(h.Length)
	hasFields := h.Type == http2.FrameHeaders || h.Type == http2.FrameContinuation
	s.inBlock = hasFields && !h.Flags.Has(http2.FlagHeadersEndHeaders)
	found(h)
	return n
}

// scanAll is like scan, but consumes all of p.
func (s *scanner) scanAll(p []byte, found func(http2.FrameHeader)) {
	for len(p) > 0 {
		p = p[s.scan(p, found):]
	}
}

// atBoundary reports whether a frame of any type may come next.
func (s *scanner) atBoundary() bool { return s.filled == 0 && s.payload == 0 && !s.inBlock }
