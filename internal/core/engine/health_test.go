package engine

import (
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/health"
)

func TestImpairedLeaderPrefersPeerThatPublishesShorterElectionTimeout(t *testing.T) {
	start := func(self fabric.MemberID, timeout time.Duration, peers ...fabric.MemberID) *testEngine {
		e := newTestEngine(t, self, func(cfg *Config) {
			arbitrated(cfg)
			Timers{ElectionTimeout: timeout}.applyToElections(cfg.Elections)
			cfg.Health = &health.Config{Self: self, Transfers: true}
		}, peers...)
		e.Configured(e.now(), election.Members{Voters: []fabric.MemberID{1, 2, 3}})
		e.elect(1, 2, 3)
		e.Health.Update(e.now(), &health.Local{Damaged: self == 1})
		return e
	}
	leader := start(1, time.Second, 2, 3)
	distant := start(2, 5*time.Second, 1, 3)
	near := start(3, time.Second, 1, 2)

	for _, follower := range []*testEngine{distant, near} {
		rows, _ := follower.published()
		if _, err := leader.Row(leader.now(), &rows[len(rows)-1], udp, nil); err != nil {
			t.Fatal(err)
		}
	}

	got, _ := leader.Health.BeginTransfer(func(fabric.MemberID) (uint64, bool) { return 1, true })
	if got.To != 3 {
		t.Errorf("got %+v, want the successor 3", got)
	}
}
