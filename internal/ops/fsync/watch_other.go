//go:build !linux

package fsync

import (
	"fmt"
	"time"
)

// A Watcher is supported only on Linux.
type Watcher struct{}

// Probe returns [ErrUnavailable], because eBPF requires Linux.
func Probe() error { return fmt.Errorf("%w: eBPF requires Linux", ErrUnavailable) }

// Watch fails as [Probe] does.
func Watch(int) (*Watcher, error) { return nil, Probe() }

// Oldest fails as [Probe] does.
func (*Watcher) Oldest() (time.Duration, error) { return 0, Probe() }

// Close does nothing.
func (*Watcher) Close() error { return nil }
