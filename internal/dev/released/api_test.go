//go:build apidiff

package released

import (
	"os"
	"os/exec"
	"path"
	"path/filepath"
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

// unpackAPI returns the path of a file that describes the released API.
func unpackAPI(t *testing.T) string {
	archive, err := exec.CommandContext(t.Context(), "xz", "--decompress", "--stdout", "testdata/api.zip.xz").Output()
	if err != nil {
		t.Fatalf("%v: is xz-utils installed?", err)
	}

	file := filepath.Join(t.TempDir(), "api.zip")
	if err := os.WriteFile(file, archive, 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// This test has a build tag of its own, because it compiles the whole module. "make check" runs it.
func TestReleasedAPIRemains(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "go", "tool", "-modfile=internal/dev/tools/go.mod", "apidiff",
		"-m", "-incompatible", unpackAPI(t), "github.com/raftdv/dv")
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
