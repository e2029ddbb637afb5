package wire

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// Raft retains entries for a long time (etcd keeps the last ten thousand) but drops messages
// immediately, so entries and messages are allocated separately. Small objects are carved from
// chunks to save allocations. Retaining one object keeps its whole chunk alive, along with
// everything the chunk points to. Two rules limit that overhead:
//
//   - A message with entries is allocated on its own, because it points to all its entries.
//   - An entry with at least minUnpooledData bytes of data is allocated on its own, and so is its
//     data.
//
// An entry therefore keeps at most entriesPerChunk*minUnpooledData bytes of other entries alive.
// Those entries arrived from the same peer at about the same time, so the log usually drops them
// together.
const (
	messagesPerChunk = 16       // a chunk of messages takes 4.6 KiB
	entriesPerChunk  = 32       // a chunk of entries takes 3.5 KiB
	dataPerChunk     = 16 << 10 // size of a chunk of entry data, in bytes
	minUnpooledData  = 2 << 10
)

// messageSlab holds a message and the storage for its pointer fields, except for entries and long
// contexts.
type messageSlab struct {
	m          raftpb.Message
	from       uint64
	to         uint64
	term       uint64
	index      uint64
	logTerm    uint64
	commit     uint64
	rejectHint uint64
	vote       uint64
	entries    [1]*raftpb.Entry
	context    [8]byte
	typ        raftpb.MessageType
	reject     bool
}

type entrySlab struct {
	e     raftpb.Entry
	term  uint64
	index uint64
	typ   raftpb.EntryType
}

// slabs allocates zeroed objects from chunks and never reuses them, so callers own the results. It
// is not safe for concurrent use.
type slabs struct {
	messages []messageSlab
	entries  []entrySlab
	bytes    []byte
}

func (s *slabs) message(entries int) *messageSlab {
	if entries > 0 {
		return new(messageSlab)
	}

	if len(s.messages) == 0 {
		s.messages = make([]messageSlab, messagesPerChunk)
	}
	m := &s.messages[0]
	s.messages = s.messages[1:]
	return m
}

func (s *slabs) entry(data int) *entrySlab {
	if data >= minUnpooledData {
		return new(entrySlab)
	}

	if len(s.entries) == 0 {
		s.entries = make([]entrySlab, entriesPerChunk)
	}
	e := &s.entries[0]
	s.entries = s.entries[1:]
	return e
}

// copy returns a non-nil copy of b.
func (s *slabs) copy(b []byte) []byte {
	n := len(b)
	if n >= minUnpooledData {
		return slices.Clip(slices.Clone(b)) // Unlike make, Clone does not zero the memory first.
	}

	// Even an empty copy needs a chunk, because a slice of nil is nil.
	if len(s.bytes) < n || s.bytes == nil {
		s.bytes = make([]byte, dataPerChunk)
	}

	// Limit the capacity, so that appending to the copy cannot overwrite its neighbor.
	c := s.bytes[:n:n]
	s.bytes = s.bytes[n:]
	copy(c, b)
	return c
}
