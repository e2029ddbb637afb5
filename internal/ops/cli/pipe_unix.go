//go:build unix

package cli

import (
	"context"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"
)

// cancelOnBrokenPipe returns a context that is canceled when the reader of standard output or
// standard error exits, as head(1) does, and a flag that is set when that happens. By default Go
// would kill the process before it could stop its child processes and remove its temporary files.
//
// Writes to broken sockets also raise SIGPIPE, so each signal only triggers a check of the outputs.
func cancelOnBrokenPipe(ctx context.Context) (context.Context, *atomic.Bool) {
	ctx, cancel := context.WithCancel(ctx)
	broken := new(atomic.Bool)

	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGPIPE)
	go func() {
		for range signals {
			if outputClosed() {
				// Main reads the flag as soon as the canceled command returns.
				broken.Store(true)
				cancel()
			}
		}
	}()
	return ctx, broken
}

// outputClosed reports whether standard output or standard error has lost its reader.
func outputClosed() bool {
	// With an empty event mask, poll reports only errors and hang-ups.
	outputs := []unix.PollFd{{Fd: int32(syscall.Stdout)}, {Fd: int32(syscall.Stderr)}}
	n, err := unix.Poll(outputs, 0)
	return err == nil && n > 0
}
