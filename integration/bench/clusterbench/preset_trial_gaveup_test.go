package clusterbench

import (
	"fmt"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/core/election"
	memberstatus "github.com/raftdv/dv/raftdv/status"
)

func TestEachElectionThatArbitersGaveUpCountsOnce(t *testing.T) {
	// The timeline lasts from second 10 to second 20.
	from := time.Date(2026, time.May, 1, 12, 0, 10, 0, time.UTC)
	until := from.Add(10 * time.Second)

	line := func(second int, kind election.EventKind, term uint64, reason string) string {
		e := memberstatus.Event{Election: &memberstatus.ElectionEvent{Kind: kind.String(), Term: term, Reason: reason}}
		return fmt.Sprintf(`{"ts":"2026-05-01T12:00:%02d.000001Z","msg":"election: %v"}`+"\n", second, &e)
	}
	gaveUp := func(second int) string { return line(second, election.EventGaveUp, 2, "") }
	abstained := func(reason string) string { return line(16, election.EventAbstained, 3, reason) }
	elected := line(15, election.EventElected, 3, "")

	for name, tt := range map[string]struct {
		logs []string
		want int
	}{
		"a late member":    {logs: []string{gaveUp(11) + elected, gaveUp(16)}, want: 1},
		"two elections":    {logs: []string{gaveUp(11) + elected + gaveUp(16)}, want: 2},
		"before and after": {logs: []string{gaveUp(9) + gaveUp(21)}, want: 0},
		"slow campaign":    {logs: []string{abstained("slow campaign")}, want: 1},
		"backing off":      {logs: []string{abstained("backing off")}, want: 1},
		"other abstention": {logs: []string{abstained("learner")}, want: 0},
	} {
		elections := givenUp{}
		for _, log := range tt.logs {
			if err := elections.add([]byte(log), from, until); err != nil {
				t.Fatal(err)
			}
		}
		if len(elections) != tt.want {
			t.Errorf("%s: counted %d elections, want %d", name, len(elections), tt.want)
		}
	}
}
