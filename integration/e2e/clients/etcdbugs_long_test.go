//go:build long

package clients

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// reproduction matches the last line of an item in the lists of bugs: a test and a part of its failure.
var reproduction = regexp.MustCompile("(?m)`(Test\\w+)`: `([^`]+)`$")

// A failure of this test can be good news: etcd may have fixed a bug, and a hook may be obsolete.
func TestStockEtcdHasTheDocumentedBugs(t *testing.T) {
	testenv.Require(t, testenv.Kernel(5, 8), testenv.RaceDetector())
	stock, err := cluster.Build(t.Context(), cluster.Etcd)
	if err != nil {
		t.Fatal(err)
	}

	page, err := os.ReadFile("../../../docs/contributing/etcd-bugs.md")
	if err != nil {
		t.Fatal(err)
	}
	rows := reproduction.FindAllStringSubmatch(string(page), -1)
	if len(rows) == 0 {
		t.Fatal("the page lists no reproductions")
	}

	for _, row := range rows {
		test, failure := row[1], row[2]
		t.Run(test, func(t *testing.T) {
			// Some of the bugs are races, which need several runs.
			command := exec.CommandContext(t.Context(), "go", "test", "-race", "-tags=e2e,etcdbugs",
				"-count=30", "-failfast", "-run=^"+test+"$", ".", "-etcd="+stock)
			output, err := command.CombinedOutput()
			t.Logf("%s\n%s", command, output)

			if err == nil || !strings.Contains(string(output), failure) {
				t.Errorf("the test did not fail with %q", failure)
			}
		})
	}
}
