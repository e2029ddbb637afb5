package clitest

import (
	"bytes"
	"errors"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/internal/ops/cli"
)

// RunMainEnv is the environment variable that makes a test binary run its main function instead of
// its tests.
const RunMainEnv = "RAFTDV_TEST_AS_MAIN"

// Main is called from TestMain. It runs main if RunMainEnv is set, and the tests otherwise.
func Main(m *testing.M, main func()) {
	if os.Getenv(RunMainEnv) != "" {
		main()
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// Command returns a command that runs the test binary's main function in dir.
func Command(t *testing.T, dir string, args ...string) *exec.Cmd {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	cmd := exec.CommandContext(t.Context(), self, args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), RunMainEnv+"=1")
	return cmd
}

// A Result is the exit code and the output of a process.
type Result struct {
	Code   int
	Stdout string
	Stderr string
}

// RunMain runs the test binary's main function in dir and waits for the process to exit.
func RunMain(t *testing.T, dir string, args ...string) Result {
	t.Helper()
	return Run(t, Command(t, dir, args...))
}

// Run runs cmd and waits for it to exit. A nonzero exit code does not fail the test.
func Run(t *testing.T, cmd *exec.Cmd) Result {
	t.Helper()
	return Start(t, cmd)()
}

// Start starts cmd and returns a function that waits for it to exit.
func Start(t *testing.T, cmd *exec.Cmd) (wait func() Result) {
	t.Helper()
	var stdout, stderr bytes.Buffer
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	if err := cmd.Start(); err != nil {
		t.Fatalf("%s: %v", cmd, err)
	}

	return func() Result {
		t.Helper()
		if err := cmd.Wait(); err != nil && !errors.As(err, new(*exec.ExitError)) {
			t.Fatalf("%s: %v", cmd, err)
		}
		return Result{Code: cmd.ProcessState.ExitCode(), Stdout: stdout.String(), Stderr: stderr.String()}
	}
}

// Parse returns an error unless args name a subcommand of root with valid flags and a valid number
// of arguments. It does not run the subcommand.
func Parse(root *cobra.Command, args ...string) error {
	cmd, rest, err := root.Find(args)
	if err != nil {
		return err
	}
	if err := cmd.ParseFlags(rest); err != nil {
		return err
	}
	return cmd.ValidateArgs(cmd.Flags().Args())
}

var quoted = regexp.MustCompile(`"[^"]*"`)

// CheckExamples checks that every example in the help texts is a valid command line, and returns the
// number of examples.
func CheckExamples(t *testing.T, newRoot func() *cobra.Command) (examples int) {
	var walk func(*cobra.Command)
	walk = func(cmd *cobra.Command) {
		for line := range strings.Lines(cmd.Example) {
			// As in a shell, a comment is dropped and a quoted argument is one word.
			line, _, _ = strings.Cut(line, " #")
			words := strings.Fields(quoted.ReplaceAllString(line, "x"))
			if err := Parse(newRoot(), words[1:]...); err != nil || words[0] != cmd.Root().Name() {
				t.Errorf("invalid example %q: %v", line, err)
			}
			examples++
		}

		for _, sub := range cmd.Commands() {
			walk(sub)
		}
	}

	walk(newRoot())
	return examples
}

// CheckUsageErrors checks that the test binary's main function exits with cli.ExitUsage for each command line in
// cases, and prints the text that it maps to. It also passes an unknown flag, and an unknown argument or
// subcommand, to root and every visible command below it.
func CheckUsageErrors(t *testing.T, root *cobra.Command, cases map[string]string) {
	t.Helper()
	check := func(line, want string) {
		t.Helper()
		got := RunMain(t, t.TempDir(), strings.Fields(line)...)
		if got.Code != cli.ExitUsage {
			t.Errorf("%s: exit code %d, want %d: %s", line, got.Code, cli.ExitUsage, got.Stderr)
		}
		if !strings.Contains(got.Stderr, want) {
			t.Errorf("%s: the error %q does not contain %q", line, got.Stderr, want)
		}
	}

	for line, want := range cases {
		check(line, want)
	}

	var walk func(cmd *cobra.Command, path string)
	walk = func(cmd *cobra.Command, path string) {
		check(path+" --unheard-of", "unknown flag")
		check(path+" unheard/of", "") // It is not even the name of a file that could be created.
		for _, sub := range cmd.Commands() {
			if !sub.Hidden {
				walk(sub, path+" "+sub.Name())
			}
		}
	}
	walk(root, "")
	check("completion unheard-of", "unknown command")
}

// CheckCompletions checks that shell completion offers, for each unfinished command line in cases, the word
// that it maps to.
func CheckCompletions(t *testing.T, newRoot func() *cobra.Command, cases map[string]string) {
	t.Helper()
	for line, want := range cases {
		var out strings.Builder
		root := newRoot()
		root.SetOut(&out)
		root.SetErr(io.Discard)
		root.SetArgs(append([]string{cobra.ShellCompNoDescRequestCmd}, strings.Split(line, " ")...))
		if err := root.Execute(); err != nil {
			t.Fatal(err)
		}

		if offers := strings.Fields(out.String()); !slices.Contains(offers, want) {
			t.Errorf("%q is completed with %q, want %q among them", line, offers, want)
		}
	}
}
