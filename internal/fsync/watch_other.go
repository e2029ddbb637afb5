//go:build !linux

package fsync

import (
	"fmt"
	"time"
)

// A Watcher exists on Linux only.
type Watcher struct{}

// Probe fails: eBPF is Linux's.
func Probe() error { return fmt.Errorf("%w: it takes eBPF: run Linux", ErrUnavailable) }

// Watch fails as [Probe] does.
func Watch(int) (*Watcher, error) { return nil, Probe() }

// Oldest fails as [Probe] does.
func (*Watcher) Oldest() (time.Duration, error) { return 0, Probe() }

// Close does nothing.
func (*Watcher) Close() error { return nil }
