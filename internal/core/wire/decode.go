package wire

import (
	"bytes"
	"encoding/binary"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// A Decoder decodes frames into raft messages. A decoded message shares no memory with its frame
// and remains valid after later calls. A Decoder allocates small objects in blocks, and retains at
// most three partly used blocks (24 KiB). It is not safe for concurrent use, so callers keep one
// per peer.
//
// All lengths are validated before anything is allocated. A decoded message takes at most five
// times the size of its body, or sixteen times plus 256 KiB if it contains protobuf (see
// MaxNested).
type Decoder struct {
	slabs slabs
}

// Decode decodes a frame. Errors wrap ErrBadMessage or ErrMessageVersion.
func (d *Decoder) Decode(f *fabric.Frame) (*raftpb.Message, error) {
	var h MessageHeader
	if err := parsePrefix(f.Prefix, &h); err != nil {
		return nil, err
	}
	return d.decodeBody(&h, f.Prefix, f.Body)
}

// decodeBody completes decoding for a caller that has already inspected the header. h must be the
// result of calling parsePrefix on the frame prefix.
func (d *Decoder) decodeBody(h *MessageHeader, prefix, body []byte) (*raftpb.Message, error) {
	if h.isProto() {
		return d.decodeProto(prefix, body)
	}

	var l entryLayout
	if err := l.parse(body); err != nil {
		return nil, err
	}

	s := d.slabs.message(l.n)
	d.fill(s, h)
	return &s.m, d.addEntries(&s.m, s.entries[:], &l)
}

func (d *Decoder) fill(s *messageSlab, h *MessageHeader) {
	m := &s.m
	s.typ = h.Type
	m.Type = &s.typ

	set := func(p **uint64, target *uint64, v uint64, flag uint16) {
		if h.flags&flag != 0 {
			*target = v
			*p = target
		}
	}
	set(&m.From, &s.from, uint64(h.From), prefixFrom)
	set(&m.To, &s.to, uint64(h.To), prefixTo)
	set(&m.Term, &s.term, h.Term, prefixTerm)
	set(&m.Index, &s.index, h.Index, prefixIndex)
	set(&m.LogTerm, &s.logTerm, h.LogTerm, prefixLogTerm)
	set(&m.Commit, &s.commit, h.Commit, prefixCommit)
	set(&m.RejectHint, &s.rejectHint, h.RejectHint, prefixRejectHint)
	set(&m.Vote, &s.vote, h.Vote, prefixVote)

	if h.flags&prefixReject != 0 {
		s.reject = h.Reject
		m.Reject = &s.reject
	}

	if h.flags&prefixContext == 0 {
		return
	}
	if n := len(h.Context); n <= len(s.context) {
		// The context of a heartbeat fits into the slab.
		m.Context = s.context[:n:n]
		copy(m.Context, h.Context)
	} else {
		m.Context = d.slabs.copy(h.Context)
	}
}

// entryLayout locates the entry headers and the entry data within a body.
type entryLayout struct {
	n       int
	headers []byte
	data    []byte
}

func (l *entryLayout) parse(b []byte) error {
	if len(b) == 0 {
		return nil
	}
	if len(b) < bodyHeader {
		return badMessage("body of %d bytes is truncated", len(b))
	}

	// A message without entries has an empty body, so a count of zero would be a second encoding.
	le := binary.LittleEndian
	n := uint64(le.Uint32(b))
	if n == 0 || le.Uint32(b[4:]) != 0 || n > uint64(len(b)-bodyHeader)/entryHeader {
		return badMessage("invalid header in body of %d bytes with entry count %d", len(b), n)
	}

	l.n = int(n)
	l.headers = b[bodyHeader : bodyHeader+l.n*entryHeader]
	l.data = b[bodyHeader+l.n*entryHeader:]
	return l.check()
}

// check validates the entry headers. If it succeeds, only entries in protobuf form can still fail
// to decode.
func (l *entryLayout) check() error {
	le := binary.LittleEndian
	total := uint64(0)
	for h := l.headers; len(h) > 0; h = h[entryHeader:] {
		if err := checkEntryHeader(h); err != nil {
			return err
		}
		total += uint64(le.Uint32(h[4:]))
	}

	if total != uint64(len(l.data)) {
		return badMessage("entry headers declare %d bytes of data, but the body has %d", total, len(l.data))
	}
	return nil
}

func checkEntryHeader(h []byte) error {
	flags := h[0]
	protoWithFields := flags&entryProto != 0 && flags != entryProto
	if flags&^entryKnown != 0 || protoWithFields || h[2]|h[3] != 0 {
		return badMessage("entry has invalid flags %#x or reserved bytes %#x", flags, h[2:4])
	}

	le := binary.LittleEndian
	switch {
	case h[1] != 0 && flags&entryType == 0,
		le.Uint32(h[4:]) != 0 && flags&(entryData|entryProto) == 0,
		le.Uint64(h[8:]) != 0 && flags&entryTerm == 0,
		le.Uint64(h[16:]) != 0 && flags&entryIndex == 0:
		return badMessage("entry field is nonzero but its presence flag is clear")
	}
	return nil
}

// addEntries decodes the entries in l into m.Entries. It uses inline as the backing array if inline
// is large enough.
func (d *Decoder) addEntries(m *raftpb.Message, inline []*raftpb.Entry, l *entryLayout) error {
	if l.n == 0 {
		return nil
	}

	var list []*raftpb.Entry
	if l.n <= len(inline) {
		list = inline[:l.n:l.n]
	} else {
		list = make([]*raftpb.Entry, l.n)
	}

	data := l.data
	for i := range list {
		h := l.headers[i*entryHeader : (i+1)*entryHeader]
		n := binary.LittleEndian.Uint32(h[4:])
		s := d.slabs.entry(int(n))
		list[i] = &s.e

		if h[0] == entryProto {
			if err := proto.Unmarshal(data[:n], &s.e); err != nil {
				return badMessage("entry %d: %v", i, err)
			}
		} else {
			d.fillEntry(s, h, data[:n])
		}
		data = data[n:]
	}

	m.Entries = list
	return nil
}

func (d *Decoder) fillEntry(s *entrySlab, h, data []byte) {
	le := binary.LittleEndian
	flags := h[0]
	if flags&entryTerm != 0 {
		s.term = le.Uint64(h[8:])
		s.e.Term = &s.term
	}
	if flags&entryIndex != 0 {
		s.index = le.Uint64(h[16:])
		s.e.Index = &s.index
	}
	if flags&entryType != 0 {
		s.typ = raftpb.EntryType(h[1])
		s.e.Type = &s.typ
	}
	if flags&entryData != 0 {
		s.e.Data = d.slabs.copy(data)
	}
}

func (d *Decoder) decodeProto(prefix, body []byte) (*raftpb.Message, error) {
	le := binary.LittleEndian
	if len(body) < 8 || le.Uint32(body[4:]) != 0 || uint64(le.Uint32(body)) > uint64(len(body)-8) {
		return nil, badMessage("invalid protobuf length prefix in body of %d bytes", len(body))
	}
	end := 8 + le.Uint32(body)
	text := body[8:end]

	var l entryLayout
	if err := l.parse(body[end:]); err != nil {
		return nil, err
	}

	m, err := Unmarshal(text, MaxNested)
	if err != nil {
		return nil, err
	}

	// Callers have checked only the prefix, so the protobuf must not say anything else.
	if len(m.Entries) > 0 || !bytes.Equal(appendPrefix(nil, m, true), prefix) {
		return nil, badMessage("message header does not match the protobuf message in the body")
	}
	return m, d.addEntries(m, nil, &l)
}

// Unmarshal decodes a protobuf message from a peer, and rejects it if it contains more than limit
// nested messages. Always use Unmarshal for untrusted raft messages, because each nested message
// can expand 2 bytes of input into 200 bytes of memory.
func Unmarshal(text []byte, limit int) (*raftpb.Message, error) {
	if nested, ok := countNested(text, limit); !ok {
		return nil, badMessage("too many nested protobuf messages: at least %d", nested)
	}

	m := new(raftpb.Message)
	if err := proto.Unmarshal(text, m); err != nil {
		return nil, badMessage("%v", err)
	}
	return m, nil
}

// Field numbers of raftpb.Message.
const (
	fieldEntries   = 7
	fieldResponses = 14
)

// countNested counts the entries and responses in an encoded raftpb.Message, at any depth, and
// reports whether there are at most limit. It stops at malformed input, which proto.Unmarshal
// rejects later.
func countNested(b []byte, limit int) (n int, ok bool) {
	for len(b) > 0 && n <= limit {
		num, typ, taken := protowire.ConsumeTag(b)
		if taken < 0 {
			break
		}
		b = b[taken:]

		if typ == protowire.BytesType && (num == fieldEntries || num == fieldResponses) {
			v, taken := protowire.ConsumeBytes(b)
			if taken < 0 {
				break
			}
			n++
			if num == fieldResponses {
				// Responses are messages themselves. The shrinking limit also bounds the recursion.
				inner, _ := countNested(v, limit-n)
				n += inner
			}
			b = b[taken:]
			continue
		}

		taken = protowire.ConsumeFieldValue(num, typ, b)
		if taken < 0 {
			break
		}
		b = b[taken:]
	}
	return n, n <= limit
}
