package ordered

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/decode"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// Packets, control messages, keyed records, the backlog and the log share one encoding.
// Integers are uvarints, and lists and byte strings begin with their length.

func appendUints(dst []byte, values ...uint64) []byte {
	for _, v := range values {
		dst = binary.AppendUvarint(dst, v)
	}
	return dst
}

func appendBytes[T string | []byte](dst []byte, b T) []byte {
	dst = appendUints(dst, uint64(len(b)))
	return append(dst, b...)
}

// maxInstanceSize is the maximum number of bytes that appendInstance appends.
const maxInstanceSize = 2*binary.MaxVarintLen64 + binary.MaxVarintLen32

func appendInstance(dst []byte, m viewchange.Instance) []byte {
	return appendUints(dst, uint64(m.Member), m.Incarnation, uint64(m.Generation))
}

func appendMembers(dst []byte, ids []fabric.MemberID) []byte {
	dst = appendUints(dst, uint64(len(ids)))
	for _, id := range ids {
		dst = appendUints(dst, uint64(id))
	}
	return dst
}

func appendPosition(dst []byte, p position) []byte { return appendUints(dst, p.view, p.index) }

func appendTimestamp(dst []byte, t fabric.Timestamp) []byte {
	return appendUints(dst, uint64(t.Time), uint64(t.Logical))
}

func appendVersion(dst []byte, v version) []byte {
	dst = appendPosition(dst, v.at)
	dst = appendTimestamp(dst, v.timestamp)
	return appendUints(dst, uint64(v.from))
}

func appendFile(dst []byte, f spoolFile) []byte {
	dst = appendBytes(dst, f.name)
	dst = appendUints(dst, uint64(f.offset), uint64(f.size))
	return appendBytes(dst, f.digest[:])
}

// Kinds of encoded events.
const (
	eventMessage = iota
	eventLarge
	eventView
)

// typicalEventFields is enough bytes for what appendEvent appends besides the body of a message, unless its
// numbers are very large.
const typicalEventFields = 48

// appendEvent appends an ordered message or a view. Of a view, it keeps only what is the same on all
// members.
func appendEvent(dst []byte, e *event) []byte {
	if e.View != nil {
		dst = appendUints(dst, eventView)
		return appendBytes(dst, viewchange.AppendView(nil, e.View.View))
	}

	if e.Large != nil {
		dst = appendUints(dst, eventLarge)
		dst = appendFile(dst, e.Large.file)
	} else {
		dst = appendUints(dst, eventMessage)
		dst = appendBytes(dst, e.Body)
	}

	dst = appendInstance(dst, e.From)
	dst = appendUints(dst, uint64(e.Class), e.Seq)
	dst = appendTimestamp(dst, e.Timestamp)
	return appendUints(dst, bit(e.Safe), bit(e.Relayed), uint64(e.WaitedFor))
}

func bit(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}

// A decoder reads the types of this package.
type decoder struct{ decode.Reader }

func newDecoder(b []byte) decoder { return decoder{Reader: decode.NewReader(b)} }

// length reads an integer that must not exceed limit.
func (d *decoder) length(limit int) int { return int(d.AtMost(d.Uvarint(), uint64(limit))) }

// bytes reads a byte string. The result aliases the input.
func (d *decoder) bytes() []byte { return d.Bytes(d.Uvarint()) }

func (d *decoder) member() fabric.MemberID { return fabric.MemberID(d.Uvarint()) }

func (d *decoder) instance() viewchange.Instance {
	return viewchange.Instance{Member: d.member(), Incarnation: d.Uvarint(), Generation: uint32(d.Uvarint())}
}

func (d *decoder) position() position {
	return position{view: d.Uvarint(), index: d.Uvarint()}
}

func (d *decoder) members() (ids []fabric.MemberID) {
	for range d.length(viewchange.MaxMembers) {
		ids = append(ids, d.member())
	}
	return ids
}

func (d *decoder) bool() bool { return d.length(1) == 1 }

func (d *decoder) size() int64 { return int64(d.Uvarint() & math.MaxInt64) }

func (d *decoder) timestamp() fabric.Timestamp {
	return fabric.Timestamp{Time: int64(d.Uvarint()), Logical: uint32(d.Uvarint())}
}

func (d *decoder) version() version {
	return version{at: d.position(), timestamp: d.timestamp(), from: d.member()}
}

func (d *decoder) file() spoolFile {
	f := spoolFile{name: string(d.bytes()), offset: d.size(), size: d.size()}
	copy(f.digest[:], d.bytes())
	return f
}

func (d *decoder) event() (e event) {
	switch d.length(eventView) {
	case eventView:
		v, err := viewchange.ParseView(d.bytes())
		if err != nil {
			d.Fail()
			return event{}
		}
		return event{View: &viewchange.Installed{View: v}}
	case eventLarge:
		e.Large = &Large{file: d.file()}
	default:
		e.Body = d.bytes()
	}

	e.From = d.instance()
	e.Class = fabric.Class(d.Uvarint())
	e.Seq = d.Uvarint()
	e.Timestamp = d.timestamp()
	e.Safe = d.bool()
	e.Relayed = d.bool()
	e.WaitedFor = d.member()
	return e
}

// appendKey appends an encoding of k that does not depend on the order of its lists.
func appendKey(dst []byte, k *Key) []byte {
	dst = appendBytes(dst, k.Name)
	dst = appendUints(dst, k.View)
	for _, ids := range [...][]fabric.MemberID{k.Producers, k.Consumers} {
		if !slices.IsSorted(ids) {
			ids = slices.Sorted(slices.Values(ids)) // The caller owns the list, so sort a copy.
		}
		dst = appendMembers(dst, ids)
	}
	return dst
}

func parseKey(b []byte) (*Key, bool) {
	d := newDecoder(b)
	k := &Key{Name: string(d.bytes()), View: d.Uvarint(), Producers: d.members(), Consumers: d.members()}
	return k, d.Done() && k.validate() == nil
}
