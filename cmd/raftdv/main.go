package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/internal/doctor"
	"github.com/raftdv/dv/internal/version"
)

// What a shell reports for a program that Ctrl-C ended, and for one whose output nobody
// reads any more.
const (
	exitInterrupted = 130
	exitBrokenPipe  = 141
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	context.AfterFunc(ctx, stop) // a second signal ends it at once
	ctx, broken := endsWithPipe(ctx)
	err := newRootCmd().ExecuteContext(ctx)
	interrupted := ctx.Err() != nil
	stop()
	var exit exitError
	switch {
	case broken.Load():
		os.Exit(exitBrokenPipe)
	case err == nil:
	case errors.As(err, &exit):
		fmt.Fprintln(os.Stderr, "raftdv:", err)
		os.Exit(exit.code)
	case interrupted:
		fmt.Fprintln(os.Stderr, "raftdv: interrupted:", err)
		os.Exit(exitInterrupted)
	default:
		fmt.Fprintln(os.Stderr, "raftdv:", err)
		os.Exit(1)
	}
}

// endsWithPipe ends the context when the reader of the output has gone, as head does: a
// command has members and folders to clean up, and would be killed otherwise. Go reports
// broken sockets by the same signal, and members break them all the time: so the signal
// only says when to look.
func endsWithPipe(ctx context.Context) (context.Context, *atomic.Bool) {
	ctx, cancel := context.WithCancel(ctx)
	broken := new(atomic.Bool)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGPIPE)
	go func() {
		for range signals {
			if unread() {
				broken.Store(true)
				cancel()
			}
		}
	}()
	return ctx, broken
}

// unread says that nobody can read any more what is written to stdout or to stderr.
func unread() bool {
	output := []unix.PollFd{{Fd: int32(syscall.Stdout)}, {Fd: int32(syscall.Stderr)}}
	n, err := unix.Poll(output, 0) // asked for nothing, it reports errors and hang-ups
	return err == nil && n > 0
}

func newRootCmd() *cobra.Command {
	root := &cobra.Command{
		Use:           "raftdv",
		Short:         "Show, inspect and measure raft clusters on the raftdv transport",
		Version:       version.Version(),
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	root.AddCommand(newDemoCmd(), newStatusCmd(), newDashboardCmd(), newElectionsCmd(), newEvidenceCmd(), newBesideCmd(), newAttackCmd(), newJepsenCmd(), newBenchCmd(), newSimCmd(), newStormCmd(), newDoctorCmd(doctor.Run))
	return root
}
