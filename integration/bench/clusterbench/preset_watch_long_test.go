//go:build long

package clusterbench

import (
	"testing"

	"github.com/raftdv/dv/internal/dev/testenv"
)

func TestWatchMeasuresEveryRowOnBothDisks(t *testing.T) {
	testenv.Require(t, testenv.SlowDisks()...)

	cfg := DefaultWatch()
	cfg.Programs = programs(t)
	cfg.Dir = ""       // The default is a tmpfs.
	cfg.History = 1500 // Stock etcd needs two batches for these.
	cfg.Turns = 1

	rows := WatchRows()
	got := results(t, RunWatch, cfg)
	if want := len(cfg.Disks) * len(rows); len(got) != want {
		t.Fatalf("got %d results, want %d", len(got), want)
	}

	for i, r := range got {
		row := rows[i%len(rows)]
		if r.Name != row.Name+", "+cfg.Disks[i/len(rows)] || len(r.Ratio) == 0 {
			t.Errorf("unexpected result of %v: %+v", row, r)
		}
		for metric := range watchGoals[row.Name] {
			if r.Ratio[metric].Median <= 0 {
				t.Errorf("%s: %s was not measured", r.Name, metric)
			}
		}
	}
}
