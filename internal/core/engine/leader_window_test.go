package engine

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/dev/sweep"
)

// A windowNet is a confirmNet whose members have disks, and whose leader of term 5 keeps renewing leases.
type windowNet struct {
	*confirmNet
	disks  map[fabric.MemberID]Window
	broken bool // whether no write completes
}

func newWindowNet(t *testing.T, size int) *windowNet {
	return &windowNet{confirmNet: newConfirmNet(t, size, ms), disks: map[fabric.MemberID]Window{}}
}

// newDegradedNet returns a network in which the leader has lost all voters that it can spare, and has windows.
func newDegradedNet(t *testing.T, size int) *windowNet {
	n := newWindowNet(t, size)
	for id := size/2 + 2; id <= size; id++ {
		n.cut[fabric.MemberID(id)] = true
	}
	n.run(time.Second)
	return n
}

func (n *windowNet) run(d time.Duration) {
	for end := n.now() + d; n.now() < end; {
		n.confirmed(1)
		n.step()
		for id := range n.members {
			n.write(id)
		}
	}
}

func (n *windowNet) write(id fabric.MemberID) {
	p := n.members[id]
	if w := p.Take().Window; w != nil && !n.broken {
		n.disks[id] = *w
		p.Confirmer.WindowStored(p.now())
	}
}

// restart replaces a member by a new process with the given election timeout.
func (n *windowNet) restart(id fabric.MemberID, timeout time.Duration) {
	old := n.members[id]
	p := newTestEngine(n.t, id, func(c *Config) {
		c.Confirm = true
		c.RaftTimeout = timeout
		c.Incarnation = old.cfg.Incarnation + 1
	})
	p.at = old.at
	if w := n.disks[id]; w != (Window{}) {
		p.Confirmer.RestoreWindow(p.now(), w)
	}
	n.members[id] = p

	voters := slices.Sorted(maps.Keys(n.members))
	for _, other := range without(slices.Clone(voters), id) {
		p.meet(other)
		p.Handshake(p.now(), other, n.members[other].cfg.Incarnation, Features{Rows: true, Confirms: true})
		n.members[other].Restarted(p.now(), id, p.cfg.Incarnation)
	}
	p.Configured(p.now(), election.Members{Voters: voters})
	n.rows = slices.DeleteFunc(n.rows, func(r travellingRow) bool { return r.row.Owner == id })
}

// outlasts cuts the leader off, and returns for how long it stays confirmed.
func (n *windowNet) outlasts() time.Duration {
	n.cut[1] = true
	began := n.now()
	for n.confirmed(1) {
		n.run(ms)
	}
	return n.now() - began
}

// wait returns how long a member must wait before it writes an entry of the term.
func (n *windowNet) wait(id fabric.MemberID, term uint64) time.Duration {
	p := n.members[id]
	return max(0, p.FenceTerm(p.now(), term)-p.at)
}

func TestLeaderThatCannotBeReplacedOutlastsItsMajorityByNearlyAnElectionTimeout(t *testing.T) {
	for _, size := range []int{3, 4, 5, 7} {
		n := newDegradedNet(t, size)
		if got := n.outlasts(); got < 890*ms || got >= time.Second {
			t.Errorf("%d voters: the leader stays confirmed for %v, want 0.9 to 1 s", size, got)
		}
		if n.wait(2, 5) != 0 || n.wait(2, 6) == 0 {
			t.Errorf("%d voters: want only a later term to wait, and longer than the leader is confirmed", size)
		}

		n.run(time.Second / maxDriftShare * 2)
		if wait, w := n.wait(2, 6), n.disks[2]; wait != 0 || w != (Window{}) {
			t.Errorf("%d voters: after the window, a voter waits for %v and has stored %+v", size, wait, w)
		}
	}
}

func TestLeaderThatCanBeReplacedGetsNoWindow(t *testing.T) {
	for name, prepare := range map[string]func(*windowNet){
		"all voters answer":      func(n *windowNet) {},
		"one of five is cut off": func(n *windowNet) { n.cut[5] = true },
		"the voters are distant": func(n *windowNet) { n.delay = 200 * ms },
		"two were silent for 300 ms": func(n *windowNet) {
			n.cut[4], n.cut[5] = true, true
			n.run(300 * ms)
			clear(n.cut)
		},
		"the leader was idle": func(n *windowNet) {
			for range requestFor / ms * 2 {
				n.step()
			}
		},
	} {
		n := newWindowNet(t, 5)
		n.run(time.Second)
		prepare(n)
		n.run(2 * time.Second)
		n.outlasts()
		n.run(2 * time.Second)

		if len(n.disks) > 0 {
			t.Errorf("%s: voters have stored the windows %+v", name, n.disks)
		}
	}
}

func TestVoterGrantsNoWindowBeforeItIsStored(t *testing.T) {
	n := newWindowNet(t, 3)
	n.broken = true
	n.cut[3] = true
	n.run(time.Second)
	if wait, left := n.wait(2, 6), n.outlasts(); wait != 0 || left > minAssurance+10*ms {
		t.Errorf("the voter waits for %v, and the leader stays confirmed for %v", wait, left)
	}
}

