package testenv

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// A Requirement is a feature of the machine that a test depends on.
type Requirement struct {
	Name string
	// Probe returns nil if the requirement is met, or else an error that explains why not.
	Probe func() error
}

// hasVar is the environment variable that lists the requirements this machine must meet, separated
// by commas and named as in skip messages, or "all". A test fails instead of being skipped if a
// listed requirement is missing.
const hasVar = "RAFTDV_HAS"

// skip skips the test because the named requirements are missing, or fails it if hasVar lists one
// of them.
func skip(tb testing.TB, names []string, why string) {
	tb.Helper()
	has := strings.Split(os.Getenv(hasVar), ",")
	if slices.ContainsFunc(append(names, "all"), func(name string) bool { return slices.Contains(has, name) }) {
		tb.Fatalf("missing requirement although %s=%s declares it available: %s", hasVar, os.Getenv(hasVar), why)
	} else {
		tb.Skipf("SKIPPED: missing requirement: %s", why)
	}
}

// Require skips the test unless all the requirements are met.
func Require(tb testing.TB, all ...Requirement) {
	tb.Helper()
	if gone, why := missing(all); len(gone) > 0 {
		skip(tb, gone, why)
	}
}

// SkipOrFail ends a test after the code under test has reported, with the given reason, that it
// cannot run on this machine. It skips the test if one of the requirements is missing, and fails it
// otherwise.
func SkipOrFail(tb testing.TB, reason string, all ...Requirement) {
	tb.Helper()
	if gone, why := missing(all); len(gone) > 0 {
		skip(tb, gone, why+" ("+reason+")")
	} else {
		tb.Fatalf("the code under test refused to run although all requirements are met (%s): %s", names(all), reason)
	}
}

// missing returns the names of the requirements that are not met, and a description that includes
// their probes' errors.
func missing(all []Requirement) (gone []string, why string) {
	var reasons []string
	for _, n := range all {
		if err := n.Probe(); err != nil {
			gone = append(gone, n.Name)
			reasons = append(reasons, fmt.Sprintf("%s (%v)", n.Name, err))
		}
	}
	return gone, strings.Join(reasons, ", ")
}

func names(all []Requirement) string {
	list := make([]string, len(all))
	for i, n := range all {
		list[i] = n.Name
	}
	return strings.Join(list, ", ")
}

// runProbe runs cmd. If it fails, the error includes its output.
func runProbe(cmd *exec.Cmd) error {
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("%w: %s", err, strings.TrimSpace(string(out)))
	}
	return nil
}

// Root requires that the test runs as root.
func Root() Requirement {
	return Requirement{Name: "root", Probe: func() error {
		if uid := os.Geteuid(); uid != 0 {
			return fmt.Errorf("running as uid %d", uid)
		}
		return nil
	}}
}

// Programs requires that each of the named commands is in PATH.
func Programs(names ...string) []Requirement {
	all := make([]Requirement, len(names))
	for i, name := range names {
		all[i] = Requirement{Name: "the command " + name, Probe: func() error {
			_, err := exec.LookPath(name)
			return err
		}}
	}
	return all
}

// RaceDetector requires that the go command can build programs with -race, for which it needs cgo.
func RaceDetector() Requirement {
	return Requirement{Name: "the race detector", Probe: func() error {
		return runProbe(exec.Command("go", "build", "-race", "runtime/race"))
	}}
}

// Modules requires access to a Go module proxy. The probe lists the versions of a module, which the
// local module cache cannot answer.
func Modules() Requirement {
	return Requirement{Name: "a Go module proxy", Probe: func() error {
		return runProbe(exec.Command("go", "list", "-m", "-versions", "golang.org/x/sys"))
	}}
}

// Commit requires that the test runs in a clone of the repository that has the given commit.
func Commit(hash string) Requirement {
	return Requirement{Name: "the commit " + hash, Probe: func() error {
		if err := runProbe(exec.Command("git", "cat-file", "-e", hash+"^{commit}")); err != nil {
			return fmt.Errorf("%w; in a shallow clone, run git fetch --unshallow", err)
		}
		return nil
	}}
}

// IPv6 requires an IPv6 address on the loopback interface.
func IPv6() Requirement {
	return Requirement{Name: "IPv6 on the loopback interface", Probe: func() error {
		list, err := net.InterfaceAddrs()
		if err != nil {
			return err
		}

		for _, a := range list {
			if n, ok := a.(*net.IPNet); ok && n.IP.IsLoopback() && n.IP.To4() == nil {
				return nil
			}
		}
		return fmt.Errorf("no IPv6 loopback address among %v", list)
	}}
}

// LoopbackMTU requires a loopback interface with an MTU of at least the given number of bytes.
func LoopbackMTU(least int) Requirement {
	return Requirement{Name: fmt.Sprintf("a loopback MTU of at least %d bytes", least), Probe: func() error {
		list, err := net.Interfaces()
		if err != nil {
			return err
		}

		for _, i := range list {
			if i.Flags&net.FlagLoopback != 0 && i.MTU >= least {
				return nil
			}
		}
		return fmt.Errorf("no loopback interface with a large enough MTU among %+v", list)
	}}
}
