package simulate

import (
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

// The disk rollback checks are waived for a member only if no remaining member can detect that its
// disk was rolled back.
func TestPeerThatPersistedLogPositionCanStillDetectDiskRollback(t *testing.T) {
	const forgot = fabric.MemberID(1)
	had := map[fabric.MemberID]wire.LogPosition{forgot: {Term: 2}}
	unaware := func() *member { return &member{node: &node{}} }
	heard := func() *member { return &member{node: &node{heardOf: had}} }
	wrote := func() *member { return &member{node: &node{}, disk: disk{heard: had}} }
	down := func(m *member) *member { m.dead = true; return m }
	for name, tc := range map[string]struct {
		removed, other *member
		want           bool
	}{
		"only the removed member saw the position":    {heard(), unaware(), true},
		"removed member persisted it and restarted":   {wrote(), unaware(), true},
		"removed member never saw it":                 {unaware(), unaware(), false},
		"another member saw it":                       {heard(), heard(), false},
		"another member persisted it and restarted":   {heard(), wrote(), false},
		"another member persisted it and is down":     {heard(), down(wrote()), false},
		"another member crashed before persisting it": {heard(), down(heard()), true},
	} {
		m := &member{id: forgot, rollback: &rollback{current: wire.LogPosition{Term: 1}}}
		tc.removed.dead, tc.removed.removed = true, true
		c := &cluster{members: []*member{m, tc.removed, tc.other}}
		if got := c.wasLastWitness(tc.removed, m); got != tc.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
