//go:build e2e

package simulate

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/dev/sweep"
)

// A writeCost describes the writes of one simulation, which go to random members.
type writeCost struct {
	latency time.Duration // the median
	bytes   uint64        // on the network, for each write
	pause   time.Duration // the longest outage
}

// costLab returns an experiment on a named model of a link, or on Ethernet with the given round trip.
func costLab(t *testing.T, link string, steps ...timeline.Step) Lab {
	lab := labOf(t, steps...)
	lab.WarmUp = 3500 * time.Millisecond
	lab.Rate = 100
	lab.Size = 256

	if roundTrip, err := time.ParseDuration(link); err == nil {
		lab.Link.Faults = sim.Faults{Delay: roundTrip / 2}
		lab.Link.Medium.Unsynchronised = false
		return lab
	}

	model, err := sim.ModelByName(link)
	if err != nil {
		t.Fatal(err)
	}
	lab.Link = model
	return lab
}

func measureWrites(t *testing.T, lab Lab, seed uint64, members int, ordered bool) writeCost {
	t.Helper()
	cfg := Config{
		Seed:     seed,
		Members:  members,
		Duration: 1500 * time.Millisecond,
		Options:  engine.Defaults(),
	}
	cfg.Ordered = ordered

	var c *cluster
	cfg.hooks.beforeFault = func(running *cluster) { c = running }

	r, err := RunLab(cfg, lab)
	if err != nil {
		t.Fatal(err)
	}
	if len(r.Failures) > 0 || r.Acked == 0 {
		t.Fatalf("%d writes were acknowledged, and these checks failed: %v", r.Acked, r.Failures)
	}

	// An order that is not used would cost nothing.
	if ordered && (c.report.OrderedMessages < c.report.Acked || c.report.BypassEpisodes > 0) {
		t.Errorf("%d writes took %d ordered messages and %d episodes of bypassing",
			c.report.Acked, c.report.OrderedMessages, c.report.BypassEpisodes)
	}

	var latencies []time.Duration
	for _, call := range c.clients.calls {
		if call.at > lab.WarmUp && call.took > 0 {
			latencies = append(latencies, call.took)
		}
	}
	return writeCost{latency: median(latencies), bytes: r.Bytes / uint64(r.Acked), pause: r.Outages.Longest}
}

func median(ds []time.Duration) time.Duration {
	slices.Sort(ds)
	return ds[len(ds)/2]
}

func TestOrderedWriteCostsLittleMoreThanDirectWrite(t *testing.T) {
	for _, link := range []string{"1ms", "20ms", "tte", "data-vortex"} {
		for _, members := range []int{3, 5} {
			t.Run(fmt.Sprintf("%s/members=%d", link, members), func(t *testing.T) {
				lab := costLab(t, link)
				direct := measureWrites(t, lab, 1, members, false)
				ordered := measureWrites(t, lab, 1, members, true)
				t.Logf("direct: %v and %d bytes; ordered: %v and %d bytes",
					direct.latency, direct.bytes, ordered.latency, ordered.bytes)

				if limit := direct.latency * 115 / 100; ordered.latency > limit {
					t.Errorf("an ordered write takes %v, want at most %v", ordered.latency, limit)
				}
				if limit := 2 * direct.bytes; ordered.bytes > limit {
					t.Errorf("an ordered write needs %d bytes, want at most %d", ordered.bytes, limit)
				}
			})
		}
	}
}

// The vote requests wait for a view without the leader, which takes two round trips and two syncs.
func TestOrderedDeliveryProlongsFailoverByAtMostOneViewChange(t *testing.T) {
	const (
		seeds     = 5
		roundTrip = 20 * time.Millisecond
		sync      = 2 * time.Millisecond
	)

	for _, members := range sweep.Size([]int{3}, []int{3, 5}) {
		t.Run(fmt.Sprint("members=", members), func(t *testing.T) {
			lab := costLab(t, roundTrip.String(), crashLeaderStep)
			pause := func(ordered bool) time.Duration {
				var pauses []time.Duration
				for seed := range uint64(seeds) {
					pauses = append(pauses, measureWrites(t, lab, seed+1, members, ordered).pause)
				}
				return median(pauses)
			}

			direct := pause(false)
			ordered := pause(true)
			t.Logf("writes pause for %v with direct and for %v with ordered delivery", direct, ordered)
			if limit := direct + 2*(roundTrip+sync); ordered > limit {
				t.Errorf("writes pause for %v, want at most %v", ordered, limit)
			}
		})
	}
}
