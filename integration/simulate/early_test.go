package simulate

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/dev/sweep"
)

// The test measures the latency of puts and gets at followers in round trips, with and without
// early commit.
func TestEarlyCommitSavesRoundTrips(t *testing.T) {
	const roundTrip = 50 * time.Millisecond
	all := []struct {
		members   int
		on        bool
		puts, get float64
	}{
		{members: 3, on: false, puts: 2, get: 2},
		{members: 3, on: true, puts: 1, get: 1},
		{members: 5, on: false, puts: 2, get: 2},
		{members: 5, on: true, puts: 1.5, get: 1},
	}
	for _, want := range sweep.Size(all[:2], all) {
		t.Run(fmt.Sprintf("%d members, %v", want.members, want.on), func(t *testing.T) {
			cfg := Config{
				Seed:    1,
				Members: want.members,
				Options: Options{Elections: election.On, EarlyCommit: want.on, QuorumReads: want.on},
				Only:    []int{},
			}
			cfg.hooks.network = func(c *sim.Config) { c.Faults = sim.Faults{Delay: roundTrip / 2} }

			defer seedEntropy(stream(cfg.Seed, streamRaft))()
			c, err := newCluster(cfg)
			if err != nil {
				t.Fatal(err)
			}
			c.run()
			if len(c.report.Failures) > 0 {
				t.Fatal(c.report.Failures)
			}

			var puts, gets []time.Duration
			for _, call := range c.clients.calls {
				switch {
				case call.end == 0 || call.by == c.leader():
				case call.put:
					puts = append(puts, call.took)
				default:
					gets = append(gets, call.took)
				}
			}

			for what, took := range map[string][]time.Duration{"put": puts, "get": gets} {
				slices.Sort(took)
				n := want.get
				if what == "put" {
					n = want.puts
				}

				median := took[len(took)/2]
				least := time.Duration(n * float64(roundTrip))
				most := time.Duration((n + 0.2) * float64(roundTrip))
				if median < least || median > most {
					t.Errorf("a %s by a follower takes %v, want %v round trips of %v", what, median, n, roundTrip)
				} else {
					t.Logf("a %s by a follower takes %v", what, median)
				}
			}
		})
	}
}
