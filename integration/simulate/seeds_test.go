package simulate

import (
	"testing"

	"github.com/raftdv/dv/internal/election"
)

// Seeds that failed once, with the faults that they need for it.
func TestSeedsThatFailed(t *testing.T) {
	for name, cfg := range map[string]Config{
		// The simulation was wrong: a campaign of a member that insists is lost without
		// an event of its own.
		"a campaign lost in silence": {Seed: 200204, Only: []int{5, 6, 10}},
		// So it was: a delayed row of a process that had ended came when others had passed
		// on one of the next.
		"a row of a former life": {Seed: 250036, Members: 7, Only: []int{0, 1, 2, 4, 5, 15}},
		// So it was: a member said in the first row of a view that it had a frame, before
		// the checks had looked.
		"a frame that was here before its view": {Seed: 250212, Only: []int{1, 3, 5, 7, 9, 10, 14, 15}},
		// B1: all who decided a view had restarted, and knew nothing of what a member
		// that they left out had passed.
		"forgotten promises, a pause":      {Seed: 200041, Only: []int{3, 5, 15}},
		"forgotten promises, one link":     {Seed: 200050, Only: []int{4, 10, 14, 15}},
		"forgotten promises, two faults":   {Seed: 200172, Only: []int{5, 7}},
		"forgotten promises, a split":      {Seed: 200217, Only: []int{1, 2, 3}},
		"forgotten promises, five members": {Seed: 200227, Members: 5, Only: []int{8, 9, 11, 15}},
		// The check was wrong: a disk went back, and got a later leader's entries before anybody had been asked.
		"mended before anybody knew": {Seed: 201404, Disks: 2, OneRoundTrip: true, Claims: true, Only: []int{4, 14, 30, 31}},
		// So it was: a member campaigned alone and forgot it, and the only one who had heard of that crashed.
		"campaigns that nobody knows of": {Seed: 600450, Disks: 2, OneRoundTrip: true, Claims: true, Only: []int{0, 1, 2, 14, 30, 31}},
		// The simulation was wrong: one operator added a member again and again that another one removed.
		"two operators": {Seed: 600365, Disks: 2, OneRoundTrip: true, Claims: true, Only: []int{2, 3}},
		// So it was: a member that was not mended started again while the one that had to name it took no frames.
		"no gap between faults": {Seed: 730258, Disks: 2, OneRoundTrip: true, Claims: true, Only: []int{1, 6, 7, 8, 14, 30, 31}},
		// So it was: a frame for two followers was refused for one, and the engine never heard of the other one's ack.
		"refused for one of two": {Seed: 910449, Disks: 2, OneRoundTrip: true, Claims: true, Only: []int{0, 2, 5, 14, 30, 31}},
		// The check was wrong: while a member that forgot was down, all who knew of that were replaced.
		"all who knew were replaced": {Seed: 990283, Disks: 2, OneRoundTrip: true, Claims: true, Only: []int{3, 4, 8, 30, 31}},
	} {
		t.Run(name, func(t *testing.T) {
			cfg.Elections, cfg.Relays, cfg.Failovers = election.On, true, 2
			if r := run(t, cfg); r.Failed() {
				t.Errorf("%v", r.Failures)
			}
		})
	}
}