func TestWindowIsTheShorterOfTwoElectionTimeouts(t *testing.T) {
	for timeout, want := range map[time.Duration]time.Duration{500 * ms: 500 * ms, 5 * time.Second: time.Second} {
		n := newWindowNet(t, 3)
		n.restart(2, timeout)
		n.elect(1, 5, 2)
		n.cut[3] = true
		n.run(time.Second)

		if stored := n.disks[2].Duration; stored != want {
			t.Errorf("with a timeout of %v, the voter has stored %v, want %v", timeout, stored, want)
		}
		if got := n.outlasts(); got < want*8/10 || got >= want {
			t.Errorf("with a voter's timeout of %v, the leader stays confirmed for %v, want nearly %v", timeout, got, want)
		}
	}
}

func TestWindowSurvivesRestartsWithShorterElectionTimeout(t *testing.T) {
	n := newDegradedNet(t, 3)
	n.cut[1] = true
	for range 2 {
		n.restart(2, 200*ms)
		n.elect(1, 5, 2)

		// The voter answers an old request, which the leader never learns.
		request := n.members[1].Confirmer.request
		row := fabric.Row{Owner: 1, Incarnation: 1, Version: 1 << 30, Sections: request.AppendSection(nil)}
		if _, err := n.members[2].Row(n.members[2].now(), &row, udp, nil); err != nil {
			t.Fatal(err)
		}
		n.run(10 * ms)
	}

	n.restart(2, 200*ms)
	if wait, left := n.wait(2, 6), n.outlasts(); left < 500*ms || wait < left {
		t.Errorf("the voter waits for %v, and the leader stays confirmed for %v", wait, left)
	}
}

func TestWindowEndsWhenTheMissingVoterReturns(t *testing.T) {
	n := newDegradedNet(t, 3)
	n.restart(2, time.Second)
	n.elect(1, 5, 2)
	n.run(time.Second)
	n.cut[3] = false
	n.run(2*requestEvery + 10*ms)

	if w := n.disks[2]; w != (Window{}) {
		t.Errorf("the voter still stores %+v", w)
	}
	if wait, left := n.wait(2, 6), n.outlasts(); wait != 0 || left > minAssurance+10*ms {
		t.Errorf("the voter waits for %v, and the leader stays confirmed for %v", wait, left)
	}
}

// The voters end their windows as soon as they read the request, and their answers may be lost.
func TestWindowsThatWereGivenUpConfirmNoLeader(t *testing.T) {
	n := newDegradedNet(t, 3)
	leader := n.members[1].Confirmer
	*leader.received.of(3) = *leader.received.of(2)
	leader.windows.needed = false
	leader.sendRequest()

	if got := n.outlasts(); got > minAssurance+10*ms {
		t.Errorf("the leader stays confirmed for %v", got)
	}
}

func TestWindowDelaysNoTransferOfLeadership(t *testing.T) {
	n := newDegradedNet(t, 5)
	n.elect(2, 6, 1, 3)

	// The successor gets the old leader's vote, and the third voter only its row.
	vote := message(raftpb.MsgVoteResp, 1, 2, 0)
	vote.Term = new(uint64(6))
	n.members[2].Receive(n.members[2].now(), 1, vote)
	if n.confirmed(1) || n.wait(2, 6) != 0 || n.wait(3, 6) == 0 {
		t.Error("want the old leader unconfirmed, and only the window at the successor ended")
	}

	n.run(3 * ms)
	if wait := n.wait(3, 6); wait != 0 {
		t.Errorf("the third voter waits for %v", wait)
	}
}

func TestOnlyItsLeadersLaterTermEndsAWindow(t *testing.T) {
	for _, m := range []*raftpb.Message{
		message(raftpb.MsgVote, 3, 2, 0),
		message(raftpb.MsgPreVote, 1, 2, 0),
		message(raftpb.MsgPreVoteResp, 1, 2, 0),
	} {
		n := newDegradedNet(t, 3)
		m.Term = new(uint64(6))
		n.members[2].Receive(n.members[2].now(), fabric.MemberID(m.GetFrom()), m)
		if n.wait(2, 6) == 0 {
			t.Errorf("%v from member %d has ended the window", m.GetType(), m.GetFrom())
		}
	}
}

func TestDeafLeaderStopsAskingForWindows(t *testing.T) {
	n := newDegradedNet(t, 3)
	for end := n.now() + time.Second + requestEvery; n.now() < end; n.run(ms) {
		n.rows = slices.DeleteFunc(n.rows, func(r travellingRow) bool { return r.to == 1 })
	}
	if wait := n.wait(2, 6); wait != 0 {
		t.Errorf("the voter waits for %v, an election timeout after the leader last heard it", wait)
	}
}

// A windowRun drives the members of a windowNet at random, as their rafts might.
type windowRun struct {
	*windowNet
	rng     *rand.Rand
	voters  []fabric.MemberID
	term    uint64                     // of the latest election
	terms   map[fabric.MemberID]uint64 // the term of each member's raft
	leaders map[fabric.MemberID]uint64 // the term that each process has won last

	// sparse is set if the voters are mostly near and renewals are rare, so that leaders ask on demand.
	sparse   bool
	onDemand int // the checks of a leader that did

	begun    uint64 // the latest term whose first entry a majority may have written
	inWindow int    // the confirmations that a replaced leader owes to a window
}

