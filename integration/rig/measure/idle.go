package measure

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/procfs"

	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// idleWindow is how long processes must not write. It exceeds etcd's commit interval.
	idleWindow = 250 * time.Millisecond
	// idleBytes is how much an idle process may write in idleWindow. The kernel's counter includes
	// sockets, so this allows for heartbeats.
	idleBytes   = 32 << 10
	idleTimeout = time.Minute
)

// AwaitIdle waits until the given processes have finished their background writes: none of them has
// written more than a few kilobytes for a quarter of a second, and none waits for a disk. It returns
// an error if that takes more than a minute.
func AwaitIdle(ctx context.Context, pids ...int) error {
	ctx, cancel := context.WithTimeout(ctx, idleTimeout)
	defer cancel()
	last := map[int]uint64{}
	for {
		busy := 0
		for _, pid := range pids {
			written, blocked, err := activity(pid)
			if err != nil {
				return fmt.Errorf("read the I/O statistics of process %d: %w", pid, err)
			}
			if before, ok := last[pid]; !ok || blocked || written-before > idleBytes {
				busy = pid
			}
			last[pid] = written
		}
		if busy == 0 {
			return nil
		}
		if !task.Sleep(ctx, idleWindow) {
			return fmt.Errorf("process %d keeps writing although it has no load: %w", busy, context.Cause(ctx))
		}
	}
}

// activity returns the number of bytes that a process has written, and whether one of its threads is
// in an uninterruptible wait, as it is during a sync.
func activity(pid int) (written uint64, blocked bool, err error) {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return 0, false, err
	}
	counters, err := p.IO()
	if err != nil {
		return 0, false, err
	}
	threads, err := procfs.AllThreads(pid)
	for _, thread := range threads {
		if stat, err := thread.Stat(); err == nil && stat.State == "D" {
			blocked = true
		}
	}
	return counters.WChar, blocked, err
}
