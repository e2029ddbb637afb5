package engine

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
)

// confirmNet is a set of engines whose rafts are inactive, as if they were blocked on their disks.
// It delivers their rows after a delay.
type confirmNet struct {
	t       *testing.T
	members map[fabric.MemberID]*testEngine
	delay   time.Duration
	cut     map[fabric.MemberID]bool
	rows    []travellingRow
}

type travellingRow struct {
	at  time.Duration
	to  fabric.MemberID
	row fabric.Row
}

// newConfirmNet returns a network of voters 1 to size, in which member 1 is the leader of term 5.
func newConfirmNet(t *testing.T, size int, delay time.Duration) *confirmNet {
	n := &confirmNet{t: t, members: map[fabric.MemberID]*testEngine{}, delay: delay, cut: map[fabric.MemberID]bool{}}
	var voters []fabric.MemberID
	for i := range size {
		voters = append(voters, fabric.MemberID(i+1))
	}
	for _, id := range voters {
		p := newTestEngine(t, id, func(c *Config) { c.Confirm, c.RaftTimeout = true, time.Second })
		for _, other := range voters {
			if other != id {
				p.meet(other)
				p.Handshake(p.now(), other, 1, Features{Rows: true, Confirms: true})
			}
		}
		p.Configured(p.now(), election.Members{Voters: voters})
		n.members[id] = p
	}
	if size > 1 {
		n.elect(1, 5, voters[1:]...)
	}
	return n
}

// elect sends the messages that show the engines that voters have elected leader in term.
func (n *confirmNet) elect(leader fabric.MemberID, term uint64, voters ...fabric.MemberID) {
	for _, id := range voters {
		vote, heartbeat :=
			message(raftpb.MsgVoteResp, uint64(id), uint64(leader), 0),
			message(raftpb.MsgHeartbeat, uint64(leader), uint64(id), 0)
		vote.Term, heartbeat.Term = &term, &term
		n.members[id].send(vote)
		n.members[leader].send(heartbeat)
	}
}

func (n *confirmNet) now() time.Duration { return n.members[1].at }

// step advances all members by one millisecond.
func (n *confirmNet) step() {
	for i := range len(n.members) {
		id := fabric.MemberID(i + 1)
		p := n.members[id]
		p.pass(ms)
		rows, to := p.published()
		for _, row := range rows {
			for _, other := range to[udp] {
				if !n.cut[id] && !n.cut[other] {
					n.rows = append(n.rows, travellingRow{p.at + n.delay, other, row})
				}
			}
		}
	}
	for len(n.rows) > 0 && n.rows[0].at <= n.now() {
		r, p := n.rows[0], n.members[n.rows[0].to]
		n.rows = n.rows[1:]
		if _, err := p.Row(p.now(), &r.row, udp, nil); err != nil {
			n.t.Fatal(err)
		}
	}
}

func (n *confirmNet) confirmed(id fabric.MemberID) bool {
	p := n.members[id]
	return p.Confirmer.Confirm(p.now(), p.at, false) == Confirmed
}

// await runs the network until member id is confirmed, and returns how long that took.
func (n *confirmNet) await(id fabric.MemberID, fresh bool) time.Duration {
	n.t.Helper()
	p, since := n.members[id], n.now()
	for p.Confirmer.Confirm(p.now(), since, fresh) != Confirmed {
		if n.step(); n.now() > since+5*time.Second {
			n.t.Fatalf("member %d was not confirmed within 5s", id)
		}
	}
	return n.now() - since
}

func TestOnlyFirstLeadershipConfirmationTakesARoundTrip(t *testing.T) {
	for _, roundTrip := range []time.Duration{2 * ms, 100 * ms, 400 * ms, 800 * ms} {
		n := newConfirmNet(t, 5, roundTrip/2)
		// Two of the five voters are unreachable, which must not delay the confirmation.
		n.cut[4], n.cut[5] = true, true
		if took := n.await(1, false); took < roundTrip || took > roundTrip+3*ms {
			t.Errorf("round trip %v: the first confirmation took %v, want one round trip", roundTrip, took)
		}
		// Let the period for which voters support the leader adapt to the round-trip
		// time.
		for end := n.now() + roundTrip + 10*requestEvery; n.now() < end; {
			n.step()
		}
		for end := n.now() + 3*time.Second; n.now() < end; n.step() {
			if !n.confirmed(1) {
				t.Fatalf("round trip %v: the leader is not confirmed at %v", roundTrip, n.now())
			}
		}
		if took := n.await(1, true); took < roundTrip || took > roundTrip+3*ms {
			t.Errorf("round trip %v: a fresh confirmation took %v, want one round trip", roundTrip, took)
		}
	}
}

func TestNewLeaderWaitsUntilOldLeadersConfirmationExpires(t *testing.T) {
	n := newConfirmNet(t, 3, ms)
	n.await(1, false)
	n.cut[1] = true
	n.elect(2, 6, 3)
	cutAt, fence := n.now(), n.members[3].Fence(n.members[3].now(), 6)
	if old := n.members[2].Fence(n.members[2].now(), 5); old > n.now() {
		t.Error("Fence delays an entry of the current leader's own term")
	}
	if fence <= cutAt || fence > cutAt+minAssurance+10*ms {
		t.Errorf("fenced entries wait for %v, want about minAssurance", fence-cutAt)
	}
	for ; n.now() < fence; n.step() {
		if n.confirmed(2) {
			t.Fatal("the successor is confirmed before the voters' assurances to support the old leader have expired")
		}
	}
	if n.confirmed(1) {
		t.Error("the old leader is confirmed after the voters' assurances to support it have expired")
	}
	if took := n.await(2, false); took > requestEvery+5*ms {
		t.Errorf("the successor waited another %v after the assurances had ended", took)
	}
	n.cut[1] = false
	for range 500 {
		if n.step(); n.confirmed(1) {
			t.Fatal("voters of a later term confirm the old leader")
		}
	}
}

