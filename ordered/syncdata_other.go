//go:build !linux

package ordered

import "os"

// syncData syncs the contents of f.
func syncData(f *os.File) error { return f.Sync() }
