package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/raftdv/dv/internal/dev/testenv"
)

const (
	resultsDir = ".build/measure"
	// cleanUpTimeout is how long an interrupted benchmark has to remove its clusters.
	cleanUpTimeout = time.Minute
)

// measuredFiles is a pathspec of git for the files on which the results depend.
var measuredFiles = []string{"--", ".", ":!*.md", ":!*_test.go", ":!docs/images", ":!integration/release/measure"}

func main() {
	root := flag.String("root", "..", "root of the repository")
	commit := flag.String("commit", "", "measure nothing, and publish the results in this subdirectory of "+resultsDir)
	only := flag.String("only", "", "comma-separated groups of tables to renew (default all)")
	flag.Parse()
	log.SetFlags(log.Ltime)

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	if err := run(ctx, *root, *commit, *only); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, root, commit, only string) error {
	selected, err := parseScope(only)
	if err != nil {
		return err
	}

	if err := os.Chdir(root); err != nil {
		return err
	}
	if commit != "" {
		return selected.publish(commit)
	}

	commit, err = measuredCommit(ctx)
	if err := errors.Join(err, selected.checkMarkers()); err != nil {
		return err
	}

	if selected.needsRoot() {
		if err := checkMachine(selected.programs()); err != nil {
			return err
		}
	}

	build := []string{"go", "build", "-C", "integration", "-o", "../" + lab, "./cmd/raftdv-lab"}
	if selected.startsClusters() {
		build = []string{"make", "lab", "BIN=bin"}
	}

	log.Printf("building commit %s", commit)
	if out, err := command(ctx, build[0], build[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", strings.Join(build, " "), err, out)
	}
	if err := selected.runSteps(ctx, filepath.Join(resultsDir, commit)); err != nil {
		return fmt.Errorf("%w\nnothing was published: run the same command to resume", err)
	}
	return selected.publish(commit)
}

// measuredCommit returns the last commit that has changed measuredFiles. It fails if they have changed since.
func measuredCommit(ctx context.Context) (string, error) {
	git := func(args ...string) (string, error) {
		out, err := command(ctx, "git", slices.Concat(args, measuredFiles)...).CombinedOutput()
		if err != nil {
			return "", fmt.Errorf("git %s: %w: %s", args[0], err, out)
		}
		return strings.TrimRight(string(out), "\n"), nil
	}

	changes, err := git("status", "--porcelain")
	if err != nil {
		return "", err
	}
	if changes != "" {
		return "", fmt.Errorf("the results must belong to a commit: commit or remove these changes:\n%s", changes)
	}
	return git("log", "-1", "--format=%h", "--abbrev=8")
}

// checkMachine reports everything that the benchmarks need and this machine lacks.
func checkMachine(programs []string) error {
	var errs []error
	probed := map[string]bool{}
	needs := slices.Concat(testenv.Bridges(), testenv.TUN(), testenv.SlowDisks(), testenv.CPULimits(), testenv.Programs(programs...))
	for _, need := range needs {
		if probed[need.Name] {
			continue
		}
		probed[need.Name] = true

		if err := need.Probe(); err != nil {
			errs = append(errs, fmt.Errorf("the benchmarks need %s: %w", need.Name, err))
		}
	}
	return errors.Join(errs...)
}

// command returns a command that gets time to clean up when ctx is done.
func command(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, name, args...)
	// In the terminal's process group, the command would get a second signal after Ctrl-C.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = cleanUpTimeout
	return cmd
}
