package replica

import (
	"io"
	"os"
	"path/filepath"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"

	"github.com/raftdv/dv/internal/base/durable"
)

// A Disk is a directory for a replica's log and snapshots. Its methods must be safe for concurrent use.
type Disk interface {
	// Create creates a file that does not exist yet.
	Create(name string) (File, error)
	// Open opens a file for reading and writing. If it is missing, the error wraps fs.ErrNotExist.
	Open(name string) (File, error)
	// Remove removes a file. The file remains readable where it is open.
	Remove(name string) error
	// List returns the names of all files.
	List() ([]string, error)
	// Sync makes the earlier calls of Create and Remove durable.
	Sync() error
}

// A File is an open file of a [Disk]. Sync makes its contents durable. Close may be called during a Read, which then
// succeeds or returns an error that wraps fs.ErrClosed.
type File = interface {
	io.ReadCloser
	io.WriterAt
	Sync() error
}

// DirDisk returns the Disk for a directory of the operating system.
func DirDisk(dir string) Disk { return dirDisk(dir) }

type dirDisk string

func (d dirDisk) Create(name string) (File, error) { return d.open(name, os.O_CREATE|os.O_EXCL) }
func (d dirDisk) Open(name string) (File, error)   { return d.open(name, 0) }
func (d dirDisk) Remove(name string) error         { return os.Remove(filepath.Join(string(d), name)) }
func (d dirDisk) List() ([]string, error)          { return fileutil.ReadDir(string(d)) }
func (d dirDisk) Sync() error                      { return durable.SyncDir(string(d)) }

func (d dirDisk) open(name string, flag int) (File, error) {
	f, err := os.OpenFile(filepath.Join(string(d), name), os.O_RDWR|flag, fileutil.PrivateFileMode)
	if err != nil {
		return nil, err
	}
	return dirFile{f}, nil
}

type dirFile struct{ *os.File }

// Sync leaves out the time of modification, which would cost a second write to the disk.
func (f dirFile) Sync() error { return fileutil.Fdatasync(f.File) }
