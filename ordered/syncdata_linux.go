package ordered

import (
	"io/fs"
	"os"
	"syscall"
)

// syncData is like f.Sync, but does not wait for the file's time of modification to be stored.
func syncData(f *os.File) error {
	for {
		switch err := syscall.Fdatasync(int(f.Fd())); err {
		case nil:
			return nil
		case syscall.EINTR:
		default:
			return &fs.PathError{Op: "fdatasync", Path: f.Name(), Err: err}
		}
	}
}
