package election

import (
	"errors"
	"math"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// The leader transfers leadership, and dies. Its MsgTimeoutNow is with raft, whose vote request
// waits for the disk.
//
//	1 > 5 MsgTimeoutNow 5    given to 5's raft
//	1 dies; all, 5 as well, endorse 2; 2 is told to campaign
//	5 > * MsgVote 6
//	2 > * MsgVote 6          two campaigns for one term, and nobody failed
func TestTransfereeEndorsesNobodyElse(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	if v := b.arbiters[4].Receive(b.now, msg(raftpb.MsgTimeoutNow, 1, 5, 5)); v != Pass {
		t.Fatalf("the leader's word: %v", v)
	}
	b.kill(0)
	b.advance(2 * ms)
	if b.out[1].Inject != nil || b.arbiters[4].endorsement.nominee != 0 {
		t.Errorf("5 endorses %+v, and 2 is told %v", b.arbiters[4].endorsement, b.out[1].Inject)
	}
}

// The same on rafts: a transfer is requested just before the leader dies.
func TestRoundBoundHoldsWhenLeaderCrashesDuringTransfer(t *testing.T) {
	bad := 0
	for seed := range uint64(300) {
		k := electionRun{setup: setup{seed: seed, voters: 5, mode: On, preVote: true, checkQuorum: true}}
		k.before = func(w *world, l *node, at time.Duration) {
			w.counting = true
			w.at(at-time.Millisecond, func() { l.rn.TransferLeader(l.id%5 + 1); w.pump(l) })
		}
		r, err := k.run()
		if err != nil {
			if bad++; bad < 4 {
				t.Errorf("seed %d: %d rounds: %v", seed, r.rounds, err)
			}
		}
	}
	if bad > 0 {
		t.Errorf("%d of 300 elections above the bound", bad)
	}
}

// A MsgTimeoutNow that was held because of an election reaches raft when somebody else has won.
// That raft then campaigns for the term of the new leader.
//
//	1 dies; 4 has sealed; 1 > 4 MsgTimeoutNow 5   held
//	2 wins term 6 with the others' votes; 4 knows from 2's row alone
//	4's raft is at 5: it gets the message, and campaigns for 6
func TestHeldTimeoutNowIsDiscardedAfterElection(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	b.kill(0)
	b.advance(ms)
	a := b.arbiters[3]
	word := msg(raftpb.MsgTimeoutNow, 1, 4, 5)
	if v := a.Receive(b.now, word); v == Pass {
		t.Fatalf("the old leader's word: %v", v)
	}
	b.arbiters[1].Sent(b.now, []*raftpb.Message{forcedVote(2, 3, 6)})
	b.exchange()
	b.advance(5 * ms)
	b.arbiters[1].Sent(b.now, []*raftpb.Message{msg(raftpb.MsgHeartbeat, 2, 3, 6)})
	b.exchange()
	b.advance(150 * ms)
	for _, m := range b.out[3].Release {
		if m == word {
			t.Errorf("4's raft is told to campaign at term %d, while 2 leads %d", a.term, a.claim.term)
		}
	}
}

// A single voter sends nothing that shows that it leads.
func TestSingleVoterKeepsItsTerm(t *testing.T) {
	w := newWorld(setup{seed: 1, voters: 1, mode: On, preVote: true, checkQuorum: true})
	n := w.nodes[0]
	w.at(time.Millisecond, func() { must(n.rn.Campaign()); w.pump(n) })
	w.run(50*time.Millisecond, nil)
	term := n.rn.BasicStatus().GetTerm()
	w.run(10*time.Second, nil)
	if now := n.rn.BasicStatus().GetTerm(); now != term || w.err() != nil {
		t.Errorf("it led term %d, and leads %d, %v", term, now, w.err())
	}
}

// A row names the greatest possible attempt. If all followed it, the next endorsement would be
// invalid, and their rows refused for ever.
func TestExcessiveAttemptNumberIsNotAdopted(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	s := b.arbiters[4].lastSection
	s.endorsement = endorsement{5, math.MaxUint32, 5}
	b.down[4] = true
	b.kill(0)
	for _, a := range b.arbiters[1:4] {
		_ = a.Row(b.now, &fabric.Row{Owner: 5, Incarnation: 1, Version: 1 << 40, Sections: s.append(nil)})
	}
	for range 200 {
		b.now += ms
		for i, a := range b.arbiters[1:4] {
			a.Advance(b.now)
			if !a.Take().Publish {
				continue
			}
			b.rowNum++
			row := fabric.Row{Owner: a.cfg.Self, Incarnation: 1, Version: b.rowNum, Sections: a.AppendSection(nil)}
			for j, o := range b.arbiters[1:4] {
				if i == j {
					continue
				}
				if err := o.Row(b.now, &row); err != nil {
					t.Fatalf("%d refuses an honest row: %v", j+2, err)
				}
			}
		}
	}
}

// Of six two are dead, so all others have to agree. In one attempt two endorse 2, and two endorse
// 4. All see that nobody can be nominated in it.
func TestSplitEndsAttemptAfterSettleTimeout(t *testing.T) {
	b := splitCluster(t)
	b.advance(b.arbiters[1].cfg.SettleTimeout + 2*ms)
	if b.arbiters[1].peer(4).endorsements[0].nominee == 0 || b.arbiters[3].peer(2).endorsements[0].nominee == 0 {
		t.Fatal("the words are not seen")
	}
	for i, a := range b.arbiters[1:5] {
		if a.endorsing && a.endorsement.attempt == 1 {
			t.Errorf("the word of %d for %d is open SettleTimeout after the split was seen", i+2, a.endorsement.nominee)
		}
	}
	if b.out[1].Inject == nil {
		t.Error("2 is not nominated in a second attempt")
	}
}

// A nominee restarts before it has endorsed itself. It abstains for five attempt timeouts, and says
// so, while endorsements for it still bind.
//
//	2 is nominated, and dies; 4, 5, 6 and 7 endorse 3
//	3 restarts, silently
func TestRestartedNomineeIsExcluded(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5, 6, 7), 1, 2, 3, 4, 5, 6, 7)
	b.kill(0)
	b.advance(2 * ms)
	b.down[2] = true
	b.kill(1)
	b.advance(ms)
	if want := (endorsement{5, 2, 3}); b.arbiters[3].endorsement != want || b.arbiters[6].endorsement != want {
		t.Fatalf("4 endorses %+v", b.arbiters[3].endorsement)
	}
	a, err := New(Config{Self: 3, PreVote: true, CheckQuorum: true}, b.now)
	must(err)
	must(a.SetMembers(b.now, voters(1, 2, 3, 4, 5, 6, 7)))
	a.SetMode(b.now, On)
	a.Position(b.now, 5, 5, 10)
	b.arbiters[2], b.incarnations[2], b.down[2] = a, 2, false
	for _, id := range []fabric.MemberID{4, 5, 6, 7} {
		b.arbiters[id-1].Up(b.now, 3)
		a.Up(b.now, id)
	}
	b.exchange()
	b.advance(15 * ms) // SettleTimeout: 3 has not sealed
	if b.arbiters[3].peer(3).incarnation != 2 {
		t.Fatal("4 does not know that 3 has begun anew")
	}
	if b.arbiters[3].endorsement.nominee == 3 && b.arbiters[3].endorsing || b.out[3].Inject == nil {
		t.Errorf("4 endorses %+v, open: %v, and is told %v", b.arbiters[3].endorsement, b.arbiters[3].endorsing, b.out[3].Inject)
	}
}

