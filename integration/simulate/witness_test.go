package simulate

import (
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/wire"
)

// The checks of disks are given up for a member only when nobody is left who could name it.
func TestLastWitness(t *testing.T) {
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
		"only the removed one heard":             {heard(), unaware(), true},
		"it wrote that down, and restarted":      {wrote(), unaware(), true},
		"it knew nothing":                        {unaware(), unaware(), false},
		"another one heard":                      {heard(), heard(), false},
		"another one wrote, and restarted":       {heard(), wrote(), false},
		"another one wrote, and is down":         {heard(), down(wrote()), false},
		"another one crashed before it wrote it": {heard(), down(heard()), true},
	} {
		m := &member{id: forgot, back: &comeback{has: wire.LogPosition{Term: 1}}}
		tc.removed.dead, tc.removed.gone = true, true
		c := &cluster{members: []*member{m, tc.removed, tc.other}}
		if got := c.wasLastWitness(tc.removed, m); got != tc.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
