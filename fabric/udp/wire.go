package udp

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/decode"
)

// A datagram has this layout, with integers in little-endian order:
//
//	offset  size  field
//	     0     1  magic 'd'
//	     1     1  version
//	     2     1  flags: bit 0 requests an immediate acknowledgement
//	     3     1  key generation, modulo 256
//	     4     8  session index of the receiver
//	    12     8  packet number: starts above those of the sender's closed sessions
//	    20     -  encrypted payload
//	  last    16  AES-GCM tag, with the header as associated data
//
// The nonce is derived from the packet number, which is never reused. A receiver never responds to
// a datagram that fails authentication.
//
// The payload is a sequence of at most maxChunks chunks. Each chunk starts with a type byte.
// Numbers in parentheses are sizes in bytes.
//
//	padding    0       the rest of the payload is ignored
//	ping       1       elicits an acknowledgement
//	ack        2       uvarints: delay in µs, largest packet number, number of
//	                   additional ranges, length of the first range, then gap and
//	                   length of each additional range, as in RFC 9000 §19.3
//	window     3       flow control limit of each lane (8 each), then the burst
//	                   size that the socket buffer can hold (4)
//	skip       4       lane (1), then the stream offset (8) and link sequence
//	                   number (8) at which the lane resumes
//	row        5       length (2), row as encoded by packRow; at most one per
//	                   packet, and not ack-eliciting
//	close      6       closes the session
//	challenge  7       random data (8); the only chunk of its packet
//	response   8       data of a challenge (8); the only chunk of its packet
//	stream     16+lane length (2), stream offset (8), stream data
//
// Any other type makes the datagram malformed, so a new chunk type requires a new version.
const (
	wireMagic = 'd'

	// WireVersion is the version of the datagram format. Datagrams of any other version are
	// dropped.
	WireVersion = 5

	flagAckNow = 1
	knownFlags = flagAckNow

	headerLen = 20
	tagLen    = 16
	overhead  = headerLen + tagLen

	chunkPadding   = 0
	chunkPing      = 1
	chunkAck       = 2
	chunkWindow    = 3
	chunkSkip      = 4
	chunkRow       = 5
	chunkClose     = 6
	chunkChallenge = 7
	chunkResponse  = 8
	chunkStream    = 16

	windowLen         = 1 + 8*fabric.Lanes + 4
	skipLen           = 1 + 1 + 8 + 8
	rowChunkHeaderLen = 1 + 2
	pingLen           = 1
	pathLen           = 1 + 8
	streamHeaderLen   = 1 + 2 + 8

	// maxChunks is the maximum number of chunks in a datagram. It exceeds what a correct sender
	// uses, and bounds the work that one datagram can cause.
	maxChunks = 16
	// maxAckRanges is the maximum number of ranges in an ack chunk.
	maxAckRanges = 32
	// maxAckLen is the maximum size of an ack chunk in bytes.
	maxAckLen = 1 + 4*binary.MaxVarintLen64 + 2*maxAckRanges*binary.MaxVarintLen32

	// minDatagram is the datagram size that every usable path must carry (RFC 9000 §14).
	// smallDatagram is the size that fits every IPv4 path, and maxDatagram is the largest UDP
	// payload over IPv4.
	minDatagram   = 1200
	smallDatagram = 576 - ipv4Overhead
	maxDatagram   = 65507
)

var errMalformed = errors.New("malformed datagram")

// header is the decoded header of a datagram.
type header struct {
	flags  byte
	gen    byte
	index  uint64
	number uint64
}

func putHeader(b []byte, h *header) {
	b[0] = wireMagic
	b[1] = WireVersion
	b[2] = h.flags
	b[3] = h.gen
	binary.LittleEndian.PutUint64(b[4:], h.index)
	binary.LittleEndian.PutUint64(b[12:], h.number)
}

// setAckNow sets the flag that requests an immediate acknowledgement in the datagram b, which must
// not be encrypted yet.
func setAckNow(b []byte) {
	b[2] |= flagAckNow
}

// A verdict states whether a received datagram was accepted, or why it was dropped.
type verdict uint8

const (
	accepted verdict = iota
	badVersion
	badFormat
	badIndex
	authFailed
	replayed
	gateClosed
	protocolViolation // authenticated, but invalid
	bufferFull        // valid, but dropped for lack of space; the sender will retransmit
	numVerdicts
)

// parseHeader decodes the header of the datagram b into h.
func parseHeader(b []byte, h *header) verdict {
	if len(b) < overhead || b[0] != wireMagic {
		return badFormat
	}
	if b[1] != WireVersion || b[2]&^knownFlags != 0 {
		return badVersion
	}

	h.flags = b[2]
	h.gen = b[3]
	h.index = binary.LittleEndian.Uint64(b[4:])
	h.number = binary.LittleEndian.Uint64(b[12:])
	return accepted
}

// A chunk is one decoded element of a payload. Which fields are set depends on typ.
type chunk struct {
	typ    byte
	lane   fabric.Lane
	offset uint64
	link   uint64
	data   []byte // stream data, compressed row, or raw body of an ack or window chunk
}

