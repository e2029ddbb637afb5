package replica

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/durable"
	"github.com/raftdv/dv/internal/base/record"
)

// A logRecord is a record that has been read.
type logRecord struct {
	recordHeader
	entries []*raftpb.Entry

	segment uint64 // number of the first record in its segment
	offset  int64  // in that segment
	raw     []byte // as stored there
}

// contents is what a log held when it was read.
type contents struct {
	files   []string    // all names on the Disk
	records []logRecord // those that are not obsolete
	torn    bool        // a part of one more record follows them
}

// readLog reads and verifies a log, and changes nothing. The caller must call repair before writing to it.
func readLog(disk Disk, dir string, segmentSize int64) (*log, *contents, error) {
	files, err := disk.List()
	if err != nil {
		return nil, nil, err
	}
	var firsts []uint64
	for _, name := range files {
		if first, ok := numberIn(name, segmentPrefix); ok {
			firsts = append(firsts, first)
		}
	}
	slices.Sort(firsts)

	l := &log{disk: disk, dir: dir, segmentSize: segmentSize, next: 1, out: bufio.NewWriterSize(nil, writeSize)}
	c := &contents{files: files}
	l.label, err = readLabel(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist) && slices.ContainsFunc(files, l.isGarbage):
		return nil, nil, damaged(labelFile, "is missing")
	case errors.Is(err, fs.ErrNotExist):
		return l, c, nil
	case err != nil:
		return nil, nil, err
	}

	if err := l.readSegments(firsts, c); err != nil {
		return nil, nil, err
	}
	return l, c, nil
}

// readSegments reads the segments from the newest to the oldest, because the last record says which of them count.
func (l *log) readSegments(firsts []uint64, c *contents) error {
	end := uint64(math.MaxUint64)
	for _, first := range slices.Backward(firsts) {
		if first < l.state.First {
			break
		}
		records, torn, err := l.readSegment(first, end)
		if err != nil {
			return err
		}
		if end == math.MaxUint64 {
			l.next = first + uint64(len(records))
			c.torn = torn
		}
		end = first

		// A crash may have left the newest segment without a record.
		if len(records) > 0 {
			s := segment{first: first}
			for _, r := range records {
				s.add(r.entries)
				s.size += int64(len(r.raw))
			}
			l.segments = slices.Insert(l.segments, 0, s)
			c.records = append(records, c.records...)
			l.state = c.records[len(c.records)-1].State
		}
	}
	l.written = l.state

	switch {
	case l.next <= l.label.Synced:
		return damaged(segmentName(l.next), "is missing")
	case !l.isEmpty() && end != l.state.First:
		return damaged(segmentName(max(l.state.First, 1)), "is missing")
	}
	return nil
}

// readSegment returns the records of a segment. end is the first record of the next one, or math.MaxUint64.
func (l *log) readSegment(first, end uint64) (records []logRecord, torn bool, err error) {
	name := segmentName(first)
	file, err := l.disk.Open(name)
	if err != nil {
		return nil, false, err
	}
	defer file.Close()
	data, err := io.ReadAll(file)
	if err != nil {
		return nil, false, err
	}

	reader := record.NewReader(bytes.NewReader(data))
	for number := first; number < end; number++ {
		offset := reader.Offset()
		b, err := reader.ReadRecord()
		if err != nil {
			rest := data[offset:]
			torn = len(bytes.TrimLeft(rest, "\x00")) > 0
			wasComplete := end != math.MaxUint64 || number <= l.label.Synced || l.hasLaterStamp(rest, number)
			switch {
			case !wasComplete:
				return records, torn, nil
			case torn || number == first:
				return nil, false, damaged(name, "has no valid record %d at offset %d", number, offset)
			default:
				return nil, false, damaged(name, "has lost its end, or %s is missing", segmentName(number))
			}
		}

		b, intact := l.cutChecksum(b, number)
		if !intact {
			return nil, false, damaged(name, "has a record at offset %d that does not match its checksum", offset)
		}

		r := logRecord{segment: first, offset: offset, raw: data[offset:reader.Offset()]}
		if !r.decode(b) || r.Stamps[0] != (stamp{Mark: l.label.Mark, Number: number}) {
			return nil, false, damaged(name, "has a record at offset %d that is not record %d of the log that %s describes",
				offset, number, labelFile)
		}
		records = append(records, r)
	}
	return records, false, nil
}