// On a network measured as slow a member restarts, and hears nobody for longer than five of the
// configured attempt timeouts. The endorsement of its last process binds for four of those in
// force.
func TestMemberIsolatedAtStartAdoptsPeerTimeouts(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	s := b.arbiters[2].lastSection
	s.attemptTimeout = 8 * b.arbiters[2].cfg.AttemptTimeout
	a, err := New(Config{Self: 2, PreVote: true, CheckQuorum: true}, 0)
	must(err)
	must(a.SetMembers(0, voters(1, 2, 3)))
	a.SetMode(0, On)
	a.Position(0, 5, 5, 10)
	for now := time.Duration(0); now < 200*ms; now += 5 * ms {
		if now == 120*ms {
			must(a.Row(now, &fabric.Row{Owner: 3, Incarnation: 1, Version: 1, Sections: s.append(nil)}))
		}
		a.Advance(now)
	}
	if why := a.whyAbstaining(); why != "restarted" || a.cfg.AttemptTimeout != s.attemptTimeout {
		t.Errorf("200ms after the start AttemptTimeout is %v, others' %v, and the member abstains as %q", a.cfg.AttemptTimeout, s.attemptTimeout, why)
	}
}

// thirdAttempt kills the leader and lets two nominees fail: 5 endorses 4.
func (b *testCluster) thirdAttempt() (giver, nominee *Arbiter) {
	b.t.Helper()
	b.kill(0)
	b.advance(55 * ms)
	b.down[1], b.down[2] = true, true // their endorsements would nominate 4 at once
	giver, nominee = b.arbiters[4], b.arbiters[3]
	for range maxHoldOfTests / ms {
		if giver.endorsement == (endorsement{5, 3, 4}) {
			return giver, nominee
		}
		b.advance(ms)
	}
	b.t.Fatalf("5 endorses %+v", giver.endorsement)
	return nil, nil
}