func (r *windowRun) anyVoter() fabric.MemberID { return r.voters[r.rng.IntN(len(r.voters))] }

func (r *windowRun) disturb() {
	switch id := r.anyVoter(); r.rng.IntN(4000) {
	case 0, 1, 2, 3:
		r.cut[id] = !r.cut[id]
	case 4:
		clear(r.cut)
	case 5, 6:
		r.restart(id, []time.Duration{200 * ms, time.Second, 3 * time.Second}[r.rng.IntN(3)])
		delete(r.leaders, id)
		r.join(id, r.terms[id])

		// A restart matters most if an election follows at once.
		if r.rng.IntN(2) == 0 {
			r.holdElection()
		}
	case 7, 8:
		r.join(id, r.term)
	case 9, 10:
		r.holdElection()
	}

	// Rows overtake each other, and some are lost.
	r.delay = time.Duration(r.rng.IntN(10)) * ms
	if r.rng.IntN(20) == 0 {
		r.delay = time.Duration(r.rng.IntN(300)) * ms
	}
	if r.sparse && r.rng.IntN(10) != 0 {
		r.delay = ms
	}
	r.rows = slices.DeleteFunc(r.rows, func(travellingRow) bool { return r.rng.IntN(500) == 0 })
	slices.SortStableFunc(r.rows, func(a, b travellingRow) int { return int(a.at - b.at) })
}

func (r *windowRun) join(id fabric.MemberID, term uint64) {
	r.terms[id] = term
	response := message(raftpb.MsgVoteResp, uint64(id), uint64(id%2+1), 0)
	response.Term = &term
	r.members[id].send(response)
}

func (r *windowRun) holdElection() {
	r.rng.Shuffle(len(r.voters), func(i, j int) { r.voters[i], r.voters[j] = r.voters[j], r.voters[i] })
	majority := r.voters[:len(r.voters)/2+1]

	r.term++
	r.elect(majority[0], r.term, majority[1:]...)
	r.leaders[majority[0]] = r.term
	for _, id := range majority {
		r.terms[id] = r.term
	}
}

// wouldRenew reports whether a leader is confirmed. In a sparse run, finding that out mostly causes no request.
func (r *windowRun) wouldRenew(id fabric.MemberID) bool {
	if !r.sparse || r.rng.IntN(400) == 0 {
		return r.confirmed(id)
	}

	c := r.members[id].Confirmer
	if _, onDemand := c.asksOnDemand(); onDemand {
		r.onDemand++
	}
	return c.isLeader() && c.byMajority(c.expiryTime) >= r.now()
}

// check fails if a leader is confirmed by a window although a later term has begun.
func (r *windowRun) check() error {
	free := 0
	for _, id := range r.voters {
		if r.terms[id] == r.term && r.wait(id, r.term) == 0 {
			free++
		}
	}
	if free > len(r.voters)/2 {
		r.begun = r.term
	}

	for _, id := range r.voters {
		term, leads := r.leaders[id]
		if !leads || !r.wouldRenew(id) {
			continue
		}

		// Ordinary assurances do not fence the first entry, and a restart erases them.
		c := r.members[id].Confirmer
		ordinary := c.byMajority(func(a *wire.Confirmation) time.Duration { return a.Time + a.Duration })
		switch {
		case term == r.term || ordinary >= r.now():
		case term < r.begun:
			return fmt.Errorf("at %v, member %d is confirmed in term %d, but term %d has begun", r.now(), id, term, r.begun)
		default:
			r.inWindow++
		}
	}
	return nil
}

func TestWindowsKeepLeadersApart(t *testing.T) {
	t.Run("constant renewals", func(t *testing.T) { checkWindowRuns(t, false) })
	t.Run("sparse renewals", func(t *testing.T) { checkWindowRuns(t, true) })
}

func checkWindowRuns(t *testing.T, sparse bool) {
	var inWindow, onDemand int
	for seed := range sweep.Size[uint64](12, 400) {
		r := &windowRun{
			sparse:    sparse,
			windowNet: newWindowNet(t, 3+2*int(seed%4/3)),
			rng:       rand.New(rand.NewPCG(seed, 0)),
			term:      5,
			terms:     map[fabric.MemberID]uint64{},
			leaders:   map[fabric.MemberID]uint64{1: 5},
		}
		r.voters = slices.Sorted(maps.Keys(r.members))
		for _, id := range r.voters {
			r.terms[id] = r.term
		}

		for r.now() < time.Minute {
			r.disturb()
			r.step()
			for _, id := range r.voters {
				r.write(id)
			}
			if err := r.check(); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		inWindow += r.inWindow
		onDemand += r.onDemand
	}

	if sparse && onDemand == 0 {
		t.Error("no leader ever asked on demand")
	}
	if inWindow == 0 {
		t.Error("no replaced leader was ever confirmed by a window")
	}
}
