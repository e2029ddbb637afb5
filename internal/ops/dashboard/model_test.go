package dashboard

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

// A fixture is a model and the reports of three members. Initially the cluster is healthy and m0 is
// the leader in term 2.
type fixture struct {
	*model
	now     time.Time
	answers []*report
}

const firstID = 0xabcdef0123456780

func memberID(i int) fabric.MemberID { return firstID + fabric.MemberID(i) }

func id(i int) string { return memberID(i).String() }

func newFixture() *fixture {
	s := &fixture{now: time.Unix(1e9, 0)}
	var list []*etcdserverpb.Member
	for i := range 3 {
		list = append(list, &etcdserverpb.Member{ID: firstID + uint64(i), Name: fmt.Sprint("m", i), ClientURLs: []string{fmt.Sprint("https://m", i)}})
	}
	for i, l := range list {
		r := &report{endpoint: l.ClientURLs[0], members: list, server: serverDV, state: &status.Member{}, metrics: &metrics{}}
		r.status = &etcdserverpb.StatusResponse{Header: &etcdserverpb.ResponseHeader{ClusterId: 1, MemberId: l.ID}, Leader: firstID, RaftTerm: 2}
		for j := range list { // Include the member itself, so that Peers[j] describes member j.
			r.state.Peers = append(r.state.Peers, status.Peer{Member: memberID(j), Route: "udp", ActiveSince: &s.now, Authenticated: i != j})
		}
		s.answers = append(s.answers, r)
	}
	s.model = newModel([]string{"https://m0"}, s.now)
	s.runFor(PollInterval)
	return s
}

func (s *fixture) peer(from, to int) *status.Peer { return &s.answers[from].state.Peers[to] }

func (s *fixture) fail(i int) {
	s.answers[i] = &report{endpoint: s.answers[i].endpoint, err: errors.New("refused")}
}

func (s *fixture) kill(i int) {
	for _, r := range s.answers {
		r.state.Peers[i].Suspected = true
	}
	s.fail(i)
}

// runFor advances the time by d and submits every non-nil report on each tick.
func (s *fixture) runFor(d time.Duration) *fixture {
	for range d / tickInterval {
		s.now = s.now.Add(tickInterval)
		for _, r := range s.answers {
			if r != nil {
				fresh := *r
				fresh.at = s.now
				s.report(&fresh)
			}
		}
		s.advance(s.now, s.now.Nanosecond() == 0)
	}
	return s
}

func (s *fixture) currentView() *View { return s.view(s.now, time.Minute) }

// describeView summarizes the roles, the links that are not up, and the notes. Ongoing notes end
// with an exclamation mark.
func describeView(v *View) string {
	var all []string
	for _, m := range v.Members {
		all = append(all, m.Role)
	}
	for _, l := range v.Links {
		if l.State != linkUp && l.State != linkAbsent {
			all = append(all, l.From[15:]+l.To[15:]+":"+l.State)
		}
	}
	for _, n := range v.Notes {
		all = append(all, "| "+n.Text+map[bool]string{true: "!"}[n.To == 0])
	}
	return strings.Join(all, " ")
}