// maxHoldOfTests is longer than an election of the default settings lasts.
const maxHoldOfTests = 200 * ms

// A loop that was late by half an AttemptTimeout ends its endorsement, and gives no other one for
// an AttemptTimeout. In the third attempt its nominee counts on the old one for twice as long.
func TestStalledMemberAbstainsUntilItsEndorsementExpires(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	a, nominee := b.thirdAttempt()
	was, given := a.endorsement, a.endorsedAt
	b.down[4] = true
	a.deadline = b.now + ms // something was due
	b.now += a.cfg.AttemptTimeout/2 + 2*ms
	for ; a.endorsement == was && b.now < given+200*ms; b.now += ms {
		a.Advance(b.now)
	}
	if counts := nominee.peer(5).endorsementAt + nominee.peerEndorsementTimeout(nominee.peer(5))/2; b.now <= counts {
		t.Errorf("5 endorses %+v %v after %+v, on which 4 counts for %v", a.endorsement, b.now-given, was, counts-given)
	}
}

// A member gives up an election right after its last endorsement. Then another member comes back,
// which ends the backoff, so it endorses again while its nominee still counts on the first
// endorsement.
func TestEndorsementStillBindsAfterElectionIsAbandoned(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5, 6, 7), 1, 2, 3, 4, 5, 6, 7)
	b.kill(5)
	b.advance(50 * ms)
	a, nominee := b.thirdAttempt()
	was, given := a.endorsement, a.endorsedAt
	a.fencedAt = b.now - a.cfg.Hold + ms
	b.advance(2 * ms)
	if !b.has(4, EventGaveUp) {
		t.Fatal("5 has not given up")
	}
	counts := nominee.peer(5).endorsementAt + nominee.peerEndorsementTimeout(nominee.peer(5))/2
	s := b.arbiters[5].lastSection
	s.endorsement, s.claim, s.flags = endorsement{}, claim{term: 4}, flagActs
	a.Up(b.now, 6)
	must(a.Row(b.now, &fabric.Row{Owner: 6, Incarnation: 2, Version: 1, Sections: s.append(nil)}))
	b.exchange()
	for a.endorsement == was && b.now < given+200*ms {
		b.advance(ms)
	}
	if b.now <= counts {
		t.Errorf("5 endorses %+v %v after %+v, on which 4 counts for %v", a.endorsement, b.now-given, was, counts-given)
	}
}

// A member that failed before comes back, and the nominee is the first to hear it. It waits for it
// for SettleTimeout, but endorsements count for half an attempt timeout, which is less. So it is
// excluded, although it is alive and everybody endorses it.
func TestDecidingEndorsementIsNotDelayed(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	b.kill(4)
	b.advance(50 * ms)
	back, err := New(Config{Self: 5, PreVote: true, CheckQuorum: true}, b.now)
	must(err)
	must(back.SetMembers(b.now, voters(1, 2, 3, 4, 5)))
	back.SetMode(b.now, On)
	back.Position(b.now, 5, 5, 10)
	b.arbiters[1].Up(b.now, 5)
	must(b.arbiters[1].Row(b.now, &fabric.Row{Owner: 5, Incarnation: 2, Version: 1, Sections: back.AppendSection(nil)}))
	b.exchange()
	b.kill(0)
	b.advance(10 * ms)
	if b.out[1].Inject == nil || b.event(2, EventFailed).Member == 2 {
		t.Errorf("2 is told %v; 3 says %+v", b.out[1].Inject, b.event(2, EventFailed))
	}
}