// nextChunk decodes the chunk at the start of b into c and returns the remaining bytes. b must not
// be empty.
func nextChunk(b []byte, c *chunk) (rest []byte, err error) {
	le := binary.LittleEndian
	c.typ = b[0]
	switch {
	case c.typ >= chunkStream && c.typ < chunkStream+fabric.Lanes:
		if len(b) < streamHeaderLen {
			return nil, errMalformed
		}
		n := streamHeaderLen + int(le.Uint16(b[1:]))
		if len(b) < n || n == streamHeaderLen {
			return nil, errMalformed
		}
		c.lane = fabric.Lane(c.typ - chunkStream)
		c.offset = le.Uint64(b[3:])
		c.data = b[streamHeaderLen:n:n]
		c.typ = chunkStream
		return b[n:], nil

	case c.typ == chunkPadding:
		return nil, nil

	case c.typ == chunkPing, c.typ == chunkClose:
		return b[1:], nil

	case c.typ == chunkWindow && len(b) >= windowLen:
		c.data = b[1:windowLen]
		return b[windowLen:], nil

	case c.typ == chunkSkip && len(b) >= skipLen && b[1] < fabric.Lanes:
		c.lane = fabric.Lane(b[1])
		c.offset = le.Uint64(b[2:])
		c.link = le.Uint64(b[10:])
		return b[skipLen:], nil

	case c.typ == chunkRow && len(b) >= rowChunkHeaderLen && len(b) >= rowChunkHeaderLen+int(le.Uint16(b[1:])):
		n := rowChunkHeaderLen + int(le.Uint16(b[1:]))
		c.data = b[rowChunkHeaderLen:n:n]
		return b[n:], nil

	case (c.typ == chunkChallenge || c.typ == chunkResponse) && len(b) >= pathLen:
		return b[pathLen:], nil

	case c.typ == chunkAck:
		// An ack chunk has no length field, so its end is found by reading all ranges.
		var a ackReader
		if !a.open(b[1:]) {
			return nil, errMalformed
		}
		for a.left > 0 {
			if _, _, ok := a.next(); !ok {
				return nil, errMalformed
			}
		}
		c.data = b[1 : len(b)-a.r.Len()]
		return a.r.Rest(), nil
	}
	return nil, fmt.Errorf("%w: unknown or truncated chunk of type %d with %d bytes left", errMalformed, c.typ, len(b))
}

// An ackReader iterates over the ranges of an ack chunk in descending order.
type ackReader struct {
	r       decode.Reader
	delay   uint64 // in microseconds
	largest uint64
	left    uint64 // number of ranges not yet returned by next
	first   bool
	low     uint64 // lower bound of the previous range
}

// open decodes the fields that precede the ranges and reports whether they are valid.
func (a *ackReader) open(b []byte) (ok bool) {
	a.r = decode.NewReader(b)
	a.first = true
	a.delay = a.r.Uvarint()
	a.largest = a.r.Uvarint()
	a.left = a.r.Uvarint()
	if a.r.Failed() || a.left >= maxAckRanges {
		return false
	}

	// The count on the wire excludes the first range.
	a.left++
	return true
}

// next returns the next range of acknowledged packet numbers, from lo to hi inclusive.
func (a *ackReader) next() (lo, hi uint64, ok bool) {
	hi = a.largest
	if !a.first {
		gap := a.r.Uvarint()
		// Ranges are separated by at least one unacknowledged packet.
		if a.low < 2 || gap > a.low-2 {
			return 0, 0, false
		}
		hi = a.low - 2 - gap
	}

	n := a.r.Uvarint()
	if a.r.Failed() || n > hi {
		return 0, 0, false
	}
	a.first = false
	a.low = hi - n
	a.left--
	return a.low, hi, true
}

func appendWindow(dst []byte, limits *[fabric.Lanes]uint64, burst uint32) []byte {
	dst = append(dst, chunkWindow)
	for _, l := range limits {
		dst = binary.LittleEndian.AppendUint64(dst, l)
	}
	return binary.LittleEndian.AppendUint32(dst, burst)
}

func parseWindow(b []byte) (limits [fabric.Lanes]uint64, burst uint32) {
	for i := range limits {
		limits[i] = binary.LittleEndian.Uint64(b[8*i:])
	}
	return limits, binary.LittleEndian.Uint32(b[8*fabric.Lanes:])
}

func appendSkip(dst []byte, lane fabric.Lane, offset, link uint64) []byte {
	dst = append(dst, chunkSkip, byte(lane))
	dst = binary.LittleEndian.AppendUint64(dst, offset)
	return binary.LittleEndian.AppendUint64(dst, link)
}

// appendRow appends a row chunk, encoded for the given packet number. See packRow.
func appendRow(dst, row []byte, packet uint64, base *keptRow) []byte {
	at := len(dst) + rowChunkHeaderLen
	dst = packRow(append(dst, chunkRow, 0, 0), row, packet, base)
	binary.LittleEndian.PutUint16(dst[at-2:], uint16(len(dst)-at))
	return dst
}

// appendStreamHead appends the header of a stream chunk. The caller must append n bytes of data.
func appendStreamHead(dst []byte, lane fabric.Lane, offset uint64, n int) []byte {
	dst = append(dst, chunkStream+byte(lane))
	dst = binary.LittleEndian.AppendUint16(dst, uint16(n))
	return binary.LittleEndian.AppendUint64(dst, offset)
}