func TestDashboardShowsRolesLinksAndProblemsOfCluster(t *testing.T) {
	const healthy = "leader follower follower"
	for name, c := range map[string]struct {
		do   func(*fixture)
		want string
	}{
		"healthy cluster": {func(*fixture) {}, healthy},
		"leader is down and not yet replaced": {func(s *fixture) { s.kill(0) },
			"down leaderless leaderless | No leader: writes are blocked! | m0 is down! | m0 is suspected by m1, m2!"},
		"leader is unreachable only for the dashboard": {func(s *fixture) { s.fail(0) }, healthy + " 01:unknown 02:unknown | m0 does not respond to the dashboard!"},
		"a member hangs": {func(s *fixture) { s.answers[2] = nil }, "leader follower running 20:unknown 21:unknown | m2 does not respond to the dashboard!"},
		"no member responds": {func(s *fixture) { s.fail(0); s.fail(1); s.fail(2) },
			"unknown unknown unknown | m0 does not respond to the dashboard! | m1 does not respond to the dashboard! | m2 does not respond to the dashboard!"},
		"stale leader": {func(s *fixture) {
			for _, r := range s.answers[1:] {
				r.status.Leader, r.status.RaftTerm = firstID+1, 3
			}
		}, "leaderless leader follower | m0 does not follow the leader!"},
		"one direction is relayed": {func(s *fixture) { s.peer(2, 1).Route, s.peer(2, 1).Relay = "relay", memberID(0) }, healthy + " 21:relay | m2 reaches m1 through m0!"},
		"cut link that rafthttp still reports as active": {func(s *fixture) {
			s.peer(1, 2).Route, s.peer(1, 2).DialError = rafthttp, "i/o timeout"
			s.peer(2, 1).Route, s.peer(2, 1).Authenticated = rafthttp, false
		}, healthy + " 12:cut 21:cut | m1 and m2 are cut off from each other!"},
		"isolated member": {func(s *fixture) {
			for i := range 2 {
				s.peer(i, 2).ActiveSince, s.peer(2, i).ActiveSince = nil, nil
			}
		}, healthy + " 02:cut 12:cut 20:cut 21:cut | m2 is cut off from all other members!"},
		"stock member with one inactive peer": {func(s *fixture) {
			s.peer(0, 2).Route, s.peer(0, 2).DialError = rafthttp, "peer supports only rafthttp"
			s.answers[2].state, s.answers[2].metrics.peers = nil, map[string]peerMetrics{id(0): {active: true}}
		}, healthy + " 21:cut | m2 receives nothing from m1!"},
		"stock member receives nothing but reports active peers": {func(s *fixture) {
			s.answers[2].state, s.answers[2].metrics.peers = nil, map[string]peerMetrics{id(0): {true, 1, maxIdleRounds}, id(1): {true, 1, maxIdleRounds}}
		}, healthy + " 20:cut 21:unknown | m2 receives nothing from m0!"},
		"brief problem is dropped": {func(s *fixture) {
			s.peer(1, 2).Suspected = true
			s.runFor(PollInterval)
			s.peer(1, 2).Suspected = false
		}, healthy},
		"resolved problem stays in the history": {func(s *fixture) {
			s.answers[1].status.Leader = 0
			s.runFor(2 * PollInterval)
			s.answers[1].status.Leader = firstID
		},
			healthy + " | m1 does not follow the leader"},
		"an alarm": {func(s *fixture) {
			for _, r := range s.answers {
				r.status.Errors = []string{"NOSPACE"}
			}
			s.peer(0, 1).Suspected = true
		}, healthy + " 01:cut | Alarm: NOSPACE! | m1 is suspected by m0! | m0 receives nothing from m1!"},
		"a member is removed": {func(s *fixture) {
			s.answers[1].members, s.answers[1].status.RaftAppliedIndex = s.answers[1].members[:2], 1
		},
			"leader follower | m2 was removed from the cluster"},
		"Byzantine member is exposed": {func(s *fixture) {
			for _, r := range s.answers[1:] {
				r.state.Audit = &status.Audit{Reports: []status.AuditReport{{Member: memberID(0), Verdict: status.VerdictExposed, Text: "member " + id(0) + " lied", Time: s.now}}}
			}
		}, healthy + " | According to m1, m2: EXPOSED: m0 lied. Stop it, save its data, then run: etcdctl member remove " + id(0) + "!"},
		"a member is damaged": {func(s *fixture) {
			damaged := status.DataCheckFinding{Member: memberID(0), Fault: status.DataDamaged, Text: "member " + id(0) + " is damaged", Since: s.now}
			s.answers[1].state.DataCheck = &status.DataCheck{Findings: []status.DataCheckFinding{damaged}}
		}, healthy + " | According to m1: DAMAGED: m0 is damaged. Save every member's data with 'etcdctl snapshot save' and compare it with 'raftdv diff', then replace that member!"},
		"expired audit suspicion": {func(s *fixture) {
			s.answers[1].state.Audit = &status.Audit{Reports: []status.AuditReport{{Member: memberID(0), Verdict: "missing", Text: "none", Time: s.now.Add(-auditRepeatInterval)}}}
		}, healthy + " | According to m1: suspicion (missing), no evidence: none"},
		"one endpoint belongs to another cluster": {func(s *fixture) { s.answers[1].status.Header.ClusterId = 2 },
			"leader running follower 10:unknown 12:unknown | m1 does not respond to the dashboard!"},
		"cluster is recreated": {func(s *fixture) {
			s.addInstantNote(kindMember, s.now, "forgotten")
			for _, r := range s.answers {
				r.status.Header.ClusterId = 2
			}
		}, healthy},
	} {
		s := newFixture()
		c.do(s)
		if got := describeView(s.runFor(5 * PollInterval).currentView()); got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, c.want)
		}
	}
}

