package main

import (
	"os"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/ops/cli/clitest"
)

func TestMain(m *testing.M) {
	// The developer's settings for etcdctl must not affect the tests.
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "ETCDCTL_") {
			os.Unsetenv(name)
		}
	}
	clitest.Main(m, main)
}

func TestTextFromMembersIsEscaped(t *testing.T) {
	state := healthy()
	state.Fabrics[0].Name = "\x1b[2J"

	got := clitest.RunMain(t, t.TempDir(), "status", "--details", "--endpoints", serveStates(t, state).URL)
	if strings.Contains(got.Stdout+got.Stderr, "\x1b") || !strings.Contains(got.Stdout, `fabric \u001b[2J`) {
		t.Errorf("got %#v, want the fabric's name with an escaped control character", got)
	}
}

func TestHelpExamplesAreValidCommands(t *testing.T) {
	if n := clitest.CheckExamples(t, newRootCmd); n < 5 {
		t.Errorf("found %d examples, want at least 5", n)
	}
	for _, invalid := range []string{"bench", "status --wotch", "status --timeout=x", "evidence verify"} {
		if clitest.Parse(newRootCmd(), strings.Fields(invalid)...) == nil {
			t.Errorf("Parse(%q) succeeded, want an error", invalid)
		}
	}
}
