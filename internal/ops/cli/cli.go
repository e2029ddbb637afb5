package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/internal/base/printable"
	"github.com/raftdv/dv/internal/base/version"
)

// ExitUsage is the exit code of every command for a wrong command line. It is EX_USAGE of sysexits.h,
// and no verdict may use it.
const ExitUsage = 64

// These exit codes follow the shell's convention of 128 plus the signal number.
const (
	ExitInterrupted = 130 // SIGINT
	exitBrokenPipe  = 141 // SIGPIPE
)

// urlPassword matches a URL up to the end of its password, even if that is not escaped properly. Its group precedes the
// password.
var urlPassword = regexp.MustCompile(`(://[^:/\s]*:)\S*@`)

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

// Usage marks err as a mistake in the command line, or in an input that it names. It returns nil if err is nil.
func Usage(err error) error { return Exit(ExitUsage, err) }

// UsageUnlessBindFailed is like Usage for an error that can come from [net.Listen]. It does not mark the failure of
// a system call, as for a port that is in use, because the same command line may work later.
func UsageUnlessBindFailed(err error) error {
	if _, failed := errors.AsType[*os.SyscallError](err); failed {
		return err
	}
	return Usage(err)
}

// RequireFiles is a PreRunE function for a command whose arguments must be existing files or directories.
func RequireFiles(_ *cobra.Command, paths []string) error {
	for _, path := range paths {
		if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}

// Complete makes shell completion offer the values for a flag of cmd. In a list, it completes the text after
// the last comma. It exits the process if cmd has no such flag.
func Complete(cmd *cobra.Command, flag string, values ...string) {
	complete := func(_ *cobra.Command, _ []string, typed string) (offers []string, _ cobra.ShellCompDirective) {
		listed := typed[:strings.LastIndex(typed, ",")+1]
		for _, value := range values {
			offers = append(offers, listed+value)
		}
		return offers, cobra.ShellCompDirectiveNoFileComp
	}
	cobra.CheckErr(cmd.RegisterFlagCompletionFunc(flag, complete))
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

// Main runs root and exits the process with a nonzero code if the command fails. Any error that
// precedes the command's RunE function is a usage error.
//
// The command's context is canceled by SIGINT, SIGTERM and SIGHUP, and when the reader of standard
// output or standard error closes its pipe, so that the command can clean up. A second signal
// terminates the process immediately.
func Main(root *cobra.Command) {
	// After the first signal, stop restores the default action for the second.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	context.AfterFunc(ctx, stop)
	ctx, brokenPipe := cancelOnBrokenPipe(ctx)

	started := false
	root.InitDefaultCompletionCmd()
	recordStart(root, &started)

	err := root.ExecuteContext(ctx)
	interrupted := ctx.Err() != nil // before stop, which also cancels ctx
	stop()
	if !started {
		err = Usage(err)
	}

	report := func(prefix string) {
		// An error can quote what a server has sent, or a wrong argument.
		text := urlPassword.ReplaceAllString(err.Error(), "${1}xxxxx@")
		fmt.Fprintf(printable.Writer{To: os.Stderr}, "%s: %s%s\n", root.Name(), prefix, text)
	}

	var exit ExitError
	switch {
	case brokenPipe.Load():
		os.Exit(exitBrokenPipe)
	case err == nil:
	case errors.As(err, &exit):
		report("")
		os.Exit(exit.Code)
	case interrupted:
		report("interrupted: ")
		os.Exit(ExitInterrupted)
	default:
		report("")
		os.Exit(1)
	}
}

// recordStart makes every command below parent set *started when its RunE function begins.
func recordStart(parent *cobra.Command, started *bool) {
	for _, cmd := range parent.Commands() {
		run := cmd.RunE
		if run == nil {
			// Without a function, cobra would print the help and succeed even for an unknown subcommand.
			run = func(*cobra.Command, []string) error { return cmd.Help() }
		}

		cmd.RunE = func(_ *cobra.Command, args []string) error {
			*started = true
			return run(cmd, args)
		}
		recordStart(cmd, started)
	}
}
