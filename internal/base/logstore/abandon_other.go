//go:build !unix || aix || solaris

package logstore

import "os"

// abandon closes the file of a call of bbolt.Open that has panicked, which releases its lock.
func abandon(f *os.File) { f.Close() }
