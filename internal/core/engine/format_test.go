package engine

import (
	"bytes"
	"os"
	"reflect"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

// The second sample also has the record of the member's own rollback.
func TestReleasedPeerPositionsStayReadable(t *testing.T) {
	wantPeers := map[fabric.MemberID]peerHistory{
		1: {
			incarnation:   300,
			position:      wire.LogPosition{Term: 5, LastTerm: 4, LastIndex: 38},
			fenceTerm:     9,
			past:          wire.LogPosition{Term: 7, LastTerm: 6, LastIndex: 139},
			pastFenceTerm: 8,
		},
		2: {incarnation: 301, position: wire.LogPosition{Term: 11, LastTerm: 10, LastIndex: 140}},
	}

	for name, wantLoss := range map[string]savedLoss{
		"dv-peers":             {},
		"dv-peers.rolled-back": {previous: wire.LogPosition{Term: 13, LastTerm: 12, LastIndex: 141}, fenceTerm: 14},
	} {
		saved, err := os.ReadFile("testdata/" + name)
		if err != nil {
			t.Fatal(err)
		}
		p := newTestEngine(t, 3, func(c *Config) {
			c.RollbackDetection = true
			c.RaftTimeout = electionTimeout
		})
		if err := p.Rollback.RestorePeerPositions(saved); err != nil {
			t.Fatalf("%s: %v", name, err)
		}

		for id, want := range wantPeers {
			if got := *p.Rollback.histories.of(id); !reflect.DeepEqual(got, want) {
				t.Errorf("%s: member %v has the history %+v, want %+v", name, id, got, want)
			}
		}
		if got := p.Rollback.inherited; got != wantLoss {
			t.Errorf("%s: the member's own loss is %+v, want %+v", name, got, wantLoss)
		}

		p.Position(2, 2, 20)
		if got := p.Rollback.PeerPositions(); !bytes.Equal(got, saved) {
			t.Errorf("%s is now encoded as\n%x, want\n%x", name, got, saved)
		}
	}
}
