package fabric

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

// FrameLen returns the length of the frame at the start of b without decoding the frame. It returns
// [ErrShort] if b does not hold the fixed 32-byte part of the header, and [ErrTooLarge] if the body
// is longer than maxBody bytes.
func FrameLen(b []byte, maxBody int) (int, error) {
	if len(b) < preludeLen {
		return 0, ErrShort
	}

	le := binary.LittleEndian
	if le.Uint16(b) != magic {
		return 0, fmt.Errorf("%w: bad magic %x", ErrMalformed, b[:2])
	}
	if b[2] != Major {
		return 0, fmt.Errorf("%w: got %d.%d, want %d.%d", ErrVersion, b[2], b[3], Major, Minor)
	}

	head := int(le.Uint16(b[4:]))
	if head < preludeLen || head > MaxHeader || head%8 != 0 {
		return 0, fmt.Errorf("%w: invalid header length %d", ErrMalformed, head)
	}

	// Compare as int64, because the length may overflow a 32-bit int.
	body := int64(le.Uint32(b[12:]))
	limit := min(maxBody, MaxBody)
	if body > int64(limit) {
		return 0, fmt.Errorf("%w: frame body of %d bytes exceeds the limit of %d", ErrTooLarge, body, limit)
	}
	return head + int(body), nil
}

// ParseFrame decodes the frame at the start of b into f and returns the remaining bytes. The slices
// in f alias b. ParseFrame allocates only when it fails, and the contents of f are then undefined.
func ParseFrame(b []byte, maxBody int, f *Frame) (rest []byte, err error) {
	n, err := FrameLen(b, maxBody)
	if err != nil {
		return b, err
	}
	if len(b) < n {
		return b, ErrShort
	}

	le := binary.LittleEndian
	head := int(le.Uint16(b[4:]))
	*f = Frame{Header: Header{
		Minor:   b[3],
		Kind:    Kind(b[6]),
		Class:   Class(b[7] >> 4),
		Lane:    Lane(b[7] & 15),
		Has:     Sections(le.Uint32(b[8:])),
		BodyLen: le.Uint32(b[12:]),
		Link:    le.Uint64(b[16:]),
		Stream:  le.Uint64(b[24:]),
	}}

	// Parse the optional header sections only if all of them are known, because the length of an
	// unknown section cannot be determined. checkHeader rejects a frame with an unknown section.
	crcAt := 0
	if f.Has&^knownSections == 0 {
		crcAt, err = parseSections(b[:head], f)
		if err != nil {
			return b, err
		}
	}

	if err := checkHeader(&f.Header, f.Has, len(f.Prefix), n-head); err != nil {
		return b, err
	}
	if crcAt > 0 && !checkCRC(b[:n], crcAt) {
		return b, ErrChecksum
	}

	// Limit the capacity, so that appending to the body cannot overwrite the next frame.
	f.Body = b[head:n:n]
	return b[n:], nil
}

// parseSections decodes the optional sections that follow the fixed 32-byte part of a header. It
// returns the offset of the checksum, or 0 if the frame has none.
func parseSections(header []byte, f *Frame) (crcAt int, err error) {
	le := binary.LittleEndian
	if f.Has == 0 && len(header) == preludeLen {
		return 0, nil
	}

	// The prefix is the only section of variable length. Once its length is known, one comparison
	// proves that all the reads below stay within the header.
	prefix := 0
	prefixAt := headerSize(f.Has&(HasTimestamp|HasFragment), 0)
	hasPrefix := f.Has&HasPrefix != 0
	if hasPrefix && prefixAt+2 <= len(header) {
		prefix = int(le.Uint16(header[prefixAt:]))
	}
	if headerSize(f.Has, prefix) != len(header) || (hasPrefix && prefix == 0) {
		return 0, fmt.Errorf(
			"%w: optional header sections %#x with a %d-byte prefix do not add up to the header length %d",
			ErrMalformed, uint32(f.Has), prefix, len(header))
	}

	reserved := uint32(0) // the union of all bits that must be zero
	b := header[preludeLen:]
	if f.Has&HasTimestamp != 0 {
		f.Timestamp = Timestamp{Time: int64(le.Uint64(b)), Logical: le.Uint32(b[8:])}
		reserved |= le.Uint32(b[12:])
		b = b[16:]
	}
	if f.Has&HasFragment != 0 {
		f.Fragment = Fragment{Index: le.Uint32(b), Count: le.Uint32(b[4:]), Total: le.Uint64(b[8:])}
		b = b[16:]
	}
	if hasPrefix {
		end := pad8(2 + prefix)
		f.Prefix = b[2 : 2+prefix : 2+prefix]
		for _, x := range b[2+prefix : end] {
			reserved |= uint32(x)
		}
		b = b[end:]
	}
	if f.Has&HasCRC != 0 {
		crcAt = len(header) - len(b)
		reserved |= le.Uint32(b[4:])
	}

	if reserved != 0 {
		return 0, fmt.Errorf("%w: padding or reserved bytes are not zero", ErrMalformed)
	}
	return crcAt, nil
}

var noCRC [4]byte

// checkCRC verifies the checksum that frame b stores at the given offset. The checksum is computed
// with its own field set to zero.
func checkCRC(b []byte, at int) bool {
	crc := crc32.Update(0, castagnoli, b[:at])
	crc = crc32.Update(crc, castagnoli, noCRC[:])
	crc = crc32.Update(crc, castagnoli, b[at+len(noCRC):])
	return crc == binary.LittleEndian.Uint32(b[at:])
}
