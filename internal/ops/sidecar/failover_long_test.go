//go:build long

package sidecar

import (
	"testing"
)

const manyStorms = 30

func TestMoreRandomFaultsCauseNoUnjustifiedCampaignRequests(t *testing.T) {
	checkStorms(t, manyStorms)
}

func TestRandomFaultSimulationDetectsPlantedBugs(t *testing.T) {
	for name, plant := range map[string]func(*core){
		"no pause between endorsements": func(o *core) { o.pause = 0 },
		"silent sidecar counts as a failed leader": func(o *core) {
			if p := o.peers[o.status.leader]; p != nil && o.reportedAt > p.at+reportInterval {
				p.health, p.term, p.at = exited, o.status.term, o.reportedAt
			}
		},
	} {
		var err error
		for seed := uint64(0); seed < manyStorms && err == nil; seed++ {
			_, err = storm(t, seed, plant)
		}
		if err == nil {
			t.Errorf("planted bug was not detected: %s", name)
		}
	}
}
