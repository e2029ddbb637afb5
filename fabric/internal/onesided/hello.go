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

// What members say when they meet, little-endian. The member with the lower id dials
// and says hello; the other answers with its own hello, or says why not.
//
//	offset  size  field
//	     0     4  magic "dVos"
//	     4     2  version: refused if not ours
//	     6     2  1 hello; 2 refusal: the rest is text; 3 the same, by who is not ready
//	     8     8  sender
//	    16     8  sender's incarnation
//	    24     8  receiver
//	    32     8  receiver's incarnation, as the sender knows it
//	    40     4  size of a slot of the sender's segment
//	    44  4 × 3  slots of each lane
//	    56     4  largest frame that the sender takes
//	    60     4  reserved: 0
//	    64  8 × 3  link sequence of the sender's next frame in each lane
//	    88    16  random
//	   104     d  details of the medium: what Conn.Prepare returned
//	 104+d    32  HMAC-SHA256 of all before it under the session's key
const (
	helloMagic    = uint32('d') | uint32('V')<<8 | uint32('o')<<16 | uint32('s')<<24
	helloVersion  = 2
	kindHello     = 1
	kindRefusal   = 2
	kindNotReady  = 3
	preludeLen    = 8
	detailsOffset = 104
	// maxRefusal bounds the text of a refusal in bytes.
	maxRefusal = 240
	// MaxHello bounds a message of a meeting in bytes.
	MaxHello = 512
)

type hello struct {
	from, to       fabric.MemberID
	fromInc, toInc uint64
	layout         geometry
	next           [fabric.Lanes]uint64
	random         [16]byte
	details        []byte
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
	b = append(b, h.details...)
	return append(b, helloMAC(b, key)...)
}

func helloMAC(b, key []byte) []byte {
	m := hmac.New(sha256.New, key)
	m.Write(b)
	return m.Sum(nil)
}

// verifyHelloMAC reports whether the sender of an encoded hello has the key.
func verifyHelloMAC(b, key []byte) bool {
	end := len(b) - sha256.Size
	return hmac.Equal(b[end:], helloMAC(b[:end], key))
}

// parseHello decodes a message. A refusal is an error.
func parseHello(b []byte) (h hello, err error) {
	le := binary.LittleEndian
	if len(b) < preludeLen || le.Uint32(b) != helloMagic {
		return h, fmt.Errorf("%w: %d bytes without its magic", ErrBadHello, len(b))
	}
	if v := le.Uint16(b[4:]); v != helloVersion {
		return h, fmt.Errorf("%w: version %d, this member speaks %d", ErrBadHello, v, helloVersion)
	}
	switch kind := le.Uint16(b[6:]); {
	case kind == kindRefusal || kind == kindNotReady:
		text, why := b[preludeLen:], ErrRefused
		if kind == kindNotReady {
			why = fmt.Errorf("%w: %w", ErrRefused, ErrNotReady)
		}
		return h, fmt.Errorf("%w: %q", why, text[:min(len(text), maxRefusal)])
	case kind != kindHello || len(b) < detailsOffset+sha256.Size || len(b) > MaxHello || le.Uint32(b[60:]) != 0:
		return h, fmt.Errorf("%w: kind %d of %d bytes", ErrBadHello, kind, len(b))
	}
	h = hello{
		from: fabric.MemberID(le.Uint64(b[8:])), fromInc: le.Uint64(b[16:]),
		to: fabric.MemberID(le.Uint64(b[24:])), toInc: le.Uint64(b[32:]),
		random: [16]byte(b[88:]), details: b[detailsOffset : len(b)-sha256.Size],
	}
	h.layout.slot = int(le.Uint32(b[40:]))
	for i := range h.layout.slots {
		h.layout.slots[i] = int(le.Uint32(b[44+4*i:]))
	}
	h.layout.maxFrame = int(le.Uint32(b[56:]))
	for i := range h.next {
		if h.next[i] = le.Uint64(b[64+8*i:]); h.next[i] == 0 {
			return h, fmt.Errorf("%w: link sequence 0", ErrBadHello)
		}
	}
	if err := h.layout.validate(); err != nil {
		return h, fmt.Errorf("%w: %w", ErrBadHello, err)
	}
	return h, nil
}

// encodeRefusal says why there is no session.
func encodeRefusal(why error) []byte {
	text, kind := why.Error(), uint16(kindRefusal)
	if errors.Is(why, ErrNotReady) {
		text, kind = strings.TrimPrefix(text, ErrNotReady.Error()+": "), kindNotReady
	}
	return append(appendPrelude(nil, kind), text[:min(len(text), maxRefusal)]...)
}

// ParseRefusal is the error that stands in a message which is no hello.
func ParseRefusal(b []byte) error {
	_, err := parseHello(b)
	return cmp.Or(err, ErrBadHello)
}