// raft does not accept an append that begins before its commit index, and answers with that. The
// append's entries seem to be in the log.
//
//	1 > 2 MsgApp 11..20     2's acknowledgement is under way
//	1 > 2 MsgApp commit 20
//	1 > 2 MsgApp 11..25     sent again from where 1 knows 2, by a probe; 1 dies
func TestAppendBelowCommitIndexDoesNotRaisePosition(t *testing.T) {
	s := raft.NewMemoryStorage()
	must(s.ApplySnapshot(&raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: new(uint64(10)), Term: new(uint64(5)), ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}}}}))
	must(s.SetHardState(&raftpb.HardState{Term: new(uint64(5)), Commit: new(uint64(10))}))
	rn, err := raft.NewRawNode(&raft.Config{ID: 2, ElectionTick: 10, HeartbeatTick: 1, Storage: s, Applied: 10, MaxSizePerMsg: 1 << 20, MaxInflightMsgs: 16, Logger: quietLogger{}})
	must(err)
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	a := b.arbiters[1]
	terms := func(n int) (ts []uint64) {
		for range n {
			ts = append(ts, 5)
		}
		return ts
	}
	first, decided, again := appendMsg(1, 2, 5, 5, 10, terms(10)...), appendMsg(1, 2, 5, 5, 20), appendMsg(1, 2, 5, 5, 10, terms(15)...)
	decided.Commit, again.Commit = new(uint64(20)), new(uint64(20))
	for _, m := range []*raftpb.Message{first, decided, again} {
		if v := a.Receive(b.now, m); v != Pass {
			t.Fatal(v)
		}
		must(rn.Step(m))
		for rn.HasReady() {
			rd := rn.Ready()
			must(s.Append(rd.Entries))
			a.Sent(b.now, rd.Messages)
			rn.Advance(rd)
		}
	}
	last, err := s.LastIndex()
	must(err)
	if high := a.position.highest(); high.index != last {
		t.Errorf("raft's log ends at %d, all appends are answered, and the arbiter takes it for %d to %d", last, a.position.lower.index, high.index)
	}
	b.arbiters[2].position.set(entry{5, 22})
	b.kill(0)
	b.advance(20 * ms)
	if b.out[1].Inject != nil {
		t.Errorf("2 is nominated, and 3, whose log ends at 22, will not vote for it")
	}
}

// A modified member's rows say that it campaigns, in one term after another. It sends no raft
// message at all.
func TestFalseCampaignClaimsDoNotDeposeLeader(t *testing.T) {
	w := newWorld(setup{seed: 1, voters: 5, mode: On, preVote: true, checkQuorum: true})
	w.at(time.Millisecond, func() { must(w.nodes[0].rn.Campaign()); w.pump(w.nodes[0]) })
	w.run(300*time.Millisecond, nil)
	before, led := len(w.committed), len(w.leaders)
	bad := w.nodes[4]
	w.crash(bad, true) // what it does from now on is below
	s, term, version := bad.arb.lastSection, bad.arb.claim.term, uint64(1<<40)
	var claims, write func()
	claims = func() {
		term, version = term+1, version+1
		s.claim, s.progress = claim{term, 5, claimCampaign}, s.progress+1
		for _, n := range w.nodes[:4] {
			w.events.push(w.now+w.delay(), simEvent{n: n, incarnation: n.incarnation, row: &fabric.Row{Owner: 5, Incarnation: bad.incarnation, Version: version, Sections: s.append(nil)}})
		}
		w.at(w.now+100*time.Millisecond, claims)
	}
	write = func() {
		for _, n := range w.nodes[:4] {
			if n.leads {
				_ = n.rn.Propose([]byte("x"))
				w.pump(n)
			}
		}
		w.at(w.now+10*time.Millisecond, write)
	}
	claims()
	write()
	w.run(w.now+3*time.Second, nil)
	if n := len(w.committed) - before; n < 290 || len(w.leaders) != led || w.err() != nil {
		t.Errorf("%d of 300 writes, %d more leaders: %v", n, len(w.leaders)-led, w.err())
	}
}

