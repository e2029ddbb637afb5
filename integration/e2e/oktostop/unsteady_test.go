//go:build long

package oktostop

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/internal/dev/poll"
)

const (
	// Recurring faults alternate between a good and a bad phase. The bad one outlasts the five seconds after
	// which stock etcd notices a cut.
	goodPhase = 3 * time.Second
	badPhase  = 7 * time.Second
	// waitFlag gives the members time to elect a leader that the recurring faults do not affect.
	waitFlag = "--wait=30s"

	lossPercent = 60
)

// injectLoss makes the links of the state lose packets at random.
func (s *site) injectLoss() {
	const filter = `nft 'add table ip loss
		add chain ip loss input { type filter hook input priority 0; }
		add rule ip loss input ip saddr %s numgen random mod 100 < %d drop'`

	for _, link := range s.state.cuts {
		check(s.t, s.Namespaces.Run(s.t.Context(), link.To, fmt.Sprintf(filter, netns.Host(link.From), lossPercent)))
	}
}

// startRecurringFaults makes links flap and members crash until freeze is called, which leaves them in the
// bad phase. A cluster that needs them thus fails the writes, whenever those are made.
func (s *site) startRecurringFaults() (freeze func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	pause := func(d time.Duration) {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
	}

	var loop sync.WaitGroup
	loop.Go(func() {
		for ctx.Err() == nil {
			s.setPhase(false)
			pause(goodPhase)
			s.setPhase(true)
			pause(badPhase)
		}
	})

	freeze = func() {
		cancel()
		loop.Wait()
	}
	s.t.Cleanup(freeze)
	return freeze
}

func (s *site) setPhase(bad bool) {
	for i, m := range s.Members() {
		if s.state.members[i].condition != crashLoop {
			continue
		}

		if bad {
			m.Kill()
		} else if err := m.Start(); err != nil {
			s.t.Error(err)
		}
	}

	if s.state.linkFault == flapping {
		var cuts []netns.Link
		if bad {
			cuts = s.state.cuts
		}
		if err := s.Bridge.Only(cuts); err != nil {
			s.t.Error(err)
		}
	}
}

// findsLuckyYes asks without --wait for two periods of the recurring faults, and reports whether any answer
// is yes.
func (s *site) findsLuckyYes() bool {
	return poll.Within(2*(goodPhase+badPhase), func() bool {
		yes, _ := s.ask()
		return yes
	})
}

// checkLuckyAnswerFails is the negative control for recurring faults. It checks that the judge would have
// rejected a command that takes the first yes.
func checkLuckyAnswerFails(t *testing.T, outcomes []outcome) {
	rejected := 0
	for _, o := range outcomes {
		if o.luckyYes && !o.wrote {
			rejected++
		}
	}

	t.Logf("The first yes would be wrong in %d of %d states.", rejected, len(outcomes))
	if rejected == 0 {
		t.Error("the first yes is wrong in no state, want at least one: check the recurring faults")
	}
}

func TestLeaderMustNotStopIfFollowersAreUnsteady(t *testing.T) {
	dv := make([]member, 3)
	stock := []member{{stock: true}, {stock: true}, {stock: true}}
	between := netns.Both(1, 2)

	outcomes := playAll(t, map[string]state{
		"lossy link":          {voters: 3, members: dv, cuts: between, linkFault: lossy, workload: noWrites},
		"flapping link":       {voters: 3, members: dv, cuts: between, linkFault: flapping, workload: noWrites},
		"flapping stock link": {voters: 3, members: stock, cuts: between, linkFault: flapping, workload: noWrites},
		"crash loop":          {voters: 3, members: []member{2: {condition: crashLoop}}, workload: noWrites},
	})
	for _, o := range outcomes {
		if o.yes {
			t.Errorf("the answer is yes for %v", o.state)
		}
	}
	checkLuckyAnswerFails(t, outcomes)
}
