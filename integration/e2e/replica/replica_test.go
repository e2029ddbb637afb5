package replica

import (
	"testing"
	"time"

	"github.com/raftdv/dv/internal/dev/sweep"
)

func TestHistoriesAreLinearizableWithStateInMemory(t *testing.T) { testHistories(t, false) }

func TestHistoriesAreLinearizableWithStateOnDisk(t *testing.T) { testHistories(t, true) }

func testHistories(t *testing.T, durable bool) {
	wanted := []string{"received snapshots", "starts from a snapshot", "confined commands", "backups"}
	if durable {
		wanted = append(wanted, "deaths in Restore")
		wanted = append(wanted, sweep.Size(nil, []string{"deaths in Apply", "deaths in Commit"})...)
	}

	for seed := range sweep.Size[uint64](1, 4) {
		s := setup{seed: seed, founders: 3, snapshotAfter: 3 << 10, chances: []float64{0, 0.5, 0.9}, durable: durable}
		r := execute(t, s, func(r *run) { r.injectFaults(sweep.Size(10, 50)) })
		if t.Failed() {
			return
		}

		t.Logf("seed %d: %d operations, %d with an unknown outcome; %v", seed, len(r.history.ops), r.history.unknown, r.counts)
		if found := r.violations(); len(found) > 0 {
			t.Errorf("seed %d has %d violations, the first of which is: %s", seed, len(found), found[0])
		}
		for _, what := range wanted {
			if r.counts[what] == 0 {
				t.Errorf("seed %d has had no %s", seed, what)
			}
		}
	}
}

// injectFaults crashes members the given number of times, between other faults and changes of members.
func (r *run) injectFaults(crashes int) {
	for r.counted("crashes") < crashes {
		switch r.counted("crashes") % 10 {
		case 1:
			r.interruptRestore(1) // This leaves the sender's position, and no data.
		case 8:
			r.interruptRestore(r.rand.IntN(restoreSteps + 2))
		case 2:
			r.replace() // This has three crashes.
		case 5:
			r.depose()
			r.crashSome()
		case 6:
			r.transfer()
			r.crashSome()
		case 7:
			r.network.Isolate(urlOf(r.pick(0)))
			r.pause(time.Second)
			r.crashSome()
		default:
			r.crashSome()
		}

		// A crash may also meet members that have only just started.
		if r.rand.IntN(4) > 0 {
			r.settle()
		}
		r.round.Add(1)
	}
}
