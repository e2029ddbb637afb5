package audit

import (
	"testing"

	"github.com/raftdv/dv/internal/dev/plant"
)

// Each of the plantedBugs removes one safety rule.
var plantedBugs = map[string]plant.Edit{
	"restarts are ignored": {
		File: "keylog.go",
		Old:  "case other == b && (x != nil",
		New:  "case other.authenticated && (x != nil",
	},
	"a vote of another process counts": {
		File: "keylog.go",
		Old:  "case other == b && (x != nil",
		New:  "case other.authenticated && x != nil && x.Kind == Vote, other == b && (x != nil",
	},
	"a member signs whatever its raft does": {
		File: "builder.go",
		Old:  "|| overlaps ||",
		New:  "|| (overlaps && false) ||",
	},
	"relayed key is trusted": {
		File: "keylog.go",
		Old:  "direct && m == from",
		New:  "m == from",
	},
	"key from any sender is trusted": {
		File: "keylog.go",
		Old:  "direct && m == from",
		New:  "direct",
	},
	"evidence needs no contradiction": {
		File: "evidence.go",
		Old:  `case e.equivocation() == "":`,
		New:  "case false:",
	},
	"signatures are not verified": {
		File: "statement.go",
		Old:  "k.id && ed25519.Verify",
		New:  "k.id || ed25519.Verify",
	},
}

// The search for the bugs is a long test. This test notices at once when the code has changed so
// that a bug can no longer be planted.
func TestPlantedBugsMatchSource(t *testing.T) {
	for _, edit := range plantedBugs {
		plant.Overlay(t, edit)
	}
}
