package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/internal/base/printable"
	"github.com/raftdv/dv/internal/base/version"
)

// These exit codes follow the shell's convention of 128 plus the signal number.
const (
	ExitInterrupted = 130 // SIGINT
	exitBrokenPipe  = 141 // SIGPIPE
)

// An ExitError is an error that selects the exit code of the process.
type ExitError struct {
	Code int
	error
}

// Unwrap returns the underlying error.
func (e ExitError) Unwrap() error { return e.error }

// Exit returns an error that makes Main print err and exit with the given code. It returns nil if
// err is nil.
func Exit(code int, err error) error {
	if err == nil {
		return nil
	}
	return ExitError{Code: code, error: err}
}

// NewRoot returns the root command of a binary with the given subcommands.
func NewRoot(name, summary string, subcommands ...*cobra.Command) *cobra.Command {
	root := &cobra.Command{
		Use:           name,
		Short:         summary,
		Version:       version.Version(),
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	root.AddCommand(subcommands...)
	return root
}

// Main runs root and exits the process with a nonzero code if the command fails.
//
// The command's context is canceled by SIGINT, SIGTERM and SIGHUP, and when the reader of standard
// output or standard error closes its pipe, so that the command can clean up. A second signal
// terminates the process immediately.
func Main(root *cobra.Command) {
	// After the first signal, stop restores the default action for the second.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	context.AfterFunc(ctx, stop)
	ctx, brokenPipe := cancelOnBrokenPipe(ctx)

	err := root.ExecuteContext(ctx)
	interrupted := ctx.Err() != nil // before stop, which also cancels ctx
	stop()

	// An error can quote what a server has sent.
	stderr := printable.Writer{To: os.Stderr}

	var exit ExitError
	switch {
	case brokenPipe.Load():
		os.Exit(exitBrokenPipe)
	case err == nil:
	case errors.As(err, &exit):
		fmt.Fprintf(stderr, "%s: %v\n", root.Name(), err)
		os.Exit(exit.Code)
	case interrupted:
		fmt.Fprintf(stderr, "%s: interrupted: %v\n", root.Name(), err)
		os.Exit(ExitInterrupted)
	default:
		fmt.Fprintf(stderr, "%s: %v\n", root.Name(), err)
		os.Exit(1)
	}
}
