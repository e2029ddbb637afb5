package fabric

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

// FrameLen returns the length of the frame at the start of b without decoding
// it, or ErrShort if even the prelude is incomplete. maxBody bounds what the
// caller is willing to buffer.
func FrameLen(b []byte, maxBody int) (int, error) {
	if len(b) < preludeLen {
		return 0, ErrShort
	}
	le := binary.LittleEndian
	if le.Uint16(b) != magic {
		return 0, fmt.Errorf("%w: starts with %x, not with the magic of a frame", ErrMalformed, b[:2])
	}
	if b[2] != Major {
		return 0, fmt.Errorf("%w: %d.%d, this member speaks %d.%d", ErrVersion, b[2], b[3], Major, Minor)
	}
	head := int(le.Uint16(b[4:]))
	if head < preludeLen || head > MaxHeader || head%8 != 0 {
		return 0, fmt.Errorf("%w: header length %d", ErrMalformed, head)
	}
	// Not yet an int: it may not fit one of 32 bits.
	body, limit := int64(le.Uint32(b[12:])), min(maxBody, MaxBody)
	if body > int64(limit) {
		return 0, fmt.Errorf("%w: body of %d bytes, at most %d", ErrTooLarge, body, limit)
	}
	return head + int(body), nil
}

// ParseFrame decodes the frame at the start of b into f, whose slices then
// point into b, and returns the rest of b. It allocates only for errors; after
// one f holds nothing of use.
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
		Minor: b[3], Kind: Kind(b[6]), Class: Class(b[7] >> 4), Lane: Lane(b[7] & 15),
		Has: Sections(le.Uint32(b[8:])), BodyLen: le.Uint32(b[12:]), Link: le.Uint64(b[16:]), Stream: le.Uint64(b[24:]),
	}}
	crcAt := 0
	if f.Has&^knownSections == 0 { // otherwise their lengths are unknown
		if crcAt, err = parseSections(b[:head], f); err != nil {
			return b, err
		}
	}
	if err := checkHeader(&f.Header, f.Has, len(f.Patch), n-head); err != nil {
		return b, err
	}
	if crcAt > 0 && !checkCRC(b[:n], crcAt) {
		return b, ErrChecksum
	}
	f.Body = b[head:n:n]
	return b[n:], nil
}

// parseSections decodes what follows the prelude in a header. crcAt is where
// the checksum is, 0 if there is none.
func parseSections(header []byte, f *Frame) (crcAt int, err error) {
	le, patch := binary.LittleEndian, 0
	if f.Has == 0 && len(header) == preludeLen {
		return 0, nil
	}
	at := headerSize(f.Has&(HasTimestamp|HasFragment), 0) // where the patch is
	if f.Has&HasPatch != 0 && at+2 <= len(header) {
		patch = int(le.Uint16(header[at:]))
	}
	if size := headerSize(f.Has, patch); size != len(header) || f.Has&HasPatch != 0 && patch == 0 {
		return 0, fmt.Errorf("%w: sections %#x with a patch of %d bytes in a header of %d", ErrMalformed, uint32(f.Has), patch, len(header))
	}
	reserved := uint32(0)
	b := header[preludeLen:]
	if f.Has&HasTimestamp != 0 {
		f.Timestamp = Timestamp{int64(le.Uint64(b)), le.Uint32(b[8:])}
		reserved |= le.Uint32(b[12:])
		b = b[16:]
	}
	if f.Has&HasFragment != 0 {
		f.Fragment = Fragment{le.Uint32(b), le.Uint32(b[4:]), le.Uint64(b[8:])}
		b = b[16:]
	}
	if f.Has&HasPatch != 0 {
		end := pad8(2 + patch)
		f.Patch = b[2 : 2+patch : 2+patch]
		for _, x := range b[2+patch : end] {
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

// checkCRC checks the checksum at offset at of a frame. It covers itself as
// zeros.
func checkCRC(b []byte, at int) bool {
	crc := crc32.Update(0, castagnoli, b[:at])
	crc = crc32.Update(crc, castagnoli, noCRC[:])
	crc = crc32.Update(crc, castagnoli, b[at+len(noCRC):])
	return crc == binary.LittleEndian.Uint32(b[at:])
}
