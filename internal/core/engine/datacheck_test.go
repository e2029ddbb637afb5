package engine

import (
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/datacheck"
	"github.com/raftdv/dv/internal/core/election"
)

func TestStartingMemberAwaitsOnlyPeersThatMayPublishDigests(t *testing.T) {
	for name, c := range map[string]struct {
		happens func(*testEngine)
		waits   bool
	}{
		"not connected yet": {happens: func(*testEngine) {}, waits: true},
		"down":              {happens: func(e *testEngine) { e.Absent(e.now(), 3) }},
		"stock etcd":        {happens: func(e *testEngine) { e.Handshake(e.now(), 3, 0, Features{}) }},
	} {
		e := newTestEngine(t, 1, func(c *Config) { c.DataCheck = true }, 2)
		e.AddPeer(e.now(), 3, false)
		e.Configured(e.now(), election.Members{Voters: []fabric.MemberID{1, 2, 3}})
		c.happens(e)

		e.DataCheck.Update(e.now(), datacheck.Local{Doubted: 7})
		if waits := e.DataCheck.Verdict().Compared == 0; waits != c.waits {
			t.Errorf("third member is %s: waits = %v, want %v", name, waits, c.waits)
		}
	}
}
