//go:build apidiff

package released

import (
	"os/exec"
	"path"
	"regexp"
	"strings"
	"testing"
)

var (
	// change matches a line of apidiff's report, and the name that it concerns, such as ./fabric/udp.Config.
	change = regexp.MustCompile(`(?m)^- (.+?): (.*)$`)
	// forPrograms matches the part of the released package etcdhook that was not for the patched server.
	forPrograms = regexp.MustCompile(`^etcdhook\.(\(\*)?(Configure|Settings|FromEnviron|FromConfigFile|Usage|Retryable)\b`)
)

// This test has a build tag of its own, because it compiles the whole module. "make check" runs it.
func TestReleasedAPIRemains(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "go", "tool", "-modfile=internal/dev/tools/go.mod", "apidiff",
		"-m", "-incompatible", "internal/dev/released/testdata/api.zip", "github.com/raftdv/dv")
	cmd.Dir = root
	report, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd, err, report)
	}

	changelog := read(t, root+"/CHANGELOG.md")
	for _, c := range change.FindAllStringSubmatch(string(report), -1) {
		name, what := path.Base(c[1]), c[2]
		isHook := strings.HasPrefix(name, "etcdhook.") && !forPrograms.MatchString(name)
		if !isHook && len(unannounced(changelog, []string{name})) > 0 {
			t.Errorf("`%s` has changed incompatibly (%s): %s", name, what, remedy)
		}
	}
}
