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
