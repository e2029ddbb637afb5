package wire

import (
	"encoding/binary"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// AppendPrefix appends the frame prefix of m to dst. The prefix holds the fields that are specific
// to the destination, and takes at most fabric.MaxPrefix bytes.
func AppendPrefix(dst []byte, m *raftpb.Message) []byte {
	return appendPrefix(dst, m, needsProto(m))
}

func appendPrefix(dst []byte, m *raftpb.Message, asProto bool) []byte {
	le := binary.LittleEndian
	dst = append(dst, make([]byte, prefixFixed)...)

	// Write the fields directly into dst. Building them in a temporary array and copying it is
	// slower, because the CPU would wait for each small store to complete.
	fixed := (*[prefixFixed]byte)(dst[len(dst)-prefixFixed:])
	var flags uint16
	put := func(at int, v *uint64, flag uint16) {
		if v != nil {
			flags |= flag
			le.PutUint64(fixed[at:], *v)
		}
	}
	put(8, m.From, prefixFrom)
	put(16, m.To, prefixTo)
	put(24, m.Term, prefixTerm)
	put(32, m.Index, prefixIndex)
	put(40, m.LogTerm, prefixLogTerm)
	put(48, m.Commit, prefixCommit)

	if m.RejectHint != nil {
		flags |= prefixRejectHint
	}
	if m.Vote != nil {
		flags |= prefixVote
	}
	if m.Reject != nil {
		flags |= prefixReject
		if *m.Reject {
			flags |= prefixRejected
		}
	}

	context := m.Context
	switch {
	case asProto:
		flags |= prefixProto
		context = nil // It is part of the body.
	case context != nil:
		flags |= prefixContext
	}

	fixed[0] = prefixVersion
	fixed[1] = prefixTypeOf(m)
	le.PutUint16(fixed[2:], flags)
	le.PutUint16(fixed[4:], uint16(len(context)))

	if m.RejectHint != nil {
		dst = le.AppendUint64(dst, *m.RejectHint)
	}
	if m.Vote != nil {
		dst = le.AppendUint64(dst, *m.Vote)
	}
	return append(dst, context...)
}

func prefixTypeOf(m *raftpb.Message) byte {
	if m.Type == nil || uint32(*m.Type) >= prefixTypeInBody {
		return prefixTypeInBody
	}
	return byte(*m.Type)
}

// MessageHeader is the decoded frame prefix of a raft message. Fields that are not set are zero.
type MessageHeader struct {
	// Type is -1 if the type is stored only in the body.
	Type       raftpb.MessageType
	From       fabric.MemberID
	To         fabric.MemberID
	Term       uint64
	Index      uint64
	LogTerm    uint64
	Commit     uint64
	RejectHint uint64
	Vote       uint64
	Reject     bool
	// Context aliases the parsed bytes. It is nil if the message is encoded as protobuf, because
	// the context is then in the body.
	Context []byte

	flags uint16
}

// isProto reports whether the body holds the message as protobuf.
func (h *MessageHeader) isProto() bool { return h.flags&prefixProto != 0 }

// parsePrefix decodes b, the frame prefix of a raft message, into h. It takes a few
// nanoseconds and does not allocate, so callers can reject a message before reading its body.
func parsePrefix(b []byte, h *MessageHeader) error {
	if len(b) == 0 {
		return badMessage("message header is empty")
	}
	if b[0] != prefixVersion {
		return fmt.Errorf("%w: got %d, want %d", ErrMessageVersion, b[0], prefixVersion)
	}
	if len(b) < prefixFixed {
		return badMessage("message header of %d bytes is truncated", len(b))
	}

	le := binary.LittleEndian
	flags := le.Uint16(b[2:])
	contextLen := le.Uint16(b[4:])
	*h = MessageHeader{
		Type:    raftpb.MessageType(b[1]),
		From:    fabric.MemberID(le.Uint64(b[8:])),
		To:      fabric.MemberID(le.Uint64(b[16:])),
		Term:    le.Uint64(b[24:]),
		Index:   le.Uint64(b[32:]),
		LogTerm: le.Uint64(b[40:]),
		Commit:  le.Uint64(b[48:]),
		Reject:  flags&prefixRejected != 0,
		flags:   flags,
	}
	if err := h.checkFlags(contextLen, le.Uint16(b[6:])); err != nil {
		return err
	}

	// The rare fields take space only if they are set.
	rest := b[prefixFixed:]
	if flags&prefixRejectHint != 0 {
		if len(rest) < 8 {
			return badMessage("message header of %d bytes ends before RejectHint", len(b))
		}
		h.RejectHint = le.Uint64(rest)
		rest = rest[8:]
	}
	if flags&prefixVote != 0 {
		if len(rest) < 8 {
			return badMessage("message header of %d bytes ends before Vote", len(b))
		}
		h.Vote = le.Uint64(rest)
		rest = rest[8:]
	}

	if len(rest) != int(contextLen) {
		return badMessage("message header declares %d bytes of context but has %d", contextLen, len(rest))
	}
	if h.flags&prefixContext != 0 {
		h.Context = slices.Clip(rest)
	}
	return nil
}

func (h *MessageHeader) checkFlags(context, reserved uint16) error {
	set := func(f uint16) bool { return h.flags&f != 0 }
	switch {
	case h.flags&^prefixKnown != 0 || reserved != 0:
		return badMessage("reserved bits of the message header are not zero")

	case h.From != 0 && !set(prefixFrom),
		h.To != 0 && !set(prefixTo),
		h.Term != 0 && !set(prefixTerm),
		h.Index != 0 && !set(prefixIndex),
		h.LogTerm != 0 && !set(prefixLogTerm),
		h.Commit != 0 && !set(prefixCommit),
		set(prefixRejected) && !set(prefixReject):
		// CheckHeader would see a value that the decoded message does not have.
		return badMessage("message header field is nonzero but its presence flag is clear")

	case context > maxPrefixContext,
		context > 0 && !set(prefixContext),
		set(prefixContext) && set(prefixProto):
		return badMessage("invalid context length %d for message header flags %#x", context, h.flags)
	}

	if h.Type == prefixTypeInBody {
		if !set(prefixProto) {
			return badMessage("missing message type")
		}
		h.Type = -1
	}
	return nil
}

// AppendBody appends the body of m to dst. Messages with the same entries can share a body (see
// Batch.Add). Ports reject bodies longer than fabric.MaxBody.
func AppendBody(dst []byte, m *raftpb.Message) []byte {
	return appendBody(dst, m, needsProto(m))
}

func appendBody(dst []byte, m *raftpb.Message, asProto bool) []byte {
	if asProto {
		dst = appendProto(dst, m)
	}
	return appendEntries(dst, m.Entries)
}

func appendEntries(dst []byte, entries []*raftpb.Entry) []byte {
	if len(entries) == 0 {
		return dst
	}

	le := binary.LittleEndian
	dst = le.AppendUint64(dst, uint64(uint32(len(entries)))) // The upper half is the reserved field.
	headers := len(dst)
	dst = append(dst, make([]byte, len(entries)*entryHeader)...)

	for i, e := range entries {
		before := len(dst)
		var flags byte
		switch {
		case e == nil:
		// As in protobuf, a nil entry becomes an empty one.
		case entryNeedsProto(e):
			flags = entryProto
			dst = appendMarshal(dst, e)
		default:
			flags = putEntry(dst[headers+i*entryHeader:], e)
			dst = append(dst, e.Data...)
		}

		// Appending may have moved dst, so locate the header only now.
		h := dst[headers+i*entryHeader:]
		h[0] = flags
		le.PutUint32(h[4:], uint32(len(dst)-before))
	}
	return dst
}

func putEntry(h []byte, e *raftpb.Entry) (flags byte) {
	le := binary.LittleEndian
	_ = h[entryHeader-1] // One bounds check serves all the stores below.

	if e.Term != nil {
		flags |= entryTerm
		le.PutUint64(h[8:], *e.Term)
	}
	if e.Index != nil {
		flags |= entryIndex
		le.PutUint64(h[16:], *e.Index)
	}
	if e.Type != nil {
		flags |= entryType
		h[1] = byte(*e.Type)
	}
	if e.Data != nil {
		flags |= entryData
	}
	return flags
}

func entryNeedsProto(e *raftpb.Entry) bool {
	largeType := e.Type != nil && uint32(*e.Type) > 255
	return largeType || hasUnknown(e, entryUnknown)
}

// appendProto appends m without its entries as length-prefixed protobuf.
func appendProto(dst []byte, m *raftpb.Message) []byte {
	// Other goroutines may be reading m, so its entries cannot be removed even for a moment.
	rest := raftpb.Message{
		Type:       m.Type,
		To:         m.To,
		From:       m.From,
		Term:       m.Term,
		LogTerm:    m.LogTerm,
		Index:      m.Index,
		Commit:     m.Commit,
		Vote:       m.Vote,
		Snapshot:   m.Snapshot,
		Reject:     m.Reject,
		RejectHint: m.RejectHint,
		Context:    m.Context,
		Responses:  m.Responses,
	}
	rest.ProtoReflect().SetUnknown(m.ProtoReflect().GetUnknown())

	// The length is filled in once it is known.
	start := len(dst)
	dst = binary.LittleEndian.AppendUint64(dst, 0)
	dst = appendMarshal(dst, &rest)
	binary.LittleEndian.PutUint32(dst[start:], uint32(len(dst)-start-8))
	return dst
}

// appendMarshal appends m as protobuf. It panics if marshaling fails, which cannot happen because
// raft's messages have no required fields and no strings.
func appendMarshal(dst []byte, m proto.Message) []byte {
	dst, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(dst, m)
	if err != nil {
		panic(fmt.Sprintf("raftdv: marshal %T: %v", m, err))
	}
	return dst
}

// A Batch encodes messages into frames for a single call to Port.Send. MsgApps that carry the same
// entries to several members share one frame. The zero value is ready to use. A Batch is not safe
// for concurrent use.
type Batch struct {
	// Out holds the frames to pass to the port.
	Out   []fabric.Outgoing
	msgs  []*raftpb.Message // the message that Out[i].Body encodes, or nil if that body cannot be shared
	refs  [][]int           // the caller's identifier for each message (see Add), indexed by frame and destination
	bytes []byte
}

const (
	// maxShareLookback limits how many recent frames Add searches for a shareable body. A short
	// search is enough because raft sends the same entries to each follower in turn.
	maxShareLookback = 8
	// maxRetainedBytes limits the size of the buffer that Reset keeps for reuse. It leaves room for the
	// largest request that etcd accepts by default.
	maxRetainedBytes = 2 << 20
	// maxDoubledBytes limits the size to which the buffer grows ahead of need.
	maxDoubledBytes = 1 << 20
	// minEarlyBytes is the size from which a batch is worth a call of Port.Send that saves an allocation.
	minEarlyBytes = 64 << 10
	// spareBytes is the room that reserve leaves for prefixes. If they need more, the buffer is copied.
	spareBytes = 1 << 10
)

// A Label holds the frame metadata for a message. See fabric.Outgoing for the fields.
type Label struct {
	// Shareable is true if MaxSize has reported that the message's body can be shared between
	// destinations. If it is false, Add inspects the message itself.
	Shareable bool

	Class  fabric.Class
	Lane   fabric.Lane
	Stream uint64
	Ticket uint64
	// Proposal identifies a proposal that may be retried. Its Number is zero for other messages.
	Proposal ProposalHeader
}

// Add encodes m for the member to and returns the encoded size in bytes. A frame that is shared by
// several destinations keeps the Label of its first message. ref is an identifier of the caller's
// choice, which Ref later returns for this frame and destination.
func (b *Batch) Add(to fabric.MemberID, m *raftpb.Message, l *Label, ref int) (size int) {
	asProto := !l.Shareable && needsProto(m)

	start := len(b.bytes)
	if l.Proposal.present() {
		b.bytes = l.Proposal.Append(b.bytes)
	}
	b.bytes = appendPrefix(b.bytes, m, asProto)
	prefix := slices.Clip(b.bytes[start:])

	// A body in protobuf form contains the addressee, so it cannot be shared.
	i := -1
	var shareable *raftpb.Message
	if !asProto && m.GetType() == raftpb.MsgApp && len(m.Entries) > 0 {
		shareable = m
		i = b.findBody(to, m, l.Ticket)
	}
	if i < 0 {
		b.reserve(EntriesSize(m))
		start = len(b.bytes)
		b.bytes = appendBody(b.bytes, m, asProto)
		i = b.addFrame(slices.Clip(b.bytes[start:]), l)
		b.msgs = append(b.msgs, shareable)
	}

	f := &b.Out[i]
	f.To = append(f.To, to)
	f.Prefix = append(f.Prefix, prefix)
	b.refs[i] = append(b.refs[i], ref)
	return len(prefix) + len(f.Body)
}

// ShouldSendBefore reports whether the caller should send and reset the batch before it adds m for the member to.
// That is the case if the batch is large and Add would allocate another buffer, as it would for most of
// the appends in a burst of large entries.
func (b *Batch) ShouldSendBefore(to fabric.MemberID, m *raftpb.Message, l *Label) bool {
	if len(b.bytes) < minEarlyBytes {
		return false
	}

	// Both the prefix and reserve take spare bytes.
	fits := EntriesSize(m)+2*spareBytes <= cap(b.bytes)-len(b.bytes)
	return !fits && len(m.Entries) > 0 && b.findBody(to, m, l.Ticket) < 0
}

// reserve makes room for a body whose entries take size bytes, and for the prefixes that follow it.
// Earlier frames keep the buffer that they were encoded into, so unlike append, it copies nothing.
func (b *Batch) reserve(size int) {
	size += spareBytes
	if size <= cap(b.bytes)-len(b.bytes) {
		return
	}

	// When the buffer is reused, a prefix also precedes the body.
	doubled := min(2*cap(b.bytes), maxDoubledBytes)
	b.bytes = make([]byte, 0, max(size+spareBytes, doubled))
}

// findBody returns the index of a recent frame that can also carry m to the member to, or -1.
func (b *Batch) findBody(to fabric.MemberID, m *raftpb.Message, ticket uint64) int {
	for i := len(b.Out) - 1; i >= max(0, len(b.Out)-maxShareLookback); i-- {
		if b.msgs[i] == nil || !sameEntries(b.msgs[i], m) {
			continue
		}

		// A frame has one ticket, and one prefix for each destination.
		if f := &b.Out[i]; f.Ticket == ticket && !slices.Contains(f.To, to) {
			return i
		}
	}
	return -1
}

// addFrame adds a frame without destinations and returns its index.
func (b *Batch) addFrame(body []byte, l *Label) int {
	// Reuse the slices of the frame that occupied this slot before Reset.
	i := len(b.Out)
	b.Out = slices.Grow(b.Out, 1)[:i+1]
	if i == len(b.refs) {
		b.refs = append(b.refs, nil)
	}
	b.refs[i] = b.refs[i][:0]

	f := &b.Out[i]
	f.To = f.To[:0]
	f.Prefix = f.Prefix[:0]
	f.Body = body
	f.Class = l.Class
	f.Lane = l.Lane
	f.Stream = l.Stream
	f.Ticket = l.Ticket
	return i
}

// Ref returns the ref that was passed to Add for the given frame index and destination.
func (b *Batch) Ref(frame int, to fabric.MemberID) int {
	return b.refs[frame][slices.Index(b.Out[frame].To, to)]
}

// Reset empties the batch for reuse. It may be called as soon as Port.Send returns, because the
// port copies the frames that it accepts.
func (b *Batch) Reset() {
	clear(b.msgs)
	b.msgs = b.msgs[:0]

	// The frames must not keep the buffers alive that reserve has replaced.
	for i := range b.Out {
		b.Out[i].Body = nil
		clear(b.Out[i].Prefix)
	}
	b.Out = b.Out[:0]

	b.bytes = b.bytes[:0]
	if cap(b.bytes) > maxRetainedBytes {
		b.bytes = nil
	}
}
