package commands

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
)

const root = "../../.."

// pages lists the documents whose commands are tested. The design pages have none.
// A command that appears on several pages runs only with the first,
// so pages on which one command uses the output of another must come first.
var pages = []string{
	"docs/contributing/formats.md",
	"docs/tutorials/experiment.md",
	"docs/research/scenarios.md",
	"docs/research/simulator.md",
	"docs/research/storm.md",
	"ordered/examples/subgroups/README.md",
	"README.md",
	"CONTRIBUTING.md",
	"SECURITY.md",
	"docs/operators/install.md",
	"docs/operators/switching.md",
	"docs/operators/maintenance.md",
	"docs/research/attacks.md",
	"docs/operators/backup.md",
	"docs/operators/audit.md",
	"docs/operators/recovery.md",
	"docs/operators/network.md",
	"docs/operators/ordered-delivery.md",
	"docs/operators/monitoring.md",
	"docs/operators/performance.md",
	"docs/research/benchmarks.md",
	"docs/operators/revisions.md",
	"docs/research/jepsen.md",
	"docs/operators/sidecar.md",
	"docs/operators/kubernetes.md",
	"docs/operators/rdma.md",
	"docs/operators/time-triggered.md",
	"docs/research/elections.md",
	"docs/research/coordination.md",
	"docs/contributing/invariants.md",
	"docs/differences.md",
	"docs/limits.md",
	"docs/operators/runbook.md",
	"docs/operators/messages.md",
	"docs/operators/upgrading.md",
	"docs/library/README.md",
	"docs/tutorials/partitions.md",
	"docs/contributing/etcd-bugs.md",
	"docs/research/link-models.md",
}

// shellTutorials lists the pages whose bash blocks TestTutorialsPrintWhatTheyShow runs as one script.
// Their other commands are tested like those of any page.
var shellTutorials = []string{"docs/tutorials/swap.md", "docs/tutorials/watch.md"}

// shellStep matches a bash block, and the text block with its output if one follows.
var shellStep = regexp.MustCompile("(?s)```bash\n(.*?)```(?:\\s*```text\n(.*?)```)?")

// targets returns a command for each target that make help lists.
func targets(t *testing.T) (all []command) {
	out, err := exec.CommandContext(t.Context(), "make", "-C", root, "help").Output()
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile(`(?m)^  (make \S+)`).FindAllStringSubmatch(string(out), -1) {
		all = append(all, parse(m[1]))
	}
	return all
}

// documentedCommands returns the commands of each page, and the targets under the name "make help".
func documentedCommands(t *testing.T) map[string][]command {
	all := map[string][]command{"make help": targets(t)}
	for _, p := range slices.Concat(pages, shellTutorials) {
		text, err := os.ReadFile(filepath.Join(root, p))
		if err != nil {
			t.Fatal(err)
		}
		if slices.Contains(shellTutorials, p) {
			text = shellStep.ReplaceAll(text, nil)
		}
		all[p] = extractCommands(string(text))
	}
	return all
}

// checkCovered returns an error unless TestDocumentedCommandsSucceed or CI runs the command.
func checkCovered(c command) error {
	s := sizeOf(c)
	if s == nil {
		return fmt.Errorf("no test runs %s: add an entry to sizes_test.go", c)
	}
	if s.by == "" {
		return checkSelectsTests(c)
	}
	return errors.Join(checkRunByCI(s.by), checkSelectsTests(c))
}

// Running the commands is a long test. This test notices at once a command that it would not run.
func TestEveryDocumentedCommandIsCovered(t *testing.T) {
	needed := map[*size]bool{}
	for page, commands := range documentedCommands(t) {
		for _, c := range commands {
			needed[sizeOf(c)] = true
			if err := checkCovered(c); err != nil {
				t.Errorf("%s: %v", page, err)
			}
		}
	}

	for i := range sizes {
		if !needed[&sizes[i]] {
			t.Errorf("the documentation no longer shows %s: remove its entry from sizes_test.go", sizes[i].of)
		}
	}
}
