package onesided

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"github.com/raftdv/dv/fabric"
)

// The member with the lower ID dials and sends a hello. The other member answers with its own hello
// or with a refusal. All integers are little-endian.
//
//	offset  size   field
//	     0  4      magic "dVos"
//	     4  2      version (must match)
//	     6  2      kind: 1 hello, 2 refusal, 3 refusal with ErrNotReady
//	     8  8      sender ID (in a refusal, the text of the reason starts here)
//	    16  8      sender's incarnation
//	    24  8      receiver ID
//	    32  8      receiver's incarnation, as known to the sender
//	    40  4      slot size of the sender's segment
//	    44  4 × 3  number of slots in each lane
//	    56  4      largest frame that the sender accepts
//	    60  4      reserved (zero)
//	    64  8 × 3  link sequence number of the sender's next frame in each lane
//	    88  16     random value
//	   104  8      serial number, which increases with each hello of the sender's incarnation
//	   112  d      medium-specific details from Conn.Prepare
//	 112+d  32     HMAC-SHA256 of the preceding bytes under the session key
const (
	helloMagic    = uint32('d') | uint32('V')<<8 | uint32('o')<<16 | uint32('s')<<24
	helloVersion  = 3
	kindHello     = 1
	kindRefusal   = 2
	kindNotReady  = 3
	preludeLen    = 8
	detailsOffset = 112
	// maxRefusal is the maximum length of a refusal's text, in bytes.
	maxRefusal = 240
	// MaxHello is the maximum length of a handshake message, in bytes.
	MaxHello = 512
)

type hello struct {
	from    fabric.MemberID
	to      fabric.MemberID
	fromInc uint64
	toInc   uint64
	layout  geometry
	next    [fabric.Lanes]uint64
	random  [16]byte
	serial  uint64
	details []byte
}

func appendPrelude(dst []byte, kind uint16) []byte {
	dst = binary.LittleEndian.AppendUint32(dst, helloMagic)
	dst = binary.LittleEndian.AppendUint16(dst, helloVersion)
	return binary.LittleEndian.AppendUint16(dst, kind)
}

func (h *hello) encode(key []byte) []byte {
	le := binary.LittleEndian
	b := appendPrelude(nil, kindHello)
	for _, v := range [...]uint64{uint64(h.from), h.fromInc, uint64(h.to), h.toInc} {
		b = le.AppendUint64(b, v)
	}

	b = le.AppendUint32(b, uint32(h.layout.slot))
	for _, n := range h.layout.slots {
		b = le.AppendUint32(b, uint32(n))
	}
	b = le.AppendUint32(b, uint32(h.layout.maxFrame))
	b = le.AppendUint32(b, 0)

	for _, n := range h.next {
		b = le.AppendUint64(b, n)
	}
	b = append(b, h.random[:]...)
	b = le.AppendUint64(b, h.serial)
	b = append(b, h.details...)
	return append(b, helloMAC(b, key)...)
}

func helloMAC(b, key []byte) []byte {
	m := hmac.New(sha256.New, key)
	m.Write(b)
	return m.Sum(nil)
}

// verifyHelloMAC reports whether the encoded hello b was authenticated with key.
func verifyHelloMAC(b, key []byte) bool {
	end := len(b) - sha256.Size
	return hmac.Equal(b[end:], helloMAC(b[:end], key))
}

// parseHello decodes a handshake message without verifying its MAC. It returns a refusal as an
// error that wraps ErrRefused.
func parseHello(b []byte) (h hello, err error) {
	le := binary.LittleEndian
	if len(b) < preludeLen || le.Uint32(b) != helloMagic {
		return h, fmt.Errorf("%w: %d-byte message does not start with the magic number", ErrBadHello, len(b))
	}
	if v := le.Uint16(b[4:]); v != helloVersion {
		return h, fmt.Errorf("%w: got version %d, want %d", ErrBadHello, v, helloVersion)
	}

	switch kind := le.Uint16(b[6:]); {
	case kind == kindRefusal || kind == kindNotReady:
		text := b[preludeLen:]
		why := ErrRefused
		if kind == kindNotReady {
			why = fmt.Errorf("%w: %w", ErrRefused, ErrNotReady)
		}
		// The text is not authenticated, so limit and quote it.
		return h, fmt.Errorf("%w: %q", why, text[:min(len(text), maxRefusal)])
	case kind != kindHello, len(b) < detailsOffset+sha256.Size, len(b) > MaxHello, le.Uint32(b[60:]) != 0:
		return h, fmt.Errorf("%w: malformed message of kind %d with %d bytes", ErrBadHello, kind, len(b))
	}

	h = hello{
		from:    fabric.MemberID(le.Uint64(b[8:])),
		fromInc: le.Uint64(b[16:]),
		to:      fabric.MemberID(le.Uint64(b[24:])),
		toInc:   le.Uint64(b[32:]),
		random:  [16]byte(b[88:]),
		serial:  le.Uint64(b[104:]),
		details: b[detailsOffset : len(b)-sha256.Size],
	}
	h.layout.slot = int(le.Uint32(b[40:]))
	for i := range h.layout.slots {
		h.layout.slots[i] = int(le.Uint32(b[44+4*i:]))
	}
	h.layout.maxFrame = int(le.Uint32(b[56:]))

	for i := range h.next {
		h.next[i] = le.Uint64(b[64+8*i:])
		if h.next[i] == 0 {
			return h, fmt.Errorf("%w: link sequence 0 is not allowed, because frames are numbered from 1", ErrBadHello)
		}
	}
	if err := h.layout.validate(); err != nil {
		return h, fmt.Errorf("%w: %w", ErrBadHello, err)
	}
	return h, nil
}

// encodeRefusal returns a message that rejects a handshake and carries the text of the given error.
func encodeRefusal(why error) []byte {
	text := why.Error()
	kind := uint16(kindRefusal)
	if errors.Is(why, ErrNotReady) {
		// parseHello puts the prefix back.
		text = strings.TrimPrefix(text, ErrNotReady.Error()+": ")
		kind = kindNotReady
	}
	return append(appendPrelude(nil, kind), text[:min(len(text), maxRefusal)]...)
}

// ParseRefusal returns the error carried by a refusal message. For any other message it returns an
// error that wraps ErrBadHello.
func ParseRefusal(b []byte) error {
	_, err := parseHello(b)
	return cmp.Or(err, ErrBadHello)
}