// A modified member asks for pre-votes without end, with a log that none can beat, and never
// campaigns. The leader dies. Stock raft elects another one, as pre-votes cost nothing.
func TestPreVoteFloodDoesNotBlockElection(t *testing.T) {
	took := func(mode Mode) time.Duration {
		unknown := func(a *Arbiter) { a.position.known = false } // raft is on its own
		w := newWorld(setup{seed: 1, voters: 5, mode: mode, preVote: true, checkQuorum: true, tamper: unknown})
		w.at(time.Millisecond, func() { must(w.nodes[0].rn.Campaign()); w.pump(w.nodes[0]) })
		w.run(300*time.Millisecond, nil)
		bad, term := w.nodes[4], w.nodes[0].rn.BasicStatus().GetTerm()
		w.crash(bad, true)
		var ask func()
		ask = func() {
			for _, n := range w.nodes[:4] {
				m := msg(raftpb.MsgPreVote, 5, n.id, w.highest()+1)
				m.LogTerm, m.Index = new(w.highest()+1), new(uint64(1<<30))
				w.route(bad, m)
			}
			w.at(w.now+5*time.Millisecond, ask)
		}
		ask()
		w.run(w.now+100*time.Millisecond, nil)
		start := w.now
		w.crash(w.nodes[0], true)
		w.run(w.now+20*time.Second, func() bool { n := w.leader(); return n != nil && n.rn.BasicStatus().GetTerm() > term })
		if w.err() != nil {
			t.Error(w.err())
		}
		return w.now - start
	}
	stock, on := took(Off), took(On)
	if on > 2*stock {
		t.Errorf("a leader after %v, with stock raft after %v", on, stock)
	}
}

// In a joint configuration only a voter that is about to leave can win. An election that could
// choose nobody would hold raft's own pre-votes, and drop their grants.
func TestOutgoingVoterIsNominatedIfNobodyElseCanWin(t *testing.T) {
	m := Members{Voters: []fabric.MemberID{1, 2, 3}, Outgoing: []fabric.MemberID{4, 5, 6}}
	b := steadyCluster(t, On, m, 1, 2, 3, 4, 5, 6)
	b.arbiters[4].position.set(entry{5, 11})
	b.arbiters[5].position.set(entry{5, 12})
	b.publish(4)
	b.publish(5)
	b.kill(0)
	b.advance(5 * ms)
	if b.out[5].Inject == nil {
		t.Errorf("2 endorses %+v, 6 %+v", b.arbiters[1].endorsement, b.arbiters[5].endorsement)
	}
}

// MaxTermLift bounds how far one row lifts a term. Two rows together could lift it further; then
// all would abstain, as the term is too far, until they restart.
func TestTermLimitCannotBeExceededInSteps(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	s := b.arbiters[4].lastSection
	b.down[4] = true
	for i := range uint64(2) {
		s.claim = claim{5 + (i+1)*MaxTermLift, 5, claimCampaign}
		for _, a := range b.arbiters[:4] {
			_ = a.Row(b.now, &fabric.Row{Owner: 5, Incarnation: 1, Version: 1<<40 + i, Sections: s.append(nil)})
		}
	}
	b.exchange()
	if why := b.arbiters[1].whyAbstaining(); why != "" {
		t.Errorf("2 abstains: %q, its raft is at %d, the claim at %d", why, b.arbiters[1].term, b.arbiters[1].claim.term)
	}
}

// A member that does not know its own term must not believe every other.
func TestMemberWithUnknownTermIgnoresClaims(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	a, err := New(Config{Self: 2, PreVote: true, CheckQuorum: true}, 0)
	must(err)
	must(a.SetMembers(0, voters(1, 2, 3)))
	a.SetMode(0, On)
	s := b.arbiters[2].lastSection
	s.claim = claim{math.MaxUint64, 3, claimLead}
	err = a.Row(ms, &fabric.Row{Owner: 3, Incarnation: 1, Version: 1, Sections: s.append(nil)})
	a.Receive(2*ms, msg(raftpb.MsgHeartbeat, 1, 2, 5))
	if a.claim != (claim{5, 1, claimLead}) && !errors.Is(err, ErrRow) {
		t.Errorf("1 leads term 5, and 2 believes in %+v for ever", a.claim)
	}
}
