package journal

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// maxLine bounds the length of a line that is read, in bytes.
const maxLine = 64 << 20

// A Journal is a file of results that is open for appending. It is not safe for concurrent use. A nil *Journal
// discards all results.
type Journal struct {
	file *os.File
	err  error // the first write error; a partial line must remain the last line of the file
}

// Open opens the journal at path, or creates it with the JSON encoding of header as its first line. For an existing
// journal, Open passes the first line to checkHeader and every other line to visit. If either function returns an
// error, Open returns that error and leaves the file unchanged.
func Open(path string, header any, checkHeader, visit func(line []byte) error) (*Journal, error) {
	line, err := marshalLine(header)
	if err != nil {
		return nil, err
	}
	return OpenLines(path, line, checkHeader, visit)
}

// OpenLines is like [Open], but takes a header that is already encoded and ends with a newline. If header is empty, a
// new journal starts with its first result.
func OpenLines(path string, header []byte, checkHeader, visit func(line []byte) error) (*Journal, error) {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return nil, err
	}
	j := &Journal{file: file}
	err = j.withLock(func() error {
		size, err := Read(file, checkHeader, visit)
		if err != nil {
			return fmt.Errorf("read results from %s: %w", path, err)
		}
		if err = file.Truncate(size); err == nil && size == 0 {
			_, err = file.Write(header)
		}
		return err
	})
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return j, nil
}

// Read passes the first line of in to first and every other complete line to visit. It returns the total size of the
// lines that were accepted.
func Read(in io.Reader, first, visit func(line []byte) error) (size int64, err error) {
	limited := &io.LimitedReader{R: in}
	lines := bufio.NewReader(limited)
	for handle := first; ; handle = visit {
		limited.N = maxLine
		line, err := lines.ReadBytes('\n')
		if len(line) >= maxLine {
			return size, fmt.Errorf("a line exceeds the limit of %d MiB: check that it is the right file", maxLine>>20)
		}
		if errors.Is(err, io.EOF) {
			return size, nil
		}
		if err == nil {
			err = handle(line)
		}
		if err != nil {
			return size, err
		}
		size += int64(len(line))
	}
}

// Add appends the JSON encoding of result.
func (j *Journal) Add(result any) error {
	line, err := marshalLine(result)
	if err != nil {
		return err
	}
	return j.AddLine(line)
}

// AddLine appends a line, which must end with a newline. After a write has failed, all later calls return its error.
func (j *Journal) AddLine(line []byte) error {
	if j == nil {
		return nil
	}
	if j.err == nil {
		j.err = j.withLock(func() error {
			_, err := j.file.Write(line)
			return err
		})
	}
	return j.err
}

// Close closes the file.
func (j *Journal) Close() error {
	if j == nil {
		return nil
	}
	return j.file.Close()
}

// withLock calls f while holding an exclusive lock on the file, so that one process never truncates a line that
// another process is writing.
func (j *Journal) withLock(f func() error) error {
	fd := int(j.file.Fd())
	if err := unix.Flock(fd, unix.LOCK_EX); err != nil {
		return fmt.Errorf("lock %s: %w", j.file.Name(), err)
	}
	return errors.Join(f(), unix.Flock(fd, unix.LOCK_UN))
}

func marshalLine(v any) ([]byte, error) {
	line, err := json.Marshal(v)
	return append(line, '\n'), err
}
