package schedule

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/dustin/go-humanize"
)

const guide = "../../../docs/operators/time-triggered.md"

func checkGuideContains(t *testing.T, want string) {
	t.Helper()
	page, err := os.ReadFile(guide)
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(page), want) {
		t.Errorf("%s must contain this text:\n%s", guide, want)
	}
}

func TestGuideShowsWhatTheCommandPrints(t *testing.T) {
	var output strings.Builder
	if err := mustNew(t, 3, Gbit).Write(&output); err != nil {
		t.Fatal(err)
	}
	beginning, _, _ := strings.Cut(output.String(), "\n# On member 2")

	checkGuideContains(t, "raftdv schedule --members=3 --rate=1Gbit --clock-error=5us\n")
	checkGuideContains(t, "```text\n"+beginning+"```\n")
}

func TestOutputNeverAdvisesRaisingRequestLimit(t *testing.T) {
	var output strings.Builder
	if err := mustNew(t, 3, 10*Gbit).Write(&output); err != nil {
		t.Fatal(err)
	}

	if strings.Contains(output.String(), "--max-request-bytes") {
		t.Errorf("the output advises a limit although etcd's default fits:\n%s", &output)
	}
}

func TestGuideTableShowsTheComputedBounds(t *testing.T) {
	table := "| --- |\n"
	for _, rate := range []Rate{100 * Mbit, Gbit} {
		for _, members := range []int{3, 5} {
			s := mustNew(t, members, rate)
			table += fmt.Sprintf("| %v | %d | %s µs | %s µs | %v | %d KiB |\n", rate, members,
				humanize.Comma(s.Delivery(1).Microseconds()), humanize.Comma(s.LoadedDelivery().Microseconds()),
				s.Capacity(), s.LargestValue()/valueUnit)
		}
	}
	checkGuideContains(t, table+"\n")
}
