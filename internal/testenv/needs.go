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

// A Need is something that a test may need.
type Requirement struct {
	Name string
	// Probe returns nil if it is there, and else what it met.
	Probe func() error
}

// hasVar names what is here for sure, separated by commas and as skips name it, or all: a test that misses it fails.
const hasVar = "RAFTDV_HAS"

// skip ends a test for want of what names are of.
func skip(tb testing.TB, names []string, why string) {
	tb.Helper()
	has := strings.Split(os.Getenv(hasVar), ",")
	if slices.ContainsFunc(append(names, "all"), func(name string) bool { return slices.Contains(has, name) }) {
		tb.Fatalf("missing here, while %s=%s says that it is there: %s", hasVar, os.Getenv(hasVar), why)
	} else {
		tb.Skipf("SKIPPED: missing here: %s", why)
	}
}

// Require skips the test unless all that it needs is there.
func Require(tb testing.TB, all ...Requirement) {
	tb.Helper()
	if gone, why := missing(all); len(gone) > 0 {
		skip(tb, gone, why)
	}
}

// SkipOrFail takes what the code under test said when it refused to run here: the
// test is skipped if something is missing, and fails if nothing is.
func SkipOrFail(tb testing.TB, reason string, all ...Requirement) {
	tb.Helper()
	if gone, why := missing(all); len(gone) > 0 {
		skip(tb, gone, why+" ("+reason+")")
	} else {
		tb.Fatalf("refused, and nothing that it needs is missing here (%s): %s", names(all), reason)
	}
}

// SkipIfShort skips a test that takes long if -short is set.
func SkipIfShort(tb testing.TB, what string) {
	tb.Helper()
	if testing.Short() {
		skip(tb, []string{"time"}, "time (-short is set, and the test "+what+")")
	}
}

// missing returns the names of what is missing, and what their probes met.
func missing(all []Requirement) (gone []string, why string) {
	var met []string
	for _, n := range all {
		if err := n.Probe(); err != nil {
			gone, met = append(gone, n.Name), append(met, fmt.Sprintf("%s (%v)", n.Name, err))
		}
	}
	return gone, strings.Join(met, ", ")
}

func names(all []Requirement) string {
	list := make([]string, len(all))
	for i, n := range all {
		list[i] = n.Name
	}
	return strings.Join(list, ", ")
}

// Root is being root.
func Root() Requirement {
	return Requirement{"root", func() error {
		if uid := os.Geteuid(); uid != 0 {
			return fmt.Errorf("the user is %d", uid)
		}
		return nil
	}}
}

// Programs are programs in the PATH, one need each.
func Programs(names ...string) []Requirement {
	all := make([]Requirement, len(names))
	for i, name := range names {
		all[i] = Requirement{"the program " + name, func() error {
			_, err := exec.LookPath(name)
			return err
		}}
	}
	return all
}

// Modules is a source of Go modules. Versions of a module are asked for, which no cache
// on this machine holds.
func Modules() Requirement {
	return Requirement{"a source of Go modules", func() error {
		out, err := exec.Command("go", "list", "-m", "-versions", "golang.org/x/sys").CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, strings.TrimSpace(string(out)))
		}
		return nil
	}}
}

// IPv6 is a loopback interface with an IPv6 address.
func IPv6() Requirement {
	return Requirement{"IPv6 on the loopback interface", func() error {
		list, err := net.InterfaceAddrs()
		if err != nil {
			return err
		}
		for _, a := range list {
			if n, ok := a.(*net.IPNet); ok && n.IP.IsLoopback() && n.IP.To4() == nil {
				return nil
			}
		}
		return fmt.Errorf("addresses are %v", list)
	}}
}

// LoopbackMTU is a loopback interface that takes so many bytes at once.
func LoopbackMTU(least int) Requirement {
	return Requirement{fmt.Sprintf("a loopback interface that takes %d bytes", least), func() error {
		list, err := net.Interfaces()
		if err != nil {
			return err
		}
		for _, i := range list {
			if i.Flags&net.FlagLoopback != 0 && i.MTU >= least {
				return nil
			}
		}
		return fmt.Errorf("interfaces are %+v", list)
	}}
}