func TestInsecureAdvertisedURLsAreNotPolled(t *testing.T) {
	s := newFixture()
	s.answers[0].members[1].ClientURLs = []string{"http://m1", "unix:///var/run/socket"}
	v := s.runFor(PollInterval).currentView()
	if got := s.endpoints(); !slices.Equal(got, []string{"https://m0", "https://m2"}) || !strings.Contains(v.Members[1].Error, "--endpoints") {
		t.Errorf("endpoints() = %v and m1's error = %q, want m1 to be skipped with a hint about --endpoints", got, v.Members[1].Error)
	}
}

func TestElectionReportedBySeveralMembersIsListedOnceWithMostDetail(t *testing.T) {
	s := newFixture()
	play := func(member int, took float64, rounds ...int) {
		w := new(electionTracker)
		emit := func(ms, peer int, e status.ElectionEvent) {
			s.event(w, &status.Event{Time: s.now.Add(time.Duration(ms) * time.Millisecond), Member: memberID(member), Peer: memberID(peer), Election: &e})
		}
		// Simulate a member that starts and learns of the current leader.
		emit(-900, 0, status.ElectionEvent{Kind: "elected", Term: 2})
		emit(-500, 0, status.ElectionEvent{Kind: "suspected", Term: 2, Reason: "silence"})
		emit(4, 0, status.ElectionEvent{Kind: "round", Term: 2})
		emit(5, 0, status.ElectionEvent{Kind: "started", Term: 2})
		for _, r := range rounds {
			emit(6+r, r, status.ElectionEvent{Kind: "round", Term: uint64(2 + r)})
		}
		emit(20, 2, status.ElectionEvent{Kind: "elected", Term: 4, Detection: 5, Duration: took})
	}
	for _, r := range s.answers {
		r.status.Leader, r.status.RaftTerm = firstID+2, 4
	}
	if all := s.runFor(tickInterval).currentView().Elections; len(all) != 1 || all[0].Previous != "m0" || all[0].Leader != "m2" || all[0].Duration != 0 {
		t.Errorf("elections without events = %+v, want one unmeasured election from m0 to m2", all)
	}
	play(1, 15, 1, 2, 2)
	play(2, 14, 2) // The winner's report lacks one of the election's rounds.
	all := s.runFor(tickInterval).currentView().Elections
	want := []electionStep{{5, false, "election started: a majority suspects m0 in term 2"}, {7, true, "m1 campaigns for term 3"}, {8, true, "m2 campaigns for term 4"}, {20, false, "m2 becomes leader"}}
	if len(all) != 1 || all[0].Rounds != 2 || all[0].Duration != 15 || all[0].Reporter != "m1" || !slices.Equal(all[0].Steps, want) {
		t.Errorf("elections with events = %+v, want only m1's report with two rounds", all)
	}
}