// cutChecksum returns the record with the given number without its XXH64, and whether it matches that. A crash cannot
// cause a mismatch, because it would also leave a chunk invalid.
func (l *log) cutChecksum(b []byte, number uint64) (_ []byte, intact bool) {
	if l.label.Checked == 0 || number < l.label.Checked {
		return b, true
	}

	end := len(b) - checksumSize
	if end < 0 {
		return nil, false
	}
	return b[:end], xxhash.Sum64(b[:end]) == binary.LittleEndian.Uint64(b[end:])
}

func (r *logRecord) decode(b []byte) bool {
	var m raftpb.Message
	n, err := binary.Decode(b, binary.LittleEndian, &r.recordHeader)
	if err != nil || proto.Unmarshal(b[n:], &m) != nil {
		return false
	}
	r.entries = m.GetEntries()
	return true
}

// hasLaterStamp reports whether data has the stamp of a record after the given one.
func (l *log) hasLaterStamp(data []byte, number uint64) bool {
	mark := binary.LittleEndian.AppendUint64(nil, l.label.Mark)
	limit := number + uint64(len(data)) // A torn stamp may have any number.
	for {
		_, data, _ = bytes.Cut(data, mark)
		if len(data) < 8 {
			return false
		}
		if found := binary.LittleEndian.Uint64(data); found > number && found < limit {
			return true
		}
	}
}

// entries returns the entries that no later record has replaced. Appending each record to a raft.MemoryStorage would
// not do: that ignores entries before its snapshot, and so keeps the ones that they have replaced.
func (c *contents) entries() ([]*raftpb.Entry, error) {
	var all []*raftpb.Entry
	for _, r := range c.records {
		if len(r.entries) == 0 {
			continue
		}

		var kept uint64
		if index := r.entries[0].GetIndex(); len(all) > 0 && index > all[0].GetIndex() {
			kept = index - all[0].GetIndex()
		}
		if kept > uint64(len(all)) {
			return nil, damaged(segmentName(r.segment), "skips the entries before %d", r.entries[0].GetIndex())
		}
		all = append(all[:kept], r.entries...)
	}
	return all, nil
}

// isGarbage reports whether name is a segment or a snapshot that the log does not use.
func (l *log) isGarbage(name string) bool {
	if first, ok := numberIn(name, segmentPrefix); ok {
		return !slices.ContainsFunc(l.segments, func(s segment) bool { return s.first == first })
	}
	id, ok := numberIn(name, snapshotPrefix)
	return ok && id != l.state.Snapshot
}

// repair makes c durable, and removes the files that are not needed.
func (l *log) repair(c *contents) error {
	if l.label.Mark == 0 {
		return l.create()
	}

	if len(c.records) > 0 {
		if err := l.rewrite(c.records[len(c.records)-1]); err != nil {
			return err
		}
	}

	// The record that makes the other files obsolete may be in a segment whose name is not durable yet.
	if err := l.disk.Sync(); err != nil {
		return err
	}
	for _, name := range c.files {
		if l.isGarbage(name) {
			if err := l.disk.Remove(name); err != nil {
				return err
			}
		}
	}
	return nil
}

// create writes the label of a new log.
func (l *log) create() error {
	// The directory may be new, and so may its parents. One that cannot be synced was not created by this process.
	dir, err := filepath.Abs(l.dir)
	if err != nil {
		return err
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		_ = durable.SyncDir(filepath.Dir(dir))
	}

	l.label = label{Mark: rand.Uint64() | 1}
	return l.writeLabel()
}

// rewrite writes r over itself, and syncs it. Its process may have died before the sync. The sync may also have failed,
// after which Linux keeps the data in its cache, but does not try to write it again.
func (l *log) rewrite(r logRecord) error {
	name := segmentName(r.segment)
	file, err := l.disk.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()

	if _, err := file.WriteAt(r.raw, r.offset); err != nil {
		return writeFailed(name, err)
	}
	if err := file.Sync(); err != nil {
		return writeFailed(name, err)
	}
	return nil
}
