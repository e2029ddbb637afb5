package ordered

import (
	"fmt"
	"io"
)

// An archive is what a donor sends to joiners: a version to start from, a snapshot of the state at
// that version unless the joiners have that state, and the entries that follow. Its file contains:
//
//	the snapshot, if there is one
//	the contents of the large messages among the entries
//	the index: the version, the snapshot's place in the file, and the encoded entries
//
// The joiners read the snapshot and the large messages in place, as sections of the file.
type archive struct {
	upload   uint64 // ID of the upload that is waiting for the file
	start    version
	snapshot spoolFile // a stored snapshot, or zero
	entries  []*entry
}

// files returns the names of the files that write reads.
func (a *archive) files() []string {
	files := appendFiles(nil, a.entries...)
	if a.snapshot.name != "" {
		files = append(files, a.snapshot.name)
	}
	return files
}

// write writes the file of the archive to w, and returns the size of its index. state, unless it is
// nil, writes a new snapshot. copyFile copies a file of the spool.
func (a *archive) write(w io.Writer, state func(io.Writer) error, copyFile func(io.Writer, spoolFile) error) (int, error) {
	out := &countingWriter{w: w}
	section := func(f spoolFile) (spoolFile, error) {
		place := spoolFile{offset: out.n, size: f.size, digest: f.digest}
		return place, copyFile(out, f)
	}

	var snapshot spoolFile
	var err error
	switch {
	case state != nil:
		err = state(out)
		snapshot.size = out.n
	case a.snapshot.name != "":
		snapshot, err = section(a.snapshot)
	}
	if err != nil {
		return 0, err
	}

	hasSnapshot := state != nil || a.snapshot.name != ""
	index := appendVersion(nil, a.start)
	index = appendUints(index, bit(hasSnapshot))
	index = appendFile(index, snapshot)

	for _, en := range a.entries {
		e := en.event
		if e.Large != nil {
			place, err := section(e.Large.file)
			if err != nil {
				return 0, err
			}
			e.Large = &Large{file: place}
		}
		index = appendEvent(index, &e)
	}
	return w.Write(index)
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
	start    version
	snapshot spoolFile // zero if there is none
	entries  []byte    // encoded; the files of large messages have no names
}

// parseArchiveIndex decodes the index of the archive in the named file.
func parseArchiveIndex(name string, data []byte) (*archiveIndex, error) {
	d := decoder{rest: data}
	index := &archiveIndex{start: d.version()}
	hasSnapshot := d.bool()
	snapshot := d.file()
	if d.failed {
		return nil, fmt.Errorf("%w: cannot decode the index of the group's state", ErrMalformed)
	}

	if hasSnapshot {
		index.snapshot = snapshot
		index.snapshot.name = name
	}
	index.entries = d.rest
	return index, nil
}
