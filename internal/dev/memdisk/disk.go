package memdisk

import (
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

const sectorSize = 512

// File equals replica.File.
type File = interface {
	io.ReadCloser
	io.WriterAt
	Sync() error
}

// A Disk is a directory in memory. Its methods are safe for concurrent use.
type Disk struct {
	// SyncTime is how long a sync sleeps before it takes effect. Set it before the first call.
	SyncTime time.Duration

	mu      sync.Mutex // guards the fields below, and all inodes and files
	rand    *rand.Rand
	names   map[string]*inode
	durable map[string]*inode
	err     error // if not nil, the result of all changes after the next left
	left    int
	failed  bool
}

type inode struct {
	data   []byte
	stored []byte
	dirty  map[int]bool // sectors of data that the next sync stores
}

// New returns an empty Disk, whose random choices depend on seed.
func New(seed uint64) *Disk {
	return &Disk{rand: rand.New(rand.NewPCG(seed, 0)), names: map[string]*inode{}, durable: map[string]*inode{}}
}

// FailAfter lets n more changes and syncs succeed. The next one may be partly done. It and all later ones return err,
// as does Close, so that the process can do no more than a dead one.
func (d *Disk) FailAfter(n int, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.left = n
	d.err = err
}

// Restart ends the failure, and loses nothing. It stands for the start of a new process.
func (d *Disk) Restart() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.err = nil
	d.failed = false
}

// CutPower is like Restart, but keeps each part of what has not been synced only with the given chance. No file may be
// in use.
func (d *Disk) CutPower(chance float64) {
	d.Restart()
	d.mu.Lock()
	defer d.mu.Unlock()

	survives := func() bool { return d.rand.Float64() < chance }

	all := maps.Clone(d.durable)
	maps.Copy(all, d.names)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		n := d.durable[name]
		if survives() {
			n = d.names[name]
		}
		if n == nil {
			delete(all, name)
			continue
		}
		all[name] = n

		size := len(n.stored)
		if survives() {
			size = len(n.data)
		} else if survives() {
			size += d.rand.IntN(len(n.data) - size + 1)
		}
		n.store(size, survives)
		n.data = slices.Clone(n.stored)
	}
	d.names = all
	d.durable = maps.Clone(all)
}

// store extends the stored file to size, and copies the dirty sectors that are chosen.
func (n *inode) store(size int, chosen func() bool) {
	n.stored = append(n.stored, make([]byte, size-len(n.stored))...)
	for _, sector := range slices.Sorted(maps.Keys(n.dirty)) {
		if start := sector * sectorSize; start < size && chosen() {
			copy(n.stored[start:], n.data[start:min(start+sectorSize, size)])
		}
	}
	clear(n.dirty)
}

// change counts a change or a sync, and returns its error. first is set if no call has failed before. The caller must
// hold mu.
func (d *Disk) change() (first bool, err error) {
	if d.err == nil || (d.left > 0 && !d.failed) {
		d.left--
		return false, nil
	}
	first = !d.failed
	d.failed = true
	return first, d.err
}

// Create implements replica.Disk.
func (d *Disk) Create(name string) (File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, err := d.change(); err != nil {
		return nil, err
	}
	if d.names[name] != nil {
		return nil, &fs.PathError{Op: "create", Path: name, Err: fs.ErrExist}
	}
	d.names[name] = &inode{dirty: map[int]bool{}}
	return &file{disk: d, inode: d.names[name]}, nil
}

// Open implements replica.Disk.
func (d *Disk) Open(name string) (File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.names[name] == nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	return &file{disk: d, inode: d.names[name]}, nil
}

// Remove implements replica.Disk.
func (d *Disk) Remove(name string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, err := d.change(); err != nil {
		return err
	}
	if d.names[name] == nil {
		return &fs.PathError{Op: "remove", Path: name, Err: fs.ErrNotExist}
	}
	delete(d.names, name)
	return nil
}

// List implements replica.Disk.
func (d *Disk) List() ([]string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Sorted(maps.Keys(d.names)), nil
}

// Sync implements replica.Disk.
func (d *Disk) Sync() error {
	time.Sleep(d.SyncTime)
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, err := d.change(); err != nil {
		return err
	}
	d.durable = maps.Clone(d.names)
	return nil
}

type file struct {
	disk *Disk
	*inode
	offset int
	closed bool
}

func (f *file) Read(p []byte) (int, error) {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	if f.closed {
		return 0, fs.ErrClosed
	}
	if f.offset == len(f.data) {
		return 0, io.EOF
	}
	n := copy(p, f.data[f.offset:])
	f.offset += n
	return n, nil
}

func (f *file) WriteAt(p []byte, offset int64) (int, error) {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	first, err := f.disk.change()
	if first {
		p = p[:f.disk.rand.IntN(len(p)+1)]
	} else if err != nil {
		return 0, err
	}

	start, end := int(offset), int(offset)+len(p)
	f.data = append(f.data, make([]byte, max(end-len(f.data), 0))...)
	copy(f.data[start:], p)
	for sector := start / sectorSize; sector*sectorSize < end; sector++ {
		f.dirty[sector] = true
	}
	return len(p), err
}

func (f *file) Sync() error {
	time.Sleep(f.disk.SyncTime)
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()

	first, err := f.disk.change()
	switch {
	case err == nil:
		f.store(len(f.data), func() bool { return true })
	case first && f.disk.rand.IntN(2) == 0:
		clear(f.dirty)
	}
	return err
}

func (f *file) Close() error {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	f.closed = true
	if f.disk.left > 0 {
		return nil
	}
	return f.disk.err
}
