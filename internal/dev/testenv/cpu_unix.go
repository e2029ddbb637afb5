//go:build unix

package testenv

import (
	"syscall"
	"time"
)

// CPUTime returns the user and system CPU time that this process has used.
func CPUTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // cannot fail with valid arguments
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
