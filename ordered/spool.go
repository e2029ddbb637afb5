package ordered

import (
	"bufio"
	"crypto/sha256"
	"errors"
	"hash"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
)

// spoolBuffer is the size of the buffers through which files of the spool are read and written.
const spoolBuffer = 64 << 10

type digest = [sha256.Size]byte

// A spoolFile describes a large message or a snapshot in the spool.
type spoolFile struct {
	name   string
	size   int64
	digest digest
}

// Kinds of diskOp.
const (
	diskWrite  = iota // create a file that contains data
	diskAppend        // append blocks to a file, creating it if necessary; if last is true, set digest
	diskRead          // set data to the length bytes at offset
	diskRemove        // remove a file if it exists
)

// A diskOp is an operation on the spool that a service asks its caller to perform.
type diskOp struct {
	kind   int
	name   string
	data   []byte
	blocks [][]byte
	last   bool
	offset int64
	length int

	digest digest // of the whole file
	err    error
	done   func(*diskOp) // called by service.diskDone
}

// A spool is the directory that holds large messages, snapshots and the backlog. Its contents are
// not needed after a restart, so nothing is synced.
type spool struct {
	dir    string
	stop   <-chan struct{}
	hashes map[string]hash.Hash // for files that are being appended to; owned by run

	mu sync.Mutex
	// queue is bounded because each transfer has one pending operation, and because the backlog limits
	// its pending writes.
	queue []*diskOp
	wake  chan struct{} // capacity 1
}

// openSpool empties the directory parent, and creates a spool in it that works until stop is
// closed. The spool has a unique name, so that goroutines of a closed group cannot write to it.
func openSpool(parent string, stop <-chan struct{}) (*spool, error) {
	if err := os.MkdirAll(parent, 0o700); err != nil {
		return nil, err
	}

	leftovers, err := os.ReadDir(parent)
	if err != nil {
		return nil, err
	}
	for _, e := range leftovers {
		_ = os.RemoveAll(filepath.Join(parent, e.Name())) // The next start tries again.
	}

	dir, err := os.MkdirTemp(parent, "")
	return &spool{dir: dir, stop: stop, hashes: map[string]hash.Hash{}, wake: make(chan struct{}, 1)}, err
}

func (s *spool) path(name string) string { return filepath.Join(s.dir, name) }

// remove deletes a file. If that fails, the file remains until the group is closed.
func (s *spool) remove(name string) { _ = os.Remove(s.path(name)) }

// submit queues operations for run without blocking.
func (s *spool) submit(ops []*diskOp) {
	if len(ops) == 0 {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue = append(s.queue, ops...)
	signal(s.wake)
}

// run performs the submitted operations in order, and passes each to done.
func (s *spool) run(done func(*diskOp)) {
	for {
		select {
		case <-s.wake:
		case <-s.stop:
			return
		}

		s.mu.Lock()
		ops := s.queue
		s.queue = nil
		s.mu.Unlock()

		for _, op := range ops {
			op.err = s.perform(op)
			done(op)
		}
	}
}

func (s *spool) perform(op *diskOp) error {
	switch op.kind {
	case diskWrite:
		return os.WriteFile(s.path(op.name), op.data, 0o600)
	case diskAppend:
		return s.append(op)
	case diskRead:
		return s.read(op)
	default: // diskRemove
		delete(s.hashes, op.name)
		s.remove(op.name)
		return nil
	}
}

func (s *spool) read(op *diskOp) error {
	f, err := os.Open(s.path(op.name))
	if err != nil {
		return err
	}
	defer f.Close()

	op.data = make([]byte, op.length)
	_, err = f.ReadAt(op.data, op.offset)
	return err
}

func (s *spool) append(op *diskOp) error {
	flags := os.O_WRONLY | os.O_APPEND
	h := s.hashes[op.name]
	if h == nil {
		// Only the first write creates the file. Otherwise a file that was deleted midway would be
		// incomplete and still match its digest.
		flags |= os.O_CREATE | os.O_EXCL
		h = sha256.New()
		s.hashes[op.name] = h
	}

	f, err := os.OpenFile(s.path(op.name), flags, 0o600)
	if err != nil {
		return err
	}
	for _, b := range op.blocks {
		h.Write(b)
		_, err = f.Write(b)
		if err != nil {
			break
		}
	}

	if op.last {
		op.digest = digest(h.Sum(nil))
		delete(s.hashes, op.name)
	}
	return errors.Join(err, f.Close())
}

// create returns a new file with the data that write produces. It calls write exactly once, even if
// the file cannot be created. The writer fails as soon as check does or the spool is stopped.
func (s *spool) create(check func() error, write func(io.Writer) error) (spoolFile, error) {
	f, err := os.CreateTemp(s.dir, "upload-")
	if err != nil {
		_ = write(&spoolWriter{err: err})
		return spoolFile{}, err
	}

	h := sha256.New()
	w := &spoolWriter{buf: bufio.NewWriterSize(io.MultiWriter(f, h), spoolBuffer), check: check, stop: s.stop}
	err = write(w)
	if err == nil {
		err = w.err // The function may have ignored the error.
	}
	if err == nil {
		err = w.buf.Flush()
	}

	name := filepath.Base(f.Name())
	if err := errors.Join(err, f.Close()); err != nil {
		s.remove(name)
		return spoolFile{}, err
	}
	return spoolFile{name: name, size: w.size, digest: digest(h.Sum(nil))}, nil
}

type spoolWriter struct {
	buf   *bufio.Writer
	check func() error
	stop  <-chan struct{}
	size  int64
	err   error // the first error, which all later writes return
}

func (w *spoolWriter) Write(p []byte) (n int, err error) {
	// Write in chunks, so that even a single huge write reports progress and can be interrupted.
	for chunk := range slices.Chunk(p, spoolBuffer) {
		select {
		case <-w.stop:
			w.err = ErrClosed
		default:
		}
		if w.err == nil {
			w.err = w.check()
		}
		if w.err == nil {
			_, w.err = w.buf.Write(chunk)
		}
		if w.err != nil {
			break
		}
		n += len(chunk)
	}

	w.size += int64(n)
	return n, w.err
}

// take opens a file for its last reader, which must call closeAndRemove. Where the system allows
// it, the file is unlinked at once, so that the garbage collector frees it if the reader does not.
func (s *spool) take(name string) (*os.File, error) {
	f, err := os.Open(s.path(name))
	s.remove(name)
	return f, err
}

func closeAndRemove(f *os.File) error {
	err := f.Close()
	_ = os.Remove(f.Name()) // The file still exists on Windows.
	return err
}
