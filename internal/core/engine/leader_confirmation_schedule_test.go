package engine

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
)

const raftHeartbeat = 100 * ms

// A demandNet is a windowNet whose leader exchanges raft's heartbeats, and renews a lease only now and then.
type demandNet struct {
	*windowNet
	leader     *testEngine
	renewEvery time.Duration
	stuck      bool // the leader's raft sends no heartbeats

	renewal     time.Duration // when the open renewal arrived, or 0
	longestWait time.Duration
	requests    int
}

// newDemandNet returns a network whose leader has been renewing for three seconds.
func newDemandNet(t *testing.T, size int, delay, renewEvery time.Duration) *demandNet {
	n := &demandNet{windowNet: newWindowNet(t, size), renewEvery: renewEvery}
	n.delay = delay

	// Only the arbiter follows raft's responses.
	var members election.Members
	n.leader = newTestEngine(t, 1, func(c *Config) {
		c.Confirm = true
		c.RaftTimeout = time.Second
		c.Elections = &election.Config{Self: 1}
	})
	for id := range fabric.MemberID(size) {
		members.Voters = append(members.Voters, id+1)
	}
	for _, id := range members.Voters[1:] {
		n.leader.meet(id)
		n.leader.Handshake(n.leader.now(), id, 1, Features{Rows: true, Confirms: true})
	}
	if err := n.leader.SetMembers(n.leader.now(), members); err != nil {
		t.Fatal(err)
	}
	n.leader.Configured(n.leader.now(), members)
	n.members[1] = n.leader
	n.elect(1, 5, members.Voters[1:]...)

	n.await(1, false)
	n.run(3 * time.Second)
	n.longestWait = 0
	n.requests = 0
	return n
}

func (n *demandNet) run(d time.Duration) {
	c := n.leader.Confirmer
	for end := n.now() + d; n.now() < end; {
		last := c.request.Time
		if n.now()%raftHeartbeat == 0 && !n.stuck {
			n.exchangeHeartbeats()
		}
		if n.now()%n.renewEvery == 0 && n.renewal == 0 {
			n.renewal = n.now()
		}
		if n.renewal != 0 && c.Confirm(n.leader.now(), n.renewal, false) == Confirmed {
			n.longestWait = max(n.longestWait, n.now()-n.renewal)
			n.renewal = 0
		}

		n.step()
		for id := range n.members {
			n.write(id)
		}
		if c.request.Time != last {
			n.requests++
		}
	}
}

func (n *demandNet) exchangeHeartbeats() {
	for id := fabric.MemberID(2); int(id) <= len(n.members); id++ {
		n.leader.send(message(raftpb.MsgHeartbeat, 1, uint64(id), 0))
		if !n.cut[id] && !n.cut[1] {
			n.leader.Receive(n.leader.now(), id, message(raftpb.MsgHeartbeatResp, uint64(id), 1, 0))
		}
	}
}

// untilWindow returns how long it takes until the leader can rely on windows.
func (n *demandNet) untilWindow() time.Duration {
	c := n.leader.Confirmer
	began := n.now()
	for c.byMajority(c.expiryTime) < n.now()+2*minAssurance && n.now() < began+2*time.Second {
		n.run(ms)
	}
	return n.now() - began
}

func TestLeaderAsksOnDemandOnlyWhileAllVotersAreNearAndAnswer(t *testing.T) {
	const (
		period   = 6 * time.Second
		repeated = int(period / requestEvery)
	)
	for name, tc := range map[string]struct {
		delay      time.Duration
		renewEvery time.Duration
		fault      func(*demandNet)
		requests   int
		wait       time.Duration
	}{
		"rare renewals":        {delay: ms, renewEvery: 3 * time.Second, requests: 2, wait: maxNearAnswer},
		"ten a second":         {delay: ms, renewEvery: 100 * ms, requests: 60, wait: maxNearAnswer},
		"within an assurance":  {delay: ms, renewEvery: 75 * ms, requests: 80},
		"constant renewals":    {delay: ms, renewEvery: ms, requests: repeated},
		"distant voters":       {delay: 5 * ms, renewEvery: 3 * time.Second, requests: repeated},
		"one voter is cut off": {delay: ms, renewEvery: 3 * time.Second, requests: repeated, fault: func(n *demandNet) { n.cut[5] = true }},
		"one voter responds only to raft": {
			delay: ms, renewEvery: 3 * time.Second, requests: repeated,
			fault: func(n *demandNet) { n.members[5].Fence(n.members[5].now(), 6) },
		},
		"raft is stuck": {
			delay: ms, renewEvery: time.Hour, requests: 24,
			fault: func(n *demandNet) { n.stuck = true },
		},
	} {
		n := newDemandNet(t, 5, tc.delay, tc.renewEvery)
		if tc.fault != nil {
			n.confirmed(1)
			tc.fault(n)
			n.run(3 * time.Second)
			n.longestWait = 0
			n.requests = 0
		}

		n.run(period)
		if n.requests != tc.requests || n.longestWait > tc.wait {
			t.Errorf("%s: %d requests, and renewals waited for up to %v, want %d and at most %v",
				name, n.requests, n.longestWait, tc.requests, tc.wait)
		}
	}
}

