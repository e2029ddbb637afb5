package teststream

import (
	"context"
	"fmt"
	"io"
	"sync"
)

// Files holds received streams under unique names, as a directory would. The zero value is empty. It is
// safe for concurrent use.
type Files struct {
	mu    sync.Mutex
	saved int
	files map[string][]byte
}

// Save stores the contents of r, and returns their name. It stores nothing if r fails.
func (f *Files) Save(r io.Reader) (name []byte, err error) {
	data, err := io.ReadAll(r)
	if err != nil {
		return nil, err
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if f.files == nil {
		f.files = map[string][]byte{}
	}
	f.saved++
	name = fmt.Appendf(nil, "file-%d", f.saved)
	f.files[string(name)] = data
	return name, nil
}

// Take deletes a file and returns its contents. It panics if there is no such file.
func (f *Files) Take(name []byte) []byte {
	f.mu.Lock()
	defer f.mu.Unlock()

	data, ok := f.files[string(name)]
	if !ok {
		panic(fmt.Sprintf("teststream: the file %q was never saved, or has been taken before", name))
	}
	delete(f.files, string(name))
	return data
}

// Count returns the number of files that were ever saved, and the number of those that are left.
func (f *Files) Count() (saved, left int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.saved, len(f.files)
}

// Await waits until c is closed or ctx is done, and returns the error of ctx. It does not wait if c is nil.
func Await(ctx context.Context, c <-chan struct{}) error {
	if c != nil {
		select {
		case <-c:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}
