package fabric

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var padding [7]byte

// pad8 rounds n up to a multiple of 8.
func pad8(n int) int {
	return (n + 7) &^ 7
}

// FrameSize returns the number of bytes that [AppendFrame] would append.
func FrameSize(h *Header, prefix, body []byte) int {
	return headerSize(sectionsOf(h, prefix), len(prefix)) + len(body)
}

// sectionsOf returns the set of optional header sections to encode: h.Has, with HasPrefix set only
// if the per-destination prefix is not empty. The HasPrefix bit in h may be stale, because callers
// reuse the headers of other frames.
func sectionsOf(h *Header, prefix []byte) Sections {
	if len(prefix) > 0 {
		return h.Has | HasPrefix
	}
	return h.Has &^ HasPrefix
}

func headerSize(has Sections, prefix int) int {
	n := preludeLen
	if has&HasPrefix != 0 {
		n += pad8(2 + prefix)
	}
	if has&^HasPrefix == 0 { // common case
		return n
	}

	if has&HasTimestamp != 0 {
		n += 16
	}
	if has&HasFragment != 0 {
		n += 16
	}
	if has&HasCRC != 0 {
		n += 8
	}
	return n
}

// checkHeader validates a header, given its sections and the lengths of the prefix and the body.
func checkHeader(h *Header, has Sections, prefix, body int) error {
	switch {
	case h.Kind == 0 || h.Lane >= Lanes || h.Class >= classes:
		return fmt.Errorf("%w: invalid kind %d, class %d or lane %d", ErrMalformed, h.Kind, h.Class, h.Lane)
	case has&^knownSections != 0:
		return fmt.Errorf("%w: unknown optional header sections %#x", ErrVersion, uint32(has&^knownSections))
	case prefix > MaxPrefix || body > MaxBody:
		return fmt.Errorf("%w: prefix (%d bytes) or body (%d bytes) is too long", ErrMalformed, prefix, body)
	}
	return nil
}

// AppendFrame appends the encoding of a frame to dst. It ignores h.BodyLen and the HasPrefix bit,
// and derives both from body and prefix. It panics if the header is invalid, so validate untrusted
// arguments with [CheckOutgoing] first.
func AppendFrame(dst []byte, h *Header, prefix, body []byte) []byte {
	start := len(dst)
	dst = AppendFrameNoChecksum(dst, h, prefix, body)
	if h.Has&HasCRC != 0 {
		SetChecksums(dst[start:])
	}
	return dst
}

// SetChecksums computes and stores the checksum of each frame in frames. The buffer must hold
// complete frames that [AppendFrameNoChecksum] encoded with HasCRC set.
func SetChecksums(frames []byte) {
	le := binary.LittleEndian
	for len(frames) > 0 {
		head := int(le.Uint16(frames[4:]))
		end := head + int(le.Uint32(frames[12:]))

		// The checksum is the last section of the header, and covers itself as zero.
		sum := frames[head-8:]
		le.PutUint32(sum, 0)
		le.PutUint32(sum, crc32.Checksum(frames[:end], castagnoli))
		frames = frames[end:]
	}
}

// AppendFrameNoChecksum is like [AppendFrame], but leaves the checksum zero for [SetChecksums] to
// fill in.
func AppendFrameNoChecksum(dst []byte, h *Header, prefix, body []byte) []byte {
	has := sectionsOf(h, prefix)
	if err := checkHeader(h, has, len(prefix), len(body)); err != nil {
		panic("fabric: cannot encode frame: " + err.Error())
	}

	start := len(dst)
	le := binary.LittleEndian
	dst = slices.Grow(dst, preludeLen)[:start+preludeLen]
	p := (*[preludeLen]byte)(dst[start:])
	le.PutUint16(p[:], magic)
	p[2] = Major
	p[3] = h.Minor
	le.PutUint16(p[4:], uint16(headerSize(has, len(prefix))))
	p[6] = byte(h.Kind)
	p[7] = byte(h.Class)<<4 | byte(h.Lane)
	le.PutUint32(p[8:], uint32(has))
	le.PutUint32(p[12:], uint32(len(body)))
	le.PutUint64(p[16:], h.Link)
	le.PutUint64(p[24:], h.Stream)

	if has&HasTimestamp != 0 {
		dst = le.AppendUint64(dst, uint64(h.Timestamp.Time))
		dst = le.AppendUint64(dst, uint64(h.Timestamp.Logical)) // includes the 4 reserved bytes
	}
	if has&HasFragment != 0 {
		dst = le.AppendUint32(dst, h.Fragment.Index)
		dst = le.AppendUint32(dst, h.Fragment.Count)
		dst = le.AppendUint64(dst, h.Fragment.Total)
	}
	if has&HasPrefix != 0 {
		dst = le.AppendUint16(dst, uint16(len(prefix)))
		dst = append(dst, prefix...)
		dst = append(dst, padding[:pad8(2+len(prefix))-2-len(prefix)]...)
	}
	if has&HasCRC != 0 {
		dst = le.AppendUint64(dst, 0)
	}
	return append(dst, body...)
}