func TestStalledLeaderIsNotConfirmedByExpiredAnswers(t *testing.T) {
	n := newConfirmNet(t, 3, 10*ms)
	n.confirmed(1)
	for range 15 { // Run until the voters' answers are in flight to the leader.
		n.step()
	}
	for _, p := range n.members {
		p.at += time.Second
	}
	n.elect(2, 6, 3)
	for range 100 {
		if n.step(); n.confirmed(1) {
			t.Fatal("the leader is confirmed by assurances that expired while it was stalled")
		}
	}
}

func TestPausedVoterDoesNotLengthenLeadershipConfirmations(t *testing.T) {
	n := newConfirmNet(t, 3, ms)
	n.await(1, false)
	n.delay = time.Second // Simulate a pause: all traffic is held for a second and then arrives at once.
	for range 1000 {
		n.confirmed(1)
		n.step()
	}
	n.delay = ms
	for i := range n.rows {
		n.rows[i].at = 0
	}
	for range 500 {
		n.confirmed(1)
		n.step()
		if p := n.members[2]; p.Confirmer.assuredUntil > p.at+2*minAssurance {
			t.Fatalf("an assurance lasts %v, want at most 2*minAssurance", p.Confirmer.assuredUntil-p.at)
		}
	}
}

func TestLeadershipConfirmationDependsOnVoterConfiguration(t *testing.T) {
	three := []fabric.MemberID{1, 2, 3}
	for name, tc := range map[string]struct {
		members election.Members
		stock   fabric.MemberID // a peer that runs stock etcd and so never confirms a leader
		want    ConfirmResult
	}{
		"a single voter":      {members: election.Members{Voters: three[:1]}, stock: 2, want: Confirmed},
		"a stock voter":       {members: election.Members{Voters: three}, stock: 3, want: ConfirmUnavailable},
		"a voter on rafthttp": {members: election.Members{Voters: three, Stock: true}, want: Confirmed},
		"a majority on rafthttp": {
			members: election.Members{Voters: []fabric.MemberID{1, 6, 7}, Stock: true},
			want:    ConfirmUnavailable,
		},
		"a stock learner": {
			members: election.Members{Voters: three, Learners: []fabric.MemberID{4}},
			stock:   4,
			want:    Confirmed,
		},
		"only a learner answers": {
			members: election.Members{Voters: []fabric.MemberID{1, 4, 5}, Learners: three[1:]},
			want:    ConfirmPending,
		},
		"majority in one half of a joint configuration": {
			members: election.Members{Voters: three, Outgoing: []fabric.MemberID{1, 4, 5}},
			want:    ConfirmPending,
		},
	} {
		n := newConfirmNet(t, 5, ms)
		n.cut[4], n.cut[5] = true, true
		n.await(1, false)
		p := n.members[1]
		p.Handshake(p.now(), tc.stock, 1, Features{})
		p.Configured(p.now(), tc.members)
		if got := p.Confirmer.Confirm(p.now(), p.at, false); got != tc.want {
			t.Errorf("%s: Confirm() = %d, want %d", name, got, tc.want)
		}
	}
}

func TestLeaderOfTwoVotersIsConfirmedWithoutAskingFollower(t *testing.T) {
	n := newConfirmNet(t, 2, ms)
	n.cut[2] = true
	p := n.members[1]
	if !n.confirmed(1) || n.confirmed(2) {
		t.Error("want the leader confirmed and the follower not confirmed")
	}
	p.Stored(p.now(), nil, []*raftpb.Entry{{Type: raftpb.EntryConfChange.Enum(), Term: new(uint64(5)), Index: new(uint64(9))}})
	if n.confirmed(1) {
		t.Error("the leader is confirmed although there may be a third voter")
	}
	if p.Configured(p.now(), election.Members{Voters: []fabric.MemberID{1, 2}, Applied: 9}); !n.confirmed(1) {
		t.Error("the leader is not confirmed after a change that added no voter")
	}
	if n.elect(2, 6, 1); n.confirmed(1) {
		t.Error("the leader is confirmed after it has voted for its successor")
	}
}

func TestLeaderIsNotConfirmedByVotersThatAreTwoChangesOld(t *testing.T) {
	n := newConfirmNet(t, 3, ms)
	n.await(1, false)
	p := n.members[1]
	storeChange := func(index uint64) {
		p.Stored(p.now(), nil, []*raftpb.Entry{{Type: raftpb.EntryConfChange.Enum(), Term: new(uint64(5)), Index: &index}})
	}

	storeChange(9)
	if !n.confirmed(1) {
		t.Error("the leader is not confirmed by voters that are one change old")
	}

	storeChange(10)
	if n.confirmed(1) {
		t.Error("the leader is confirmed by voters that are two changes old")
	}

	p.Configured(p.now(), election.Members{Voters: []fabric.MemberID{1, 2, 3}, Applied: 9})
	if !n.confirmed(1) {
		t.Error("the leader is not confirmed after it has learned of the first change")
	}
}

func TestIdleLeaderStopsRequestingLeadershipConfirmations(t *testing.T) {
	n := newConfirmNet(t, 3, ms)
	n.await(1, false)
	for end := n.now() + requestFor + time.Second; n.now() < end; {
		n.step()
	}
	if p := n.members[2]; p.Fence(p.now(), 6) > p.at || n.members[1].Confirmer.section() != nil {
		t.Error("assurances are still requested or made after requestFor has passed")
	}
}
