package ordered

import (
	"bufio"
	"crypto/rand"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/raftdv/dv/internal/base/bulkhash"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/base/durable"
)

// spoolBuffer is the size of the buffers through which files of the spool are read and written.
const spoolBuffer = 64 << 10

type digest = [bulkhash.Size]byte

// A spoolFile describes a large message, a snapshot or an archive in the spool. The first two may be
// sections of an archive's file.
type spoolFile struct {
	name   string
	offset int64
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
	sync   bool // whether the file must survive a loss of power
	offset int64
	length int

	digest digest // of the whole file
	err    error
	done   func(*diskOp) // called by service.diskDone
}

// A spool is the directory that holds large messages, snapshots and the backlog. Only the files to
// which a durable log refers are synced, and are kept after a restart.
type spool struct {
	dir  string
	stop <-chan struct{}

	// These fields are owned by run.
	hashes map[string]hash.Hash // for files that are being appended to
	// undeleted lists files whose removal has failed, as it does on Windows while a file is open.
	undeleted []string

	mu sync.Mutex
	// queue is bounded because each transfer has one pending operation, and because the backlog limits
	// its pending writes.
	queue []*diskOp
	wake  chan struct{} // capacity 1
}

// openSpool returns a spool in dir that works until stop is closed. It verifies the files in keep, and
// removes all others.
func openSpool(dir string, keep []spoolFile, stop <-chan struct{}) (*spool, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("ordered: create spool directory: %w", err)
	}
	if err := durable.SyncDir(filepath.Dir(dir)); err != nil {
		return nil, fmt.Errorf("ordered: create spool directory: %w", err)
	}

	s := &spool{dir: dir, stop: stop, hashes: map[string]hash.Hash{}, wake: make(chan struct{}, 1)}
	for _, f := range keep {
		if err := s.copy(io.Discard, f); err != nil {
			return nil, err
		}
	}

	s.removeAllExcept(keep)
	return s, nil
}

// removeAllExcept removes the files that are not in keep. If that fails, the next start tries again.
func (s *spool) removeAllExcept(keep []spoolFile) {
	kept := map[string]bool{}
	for _, f := range keep {
		kept[f.name] = true
	}

	files, _ := os.ReadDir(s.dir)
	for _, f := range files {
		if !kept[f.Name()] {
			_ = os.RemoveAll(s.path(f.Name()))
		}
	}
}

func (s *spool) path(name string) string { return filepath.Join(s.dir, name) }

// remove deletes a file, and reports whether it is gone.
func (s *spool) remove(name string) bool {
	err := os.Remove(s.path(name))
	return err == nil || errors.Is(err, fs.ErrNotExist)
}

// submit queues operations for run without blocking.
func (s *spool) submit(ops []*diskOp) {
	if len(ops) == 0 {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue = append(s.queue, ops...)
	chans.Signal(s.wake)
}

// run performs the submitted operations in order, and passes each to done.
func (s *spool) run(done func(*diskOp)) {
	for chans.AwaitUnless(s.stop, s.wake) {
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
		s.undeleted = slices.DeleteFunc(append(s.undeleted, op.name), s.remove)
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
		h = bulkhash.New()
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
	if op.sync && err == nil {
		err = s.sync(f)
	}
	return errors.Join(err, f.Close())
}

// sync makes a file and its name survive a loss of power.
func (s *spool) sync(f *os.File) error {
	if err := f.Sync(); err != nil {
		return err
	}
	return durable.SyncDir(s.dir)
}

// create returns a new file with the data that write produces. It calls write exactly once, even if
// the file cannot be created. The writer fails as soon as check does or the spool is stopped.
func (s *spool) create(sync bool, check func() error, write func(io.Writer) error) (spoolFile, error) {
	// The name must never have been used, because the goroutines of a closed group may still delete theirs.
	name := "upload-" + rand.Text()
	f, err := os.OpenFile(s.path(name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		_ = write(&spoolWriter{err: err})
		return spoolFile{}, err
	}

	h := bulkhash.New()
	w := &spoolWriter{buf: bufio.NewWriterSize(io.MultiWriter(f, h), spoolBuffer), check: check, stop: s.stop}
	err = write(w)
	if err == nil {
		err = w.err // The function may have ignored the error.
	}
	if err == nil {
		err = w.buf.Flush()
	}
	if err == nil && sync {
		err = s.sync(f)
	}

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
		if chans.IsClosed(w.stop) {
			w.err = ErrClosed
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

// A spoolReader reads a file of the spool, even after it has been removed.
type spoolReader struct {
	*io.SectionReader
	io.Closer
}

func (s *spool) open(file spoolFile) (spoolReader, error) {
	f, err := os.Open(s.path(file.name))
	if err != nil {
		return spoolReader{}, err
	}
	return spoolReader{SectionReader: io.NewSectionReader(f, file.offset, file.size), Closer: f}, nil
}

// copy writes a file to w. The error wraps ErrDamaged if the file is missing or does not match its
// digest.
func (s *spool) copy(w io.Writer, file spoolFile) error {
	r, err := s.open(file)
	if errors.Is(err, fs.ErrNotExist) {
		return damaged(s.path(file.name), err)
	}
	if err != nil {
		return err
	}
	defer r.Close()

	h := bulkhash.New()
	if _, err := io.Copy(io.MultiWriter(w, h), r); err != nil {
		return err
	}
	if digest(h.Sum(nil)) != file.digest {
		return damaged(s.path(file.name), errors.New("the file does not match its digest"))
	}
	return nil
}