// A member that sends oversized strings, floods of events or NaNs must not exhaust memory or break
// the JSON encoding.
func TestDashboardDataStaysBoundedWithHostileInput(t *testing.T) {
	s := newFixture()
	long, w := strings.Repeat("é", 1<<12), new(electionTracker)
	s.peer(0, 1).Links = []status.Link{{Fabric: "udp", RTT: math.NaN()}}
	s.peer(0, 1).DialError, s.answers[0].members[1].Name = long, long
	for i := range 2 * maxSpans {
		s.answers[1].status.Leader = firstID * uint64(i%2)
		for _, kind := range []string{"false-suspicion", "failed", "elected"} {
			s.event(w, &status.Event{Time: s.now, Peer: math.MaxUint64, Election: &status.ElectionEvent{Kind: kind, Term: uint64(i), Reason: long, Duration: math.Inf(1), Detection: 1}})
		}
		s.runFor(tickInterval)
	}
	for range maxSamples + 1 {
		s.samples = append(s.samples, sample{from: s.now, to: s.now})
	}
	s.addWrites(s.answers[0].endpoint, &writes{millis: math.NaN()})
	s.runFor(PollInterval)
	v := s.view(s.now, history)
	b, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	if len(b) > 200<<10 || len(v.Notes) > maxNotes || len(v.Elections) > maxElections || len(s.member(id(1)).spans) > maxSpans || len(s.samples) > maxSamples {
		t.Errorf("view exceeds its limits: %d bytes, %d notes, %d elections, %d spans, %d samples", len(b), len(v.Notes), len(v.Elections), len(s.member(id(1)).spans), len(s.samples))
	}
}

func TestPollsWithoutTrafficAreCountedPerPeer(t *testing.T) {
	page := func(a, b int) *metrics {
		return parseMetrics(fmt.Appendf(nil, "%[1]s{From=\"a\"} %[2]d\n%[1]s{From=\"b\"} %[3]d\n%[4]s{Remote=\"b\"} 1\n%[5]s %[2]d\n", receivedMetric, a, b, activeMetric, failedMetric))
	}
	second, third := page(2, 7), page(5, 7)
	second.compareWith(page(2, 7))
	if w := third.compareWith(second); w.failed != 3 || third.peers["a"] != (peerMetrics{false, 5, 0}) || third.peers["b"] != (peerMetrics{true, 7, 2}) {
		t.Errorf("writes = %+v, peers = %+v, want 3 failures, a not idle, and b idle for 2 rounds", w, third.peers)
	}
}

func TestWriteRateAndLatencyAreComputedFromHistograms(t *testing.T) {
	before := writes{millis: 10, failed: 1}
	after := writes{millis: 310, failed: 3}
	for i := range buckets {
		before.cumulative[i] = 10
		// 90 writes of 1 to 2 ms, and 10 of 8 to 16 ms
		after.cumulative[i] = 10 + map[bool]float64{true: 90}[i >= 1] + map[bool]float64{true: 10}[i >= 4]
	}
	begin := time.Unix(600, 0)
	var samples []sample
	for i := range time.Duration(90) {
		samples = append(samples, sample{begin.Add(i * time.Second), begin.Add((i + 1) * time.Second), after.since(before)})
	}
	if got := sum(samples[:2]); got.Rate != 100 || got.Mean != 3 || got.P99 != 15.2 || got.Failed != 4 {
		t.Errorf("sum() = %+v, want rate 100, mean 3, p99 15.2 and 4 failures", got)
	}
	if got := before.since(after); got != before {
		t.Errorf("since() after a restart = %+v, want the new counters unchanged", got)
	}
	if got := points(samples, begin.Add(time.Minute), 10*time.Second); len(got) != 4 || got[1].To-got[1].From != 10e3 || got[1].Rate != 100 {
		t.Errorf("points() = %+v, want 4 points of 10s with rate 100", got)
	}
}