func TestAskingOnDemandDelaysNoWindow(t *testing.T) {
	// A leader that always repeats its request notices the silence with the 13th request after the last answered
	// one. The voters store the window for the next request, and grant it for the one after that.
	const latest = 15 * requestEvery
	const earliest = time.Second/2 - raftHeartbeat

	for _, size := range []int{3, 5} {
		for _, renewEvery := range []time.Duration{ms, 100 * ms, 330 * ms, 3 * time.Second} {
			var took []time.Duration
			for phase := time.Duration(0); phase < 400*ms; phase += 13 * ms {
				n := newDemandNet(t, size, ms, renewEvery)
				n.run(phase)
				for id := size/2 + 2; id <= size; id++ {
					n.cut[fabric.MemberID(id)] = true
				}

				took = append(took, n.untilWindow())
				if left := n.outlasts(); left < 890*ms {
					t.Errorf("%d voters, renewals every %v, phase %v: the window lasts for %v", size, renewEvery, phase, left)
				}
			}

			if slices.Min(took) < earliest || slices.Max(took) > latest {
				t.Errorf("%d voters, renewals every %v: windows begin after %v to %v, want %v to %v",
					size, renewEvery, slices.Min(took), slices.Max(took), earliest, latest)
			}
		}
	}
}

// A voter's silence must not be mistaken for a time in which it was not asked.
func TestPauseOfLeaderThatAsksOnDemandDelaysNoWindow(t *testing.T) {
	for pause := 100 * ms; pause <= 350*ms; pause += 50 * ms {
		n := newDemandNet(t, 3, ms, time.Hour)
		n.confirmed(1)
		n.run(raftHeartbeat - n.now()%raftHeartbeat + ms)
		n.cut[3] = true
		began := n.now()

		n.run(230 * ms)
		for _, m := range n.members {
			m.at += pause
		}
		n.untilWindow()
		if took, latest := n.now()-began, max(230*ms+pause, time.Second/2)+4*requestEvery; took > latest {
			t.Errorf("with a pause of %v, windows begin after %v, want at most %v", pause, took, latest)
		}
	}
}

func TestAskingOnDemandCausesNoNeedlessWindow(t *testing.T) {
	for _, renewEvery := range []time.Duration{100 * ms, 450 * ms, 3 * time.Second} {
		for phase := time.Duration(0); phase < 500*ms; phase += 23 * ms {
			n := newDemandNet(t, 3, ms, renewEvery)
			n.run(phase)
			n.cut[3] = true
			n.run(300 * ms)
			clear(n.cut)
			n.run(time.Second)

			if len(n.disks) > 0 {
				t.Errorf("renewals every %v, phase %v: a silence of 300 ms has caused a window", renewEvery, phase)
			}
		}
	}
}

func TestLeaderEndsItsWindowsBeforeItAsksOnDemandAgain(t *testing.T) {
	n := newDemandNet(t, 3, ms, 3*time.Second)
	n.cut[3] = true
	n.untilWindow()
	clear(n.cut)

	n.run(2*requestEvery + 10*ms)
	if w := n.disks[2]; w != (Window{}) {
		t.Errorf("the voter still stores %+v", w)
	}

	n.requests = 0
	if n.run(time.Second); n.requests > 0 {
		t.Errorf("the leader has made %d requests without a renewal", n.requests)
	}
}

func TestRenewalIsConfirmedSoonAfterTheMajorityReturns(t *testing.T) {
	for _, gap := range []time.Duration{20 * ms, 90 * ms, 300 * ms, 900 * ms} {
		for phase := time.Duration(0); phase < 100*ms; phase += 7 * ms {
			n := newDemandNet(t, 3, ms, 100*ms)
			n.run(phase)
			n.cut[1] = true
			n.run(gap)
			clear(n.cut)

			n.run(requestEvery + maxNearAnswer)
			if n.renewal != 0 && n.renewal < n.now()-maxNearAnswer {
				t.Errorf("gap %v, phase %v: a renewal still waits", gap, phase)
			}
		}
	}
}
