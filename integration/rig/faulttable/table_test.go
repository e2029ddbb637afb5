package faulttable

import (
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/timeline"
)

func TestTableShowsOnlyTheTimesThatAFaultHasReached(t *testing.T) {
	for failure, want := range map[timeline.Failure]string{
		"":                    "1.00 2.50 syncs are slow",
		timeline.NoEffect:     "1.00 2.50 no effect: why",
		timeline.NotHealed:    "1.00 – not healed: why",
		timeline.NotRecovered: "1.00 – not recovered: why",
		timeline.NotInjected:  "– – not injected: why",
	} {
		r := timeline.Record{
			Fault: "slow-disk all", Parameters: "by 5ms", Victims: []string{"m1", "m2"}, Count: 3,
			Begin: time.Second, Healed: 2500 * time.Millisecond, Observed: []string{"syncs are slow"},
		}
		if failure != "" {
			r.Fail(failure, "why")
		}

		var text strings.Builder
		if err := Write(&text, []timeline.Record{r}); err != nil {
			t.Fatal(err)
		}
		got := strings.Join(strings.Fields(text.String()), " ")
		if want = "slow-disk all by 5ms, 3 times m1, m2 " + want; !strings.HasSuffix(got, want) {
			t.Errorf("got %q, want it to end with %q", got, want)
		}
	}
}

func TestTextStaysText(t *testing.T) {
	const hostile = `"><script>`
	one := []string{hostile}
	r := timeline.Record{Fault: hostile, Parameters: hostile, Victims: one, Observed: one, Problem: hostile}

	page, err := Table{Headings: one, Rows: []Row{{Record: r, Link: hostile, Cells: one}}}.HTML()
	if err != nil || strings.Contains(string(page), "<script") || strings.Count(string(page), "&lt;script") != 7 {
		t.Errorf("HTML() = %s, %v, want seven escaped texts", page, err)
	}
}
