package ordered

import (
	"fmt"
	"io"

	"github.com/raftdv/dv/internal/order/endpoint"
)

// An archive is what a donor sends to joiners: a version to start from, a snapshot of the state at
// that version unless the joiners have that state, and the entries that follow. Its file contains:
//
//	the snapshot, if there is one
//	the contents of the large messages among the entries
//	the index: the version and its Event.Index, the snapshot's place in the file, its lineage, and the encoded entries
//
// The joiners read the snapshot and the large messages in place, as sections of the file.
type archive struct {
	upload     uint64 // ID of the upload that is waiting for the file
	start      version
	startIndex uint64    // Event.Index of start
	snapshot   spoolFile // a stored snapshot, or zero
	lineage    lineage   // of a stored snapshot
	entries    []*entry
}

// files returns the names of the files that write reads.
func (a *archive) files() []string {
	files := appendFiles(nil, a.entries...)
	if a.snapshot.name != "" {
		files = append(files, a.snapshot.name)
	}
	return files
}

// A fileCopier writes the contents of a file of the spool.
type fileCopier func(io.Writer, spoolFile) error

// write writes the file of the archive to w, and returns the size of its index. state, unless it is
// nil, writes a new snapshot.
func (a *archive) write(w io.Writer, state func(io.Writer) error, copyFile fileCopier) (int64, error) {
	out := &countingWriter{w: w}
	var err error
	switch {
	case state != nil:
		err = state(out)
	case a.snapshot.name != "":
		err = copyFile(out, a.snapshot)
	}
	if err != nil {
		return 0, err
	}
	snapshot := spoolFile{size: out.n, digest: a.snapshot.digest}

	for _, e := range a.entries {
		if e.event.Large == nil {
			continue
		}
		if err := copyFile(out, e.event.Large.file); err != nil {
			return 0, err
		}
	}

	indexStart := out.n
	err = a.writeIndex(out, state != nil || a.snapshot.name != "", snapshot)
	return out.n - indexStart, err
}

// writeIndex writes the index, one entry at a time. Growing a buffer for all of them would stop the process
// for so long that it could be suspected.
func (a *archive) writeIndex(w io.Writer, hasSnapshot bool, snapshot spoolFile) error {
	buf := appendVersion(nil, a.start)
	buf = appendUints(buf, a.startIndex, bit(hasSnapshot))
	buf = appendFile(buf, snapshot)
	buf = appendLineage(buf, a.lineage)
	if _, err := w.Write(buf); err != nil {
		return err
	}

	offset := snapshot.size // of the next large message
	for _, en := range a.entries {
		e := en.event
		if f := e.file(); e.Large != nil {
			e.Large = &Large{file: spoolFile{offset: offset, size: f.size, digest: f.digest}}
			offset += f.size
		}

		buf = appendEvent(buf[:0], &e)
		if _, err := w.Write(buf); err != nil {
			return err
		}
	}
	return nil
}

type countingWriter struct {
	w io.Writer
	n int64
}

func (c *countingWriter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.n += int64(n)
	return n, err
}

// An archiveIndex is the index of an archive that a joiner has received.
type archiveIndex struct {
	start      version
	startIndex uint64    // Event.Index of start
	snapshot   spoolFile // zero if there is none
	lineage    lineage
	entries    []byte // encoded; the files of large messages have no names
}

// parseArchiveIndex decodes the index of the archive in the named file.
func parseArchiveIndex(name string, data []byte) (*archiveIndex, error) {
	d := newDecoder(data)
	index := &archiveIndex{start: d.version(), startIndex: d.Uvarint()}
	hasSnapshot := d.bool()
	snapshot := d.file()
	index.lineage = d.lineage()
	if d.Failed() {
		return nil, fmt.Errorf("%w: cannot decode the index of the group's state", endpoint.ErrMalformed)
	}

	if hasSnapshot {
		index.snapshot = snapshot
		index.snapshot.name = name
	}
	index.entries = d.Rest()
	return index, nil
}
