package storm

import (
	"fmt"
	"math"
	"os"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/sweep"
)

// The three seconds before the crash are no part of the election, and the slower writes after it are no outage.
func TestLossOfASiteIsMeasuredFromTheCrash(t *testing.T) {
	example, err := os.ReadFile("scenarios/two-sites.yaml")
	if err != nil {
		t.Fatal(err)
	}
	s := mustParse(t, string(example))

	where := map[string]string{"transport": "dv", "far": "42ms", "event": "crash"}
	selection := Selection{Where: where, Seeds: sweep.Size(3, s.Seeds)}
	sum := summarize(t, s, t.TempDir(), selection, s.Simulate)
	cell := s.SelectedCells(selection)[0]

	election := sum.values(Simulated, cell, "time_to_leader").Stat("p50")
	if inRange := election >= 160 && election <= 185; !inRange {
		t.Errorf("the election took %v ms, want about 172", election)
	}

	// A difference of medians would compare different trials.
	further := sum.values(Simulated, cell, "downtime")
	for i, longest := range sum.values(Simulated, cell, "unavailable") {
		further[i] -= longest
	}
	if got := further.Stat("p50"); got != 0 {
		t.Errorf("the median trial has %v ms of further outages, want none", got)
	}
}

// With one member in each site, rtt applies to no link. Handshakes, retransmissions, relays and the notice
// of an exit must all follow the distances instead.
func TestRoundTripWithinSitesDoesNotAffectLinksBetweenThem(t *testing.T) {
	const tolerance = 0.01
	timelines := []string{"{fault: kill, target: m1}", "{fault: cut, target: m1<->m2}, {fault: stall-disk, target: m3}"}

	for _, step := range timelines {
		s := mustParse(t, `
name: apart
matrix: {rtt: [1ms, 100ms], suspect_after: 400ms}
sites: {a: m1, b: m2, c: m3}
distances: {a<->b+c: 100ms, b<->c: 100ms}
first_leader: m1
duration: 2s
seeds: {count: 3}
timeline: [`+step+"]")
		sum := summarize(t, s, t.TempDir(), Selection{}, s.Simulate)

		for _, metric := range []string{"downtime", "bytes_per_op"} {
			got := sum.values(Simulated, 0, metric).Stat("mean")
			want := sum.values(Simulated, 1, metric).Stat("mean")
			if isClose := math.Abs(got-want) <= tolerance*want; !isClose {
				t.Errorf("%s: %s is %v, want about %v", step, metric, got, want)
			}
		}
	}
}

func TestDelayThatImitatesDistanceIsRefused(t *testing.T) {
	const crash = "{at: 3s, fault: crash, target: m1}"
	tests := []struct {
		steps   string
		refused bool
	}{
		{steps: "{fault: delay, target: m1+m2<->m3, delay: 5ms}, " + crash, refused: true},
		{steps: "{fault: delay, target: m3, delay: 5ms, for: 5s}, " + crash},
		{steps: "{fault: delay, target: leader, delay: 5ms}, " + crash},
		{steps: "{fault: delay, target: m3, delay: 5ms}"},
	}

	for _, tt := range tests {
		s := mustParse(t, "name: delays\ntimeline: ["+tt.steps+"]")
		for side := range sides {
			err := s.CheckSupported(Selection{Side: side})
			refused := err != nil && strings.Contains(err.Error(), "sites and distances")
			if refused != tt.refused {
				t.Errorf("%s (%v): the error is %v, want a refusal: %v", tt.steps, side, err, tt.refused)
			}
		}
	}
}

func TestSitesAndFirstLeaderReachRealProcesses(t *testing.T) {
	s := mustParse(t, `
name: sites
sites: {near: m1+m3, far: m2}
distances: {near<->far: 40ms}
first_leader: m2
timeline: [{fault: cut, target: near->far}, {fault: cut, target: far+leader<->near}]
`)
	cfg, err := s.Processes(&s.Cells[0])
	if err != nil {
		t.Fatal(err)
	}

	got := fmt.Sprintf("%s %v %v", cfg.FirstLeader, cfg.Distances, cfg.Timeline)
	const want = "m2 [m1+m3<->m2 has a round-trip time of 40ms] [at 0s: cut m1+m3->m2 at 0s: cut m2+leader<->m1+m3]"
	if got != want {
		t.Errorf("the configuration is %q, want %q", got, want)
	}
}
