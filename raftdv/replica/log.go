package replica

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"io"

	"github.com/cespare/xxhash/v2"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/record"
)

const (
	// A sync that must also commit the size of its file is much slower than one that only overwrites. A write that
	// extends a segment therefore adds zeros for the next ones: as many as the segment has bytes, up to maxPadding.
	maxPadding = 256 << 10
	// maxPaddedRecord is the size of the largest record for which that is cheaper than writing everything twice.
	maxPaddedRecord = maxPadding / 4
	// writeSize is the size of the largest write to a segment.
	writeSize = 256 << 10
	// maxKeptBuffer limits the buffer that a log keeps between two writes.
	maxKeptBuffer = 4 << 20
)

// zeros is the unit of padding. A larger write would get a larger page in the kernel's cache, which makes each later
// write and sync of a part of it slower.
var zeros [4096]byte

// A log is a sequence of records on a Disk, each of which is one write and one sync. It is not safe for concurrent use.
//
// Invariants:
//
//  1. A record is begun only when all earlier ones, and the names of their segments, are durable. A crash can
//     therefore tear only the last record, and any part of a record proves that the earlier ones were complete.
//  2. A segment is written by one process only. A torn record stays where it is, and the next segment's name shows
//     that it does not count.
type log struct {
	disk        Disk
	dir         string // of the label
	label       label
	segmentSize int64

	state    state     // for the next record
	written  state     // of the last record
	next     uint64    // number of the next record
	segments []segment // those that are not obsolete, oldest first
	err      error     // of the first write that failed

	// The fields below describe the last segment. file is nil if the next record begins a new one.
	file    File
	size    int64 // including the padding
	records *record.Writer
	out     *bufio.Writer // joins the blocks of a record
	buf     []byte
}

// A segment describes one file of a log.
type segment struct {
	first   uint64 // number of its first record
	highest uint64 // highest index of its entries, or 0
	size    int64  // of its records
}

func (s *segment) add(entries []*raftpb.Entry) {
	if len(entries) > 0 {
		s.highest = max(s.highest, entries[len(entries)-1].GetIndex())
	}
}

func (l *log) isEmpty() bool { return l.next == 1 }

// write makes l.state and entries durable, atomically. The entries replace all those from their first index on.
func (l *log) write(entries []*raftpb.Entry) error {
	if l.err != nil {
		return l.err
	}

	if l.file == nil {
		l.segments = append(l.segments, segment{first: l.next})
	}
	last := &l.segments[len(l.segments)-1]
	last.add(entries)
	l.state.First = l.segments[0].first

	write := l.writeRecord
	if l.file == nil {
		write = l.beginSegment
	}
	if err := write(entries); err != nil {
		l.err = writeFailed(segmentName(last.first), err)
		return l.err
	}
	l.written = l.state
	l.next++

	last.size = l.records.Size()
	if last.size >= l.segmentSize {
		l.endSegment()
	}
	return nil
}

// beginSegment creates a segment, and writes its first record.
func (l *log) beginSegment(entries []*raftpb.Entry) error {
	if l.label.Checked == 0 {
		if err := l.writeLabel(); err != nil {
			return err
		}
	}

	file, err := l.disk.Create(segmentName(l.next))
	if err != nil {
		return err
	}
	l.file = file
	l.size = 0
	l.out.Reset(io.NewOffsetWriter(file, 0))
	l.records = record.NewWriter(l.out)

	if err := l.writeRecord(entries); err != nil {
		return err
	}
	if err := l.disk.Sync(); err != nil {
		return err
	}
	l.label.Synced = l.next
	return l.writeLabel()
}

// writeLabel writes the label. If the log has format 1, it has the current one from the next record on.
func (l *log) writeLabel() error {
	l.label.Version = formatVersion
	l.label.Checked = cmp.Or(l.label.Checked, l.next)
	return l.label.write(l.dir)
}

// bytes returns the size of the records that are not obsolete.
func (l *log) bytes() (n int64) {
	for _, s := range l.segments {
		n += s.size
	}
	return n
}

// writeRecord appends a record to the last segment, and syncs it.
func (l *log) writeRecord(entries []*raftpb.Entry) error {
	s := stamp{Mark: l.label.Mark, Number: l.next}
	b, _ := binary.Append(l.buf[:0], binary.LittleEndian, &recordHeader{Stamps: [2]stamp{s, s}, State: l.state})
	b = appendEntries(b, entries)
	b = binary.LittleEndian.AppendUint64(b, xxhash.Sum64(b))
	if cap(b) <= maxKeptBuffer {
		l.buf = b
	}

	if err := l.records.WriteRecord(b); err != nil {
		return err
	}
	if err := l.out.Flush(); err != nil {
		return err
	}

	if end := l.records.Size(); end > l.size && len(b) <= maxPaddedRecord {
		if err := l.pad(end); err != nil {
			return err
		}
	}
	return l.file.Sync()
}

// pad writes zeros after the records, which end at the offset end.
func (l *log) pad(end int64) error {
	for l.size = end; l.size < end+min(end, maxPadding); {
		n, err := l.file.WriteAt(zeros[l.size%int64(len(zeros)):], l.size)
		if err != nil {
			return err
		}
		l.size += int64(n)
	}
	return nil
}

// endSegment makes the next record begin a new segment.
func (l *log) endSegment() {
	if l.file != nil {
		l.file.Close() // Its records have been synced.
		l.file = nil
	}
}

// drop forgets the oldest segments that have no entry after index, and returns their names. They become obsolete with
// the next record.
func (l *log) drop(index uint64) (names []string) {
	for len(l.segments) > 0 && l.segments[0].highest <= index {
		if len(l.segments) == 1 && l.file != nil {
			break
		}
		names = append(names, segmentName(l.segments[0].first))
		l.segments = l.segments[1:]
	}
	return names
}

// close closes the log. If records have been written, it notes in the label that the last one is complete.
func (l *log) close() error {
	wrote := l.records != nil
	if l.file != nil {
		if err := l.file.Close(); err != nil {
			return err
		}
	}
	if !wrote || l.err != nil {
		return nil
	}

	l.label.Synced = l.next - 1
	return l.writeLabel()
}
