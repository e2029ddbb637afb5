package simulate

import (
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/election"
)

// This file checks that within three minutes of the last fault, no healthy voter is clearly better than the leader,
// unless the operator has chosen that leader in the last ten minutes (invariant E7). It judges by the true delays of
// the links, and deliberately shares no code with package placement.

const checkE7 = "E7"

const (
	// placedWithin is the time after the last fault from which the leader must be well placed.
	placedWithin = 3 * time.Minute
	// recoveredWithin is the time after the last fault from which no leader has a reason to give up.
	recoveredWithin = 30 * time.Second
	// choiceLasts is how long the operator's choice overrides placement. choiceMargin covers the election that
	// follows the choice, and the transfer that follows its end.
	choiceLasts  = 10 * time.Minute
	choiceMargin = 5 * time.Second
	// unreachable is the distance of a voter without direct links to a majority.
	unreachable = time.Duration(math.MaxInt64)
)

// bestLeaderCheck checks invariant E7. Once the faults have ended, every running voter counts as healthy.
type bestLeaderCheck struct {
	c       *cluster
	faultAt time.Duration // the last time at which a fault was active
	request operatorRequest
	chosen  chosenLeader // the latest, or zero
	judged  int          // how often a leader was compared with the other voters
}

// An operatorRequest follows the operator's latest transfer to its successor.
type operatorRequest struct {
	from, to *member
	term     uint64
	// The order to campaign was sent after the request, and has arrived.
	sent, arrived bool
}

// isOrder reports whether m is the order to campaign that carries out r.
func (r *operatorRequest) isOrder(m *raftpb.Message) bool {
	if r.to == nil || m.GetType() != raftpb.MsgTimeoutNow {
		return false
	}
	return m.GetFrom() == uint64(r.from.id) && m.GetTo() == uint64(r.to.id) && m.GetTerm() == r.term
}

// A chosenLeader has won its term because the operator asked for that.
type chosenLeader struct {
	m     *member
	term  uint64
	at    time.Duration
	clock time.Duration // m's at that time, because a fault can make it run fast
}

func (k *bestLeaderCheck) choose(n *node) {
	k.chosen = chosenLeader{m: n.m, term: n.term, at: k.c.net.Now(), clock: n.m.clock()}
}

// requested records that n is asked for a transfer.
func (k *bestLeaderCheck) requested(n *node, to *member, byOperator bool) {
	k.request = operatorRequest{}
	switch {
	case !byOperator:
		k.disturbed()
	case to == n.m:
		k.choose(n)
	default:
		k.request = operatorRequest{from: n.m, to: to, term: n.term}
	}
}

// superseded records that a leader begins a transfer of its own, so that an earlier request has failed.
func (k *bestLeaderCheck) superseded() { k.request = operatorRequest{} }

func (k *bestLeaderCheck) emitted(m *raftpb.Message) {
	if k.request.isOrder(m) {
		k.request.sent = true
	}
}

func (k *bestLeaderCheck) stepped(m *raftpb.Message) {
	if k.request.sent && k.request.isOrder(m) {
		k.request.arrived = true
	}
}

func (k *bestLeaderCheck) elected(n *node) {
	if r := &k.request; r.arrived && n.m == r.to && n.term == r.term+1 {
		k.choose(n)
	}
}

// moved records that n begins a transfer for placement.
func (k *bestLeaderCheck) moved(n *node) {
	k.superseded()
	if n.term == k.chosen.term && n.m.clock() < k.chosen.clock+choiceLasts-choiceMargin {
		k.c.fail(checkE7, "%s hands over for placement, although the operator has chosen it", n.m.id)
	}
}

// disturbed records that a fault is active.
func (k *bestLeaderCheck) disturbed() { k.faultAt = k.c.net.Now() }

// faultActive records that a scheduled fault is active. The operator's transfer is no reason for a delay.
func (k *bestLeaderCheck) faultActive(kind string) {
	if kind != "transfer" {
		k.disturbed()
	}
}

func (k *bestLeaderCheck) look() {
	c := k.c
	for kind, active := range c.ongoing {
		if active > 0 {
			k.faultActive(kind)
		}
	}

	// The timeline of an experiment is not recorded here, and its faults may last forever.
	leader := c.leader()
	if c.cfg.lab != nil || leader == nil || c.net.Now() < k.faultAt+placedWithin {
		return
	}

	switch age := c.net.Now() - k.chosen.at; {
	case k.chosen.m == nil || age > choiceLasts+choiceMargin:
		k.judge(leader)
	case leader.node.term == k.chosen.term || age >= choiceLasts-choiceMargin:
	case k.chosen.at > k.faultAt+recoveredWithin:
		c.fail(checkE7, "%s leads, although the operator has chosen %s and no fault has followed",
			leader.id, k.chosen.m.id)
	default:
		k.judge(leader)
	}
}

// judge fails if a voter is clearly better than the leader.
func (k *bestLeaderCheck) judge(leader *member) {
	c := k.c
	var voters []*member
	for _, id := range memberIDs(leader.node.conf.GetVoters()) {
		voters = append(voters, c.member(id))
	}
	if slices.ContainsFunc(voters, func(m *member) bool { return !m.node.placesLeader() }) {
		return
	}

	k.judged++
	own := c.majorityRoundTrip(leader, voters)
	for _, m := range voters {
		distance := c.majorityRoundTrip(m, voters)
		if distance == unreachable {
			continue
		}

		isNearer := m.priority() == leader.priority() && isClearlyNearer(distance, own)
		if m.priority() > leader.priority() || isNearer {
			c.fail(checkE7, "%s (priority %d, %v from a majority) leads %v after the last fault, "+
				"but %s (priority %d, %v) is clearly better",
				leader.id, leader.priority(), own, c.net.Now()-k.faultAt, m.id, m.priority(), distance)
			return
		}
	}
}

// placesLeader reports whether the node has the features that placement needs at every voter.
func (n *node) placesLeader() bool {
	return n.options.Placement && n.options.Retries && n.options.Elections == election.On
}

// majorityRoundTrip returns the mean time in which m hears from a majority of the voters, of which it is one.
func (c *cluster) majorityRoundTrip(m *member, voters []*member) time.Duration {
	var trips []time.Duration
	for _, o := range voters {
		delay, jitter, ok := c.roundTrip(m, o)
		switch {
		case !ok:
			trips = append(trips, unreachable)
		case o == m:
			trips = append(trips, 0)
		default:
			trips = append(trips, delay+jitter)
		}
	}

	slices.Sort(trips)
	return trips[len(trips)/2]
}

// isClearlyNearer reports whether the distance far is at least twice near and 10 ms longer, even if each is
// measured wrongly. Members publish whole milliseconds, and ignore changes of up to an eighth.
func isClearlyNearer(near, far time.Duration) bool {
	near += near/7 + time.Millisecond
	far -= far/7 + time.Millisecond
	return far >= 2*near && far >= near+10*time.Millisecond
}
