package dashboard

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

// A fixture is a model and the answers of three members. Initially the cluster is healthy and m0 is
// the leader in term 2.
type fixture struct {
	*Model
	now     time.Time
	answers []survey.Answer
}

const firstID = 0xabcdef0123456780

func memberID(i int) fabric.MemberID { return firstID + fabric.MemberID(i) }

func newFixture() *fixture {
	s := &fixture{now: time.Unix(1e9, 0)}
	for i := range 3 {
		// The peers include the member itself, so that Peers[j] describes member j.
		state := status.Member{Member: memberID(i), Health: new(status.Health)}
		for j := range 3 {
			account := status.MemberHealth{Member: memberID(j), Name: fmt.Sprint("m", j)}
			state.Health.Members = append(state.Health.Members, account)
			state.Peers = append(state.Peers, status.Peer{Member: memberID(j), Route: "udp"})
		}

		header := &etcdserverpb.ResponseHeader{ClusterId: 1, MemberId: uint64(memberID(i))}
		s.answers = append(s.answers, survey.Answer{
			States: []status.Member{state},
			Status: &etcdserverpb.StatusResponse{Header: header, Leader: firstID, RaftTerm: 2},
		})
	}

	s.Model = NewModel(s.now)
	return s.runFor(PollInterval)
}

func (s *fixture) state(i int) *status.Member { return &s.answers[i].States[0] }

func (s *fixture) peer(from, to int) *status.Peer { return &s.state(from).Peers[to] }

func (s *fixture) kill(i int) {
	for j := range s.answers {
		s.state(j).Health.Members[i].Cause = status.Unreachable
	}
	s.answers[i] = survey.Answer{Err: errors.New("refused")}
}

// loseLeader makes m1 follow nobody for the duration d.
func (s *fixture) loseLeader(d time.Duration) {
	s.answers[1].Status.Leader = 0
	s.runFor(d)
	s.answers[1].Status.Leader = firstID
}

// runFor advances the time by d, and polls as often as a dashboard may.
func (s *fixture) runFor(d time.Duration) *fixture {
	for range d / minPollInterval {
		s.now = s.now.Add(minPollInterval)
		s.Update(survey.Assess(survey.Evidence{Asked: s.now, Time: s.now, Answers: s.answers}), s.now)
	}
	return s
}

func (s *fixture) currentView() *View { return s.View(s.now, time.Minute) }

// describeView summarizes the roles, the links that are not up, and the notes. Ongoing notes end
// with an exclamation mark, and those whose end was not seen with a question mark.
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
		all = append(all, "| "+n.Text+map[bool]string{true: "!"}[n.To == 0]+map[bool]string{true: "?"}[n.Unobserved])
	}
	return strings.Join(all, " ")
}

func TestDashboardShowsRolesLinksAndProblemsOfCluster(t *testing.T) {
	const healthy = "leader follower follower"
	for name, c := range map[string]struct {
		do   func(*fixture)
		want string
	}{
		"healthy cluster": {do: func(*fixture) {}, want: healthy},
		"leader is down and not yet replaced": {
			do:   func(s *fixture) { s.kill(0) },
			want: "down leaderless leaderless | there is no working leader! | m0: unreachable: it is down or cut off!",
		},
		"stale leader": {
			do: func(s *fixture) {
				for _, a := range s.answers[1:] {
					a.Status.Leader = firstID + 1
					a.Status.RaftTerm = 3
				}
			},
			want: "leaderless leader follower | m0: behind: it does not follow the leader!",
		},
		"one direction is relayed": {
			do: func(s *fixture) {
				s.peer(2, 1).Route = "relay"
				s.peer(2, 1).Relay = memberID(0)
			},
			want: healthy + " 21:relay | the link between m1 and m2 is cut: their messages are relayed through m0!",
		},
		"one member does not hear another": {
			do:   func(s *fixture) { s.state(1).Health.Members[2].Cause = status.Unreachable },
			want: healthy + " 12:cut 21:cut | the link between m1 and m2 is cut!",
		},
		"brief problem is dropped": {
			do:   func(s *fixture) { s.loseLeader(PollInterval) },
			want: healthy,
		},
		"resolved problem stays in the history": {
			do:   func(s *fixture) { s.loseLeader(3 * PollInterval) },
			want: healthy + " | m1: behind: it does not follow the leader",
		},
		"a member is removed": {
			do: func(s *fixture) {
				s.state(1).Health.Members = s.state(1).Health.Members[:2]
				s.answers[1].Status.RaftAppliedIndex = 1
			},
			want: "leader follower | m2 was removed from the cluster",
		},
		"a past finding": {
			do: func(s *fixture) {
				r := status.AuditReport{Member: firstID, Verdict: "missing", Text: "none", Time: s.now.Add(-time.Hour)}
				s.state(1).Audit = &status.Audit{Reports: []status.AuditReport{r}}
			},
			want: healthy + " | m0 is suspected (missing): according to m1: suspicion (missing), no evidence: none",
		},
		"an episode of bypassing between two polls": {
			do: func(s *fixture) {
				bypass := &status.BypassEvent{Reason: "no-view"}
				s.event(new(electionTracker), &status.Event{Time: s.now, Member: memberID(1), Bypass: bypass})
			},
			want: healthy + " | m1 reports: messages bypass the order: this member belongs to no view",
		},
		"cluster is recreated": {
			do: func(s *fixture) {
				s.addInstantNote(survey.KindMember, s.now, "forgotten")
				for _, a := range s.answers {
					a.Status.Header.ClusterId = 2
				}
			},
			want: healthy + " | another cluster has taken the place of the one that was shown",
		},
	} {
		s := newFixture()
		c.do(s)
		if got := describeView(s.runFor(5 * PollInterval).currentView()); got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, c.want)
		}
	}
}

func TestElectionReportedBySeveralMembersIsListedOnceWithMostDetail(t *testing.T) {
	s := newFixture()
	play := func(member int, took float64, rounds ...int) {
		w := new(electionTracker)
		emit := func(ms, peer int, e status.ElectionEvent) {
			s.event(w, &status.Event{
				Time:     s.now.Add(time.Duration(ms) * time.Millisecond),
				Member:   memberID(member),
				Peer:     memberID(peer),
				Election: &e,
			})
		}
		// Simulate a member that starts and learns of the current leader.
		emit(-900, 0, status.ElectionEvent{Kind: "elected", Term: 2})
		emit(-500, 0, status.ElectionEvent{Kind: "suspected", Term: 2, Reason: "silence"})
		emit(4, 0, status.ElectionEvent{Kind: "campaign", Term: 2})
		emit(5, 0, status.ElectionEvent{Kind: "started", Term: 2})
		for _, r := range rounds {
			emit(6+r, r, status.ElectionEvent{Kind: "campaign", Term: uint64(2 + r)})
		}
		emit(9, 0, status.ElectionEvent{Kind: "campaign", Term: 4})
		emit(20, 2, status.ElectionEvent{Kind: "elected", Term: 4, Detection: 5, Duration: took, TermRise: 2})
	}
	for _, r := range s.answers {
		r.Status.Leader, r.Status.RaftTerm = firstID+2, 4
	}
	unmeasured := s.runFor(minPollInterval).currentView().Elections
	if len(unmeasured) != 1 {
		t.Fatalf("elections without events = %+v, want only one", unmeasured)
	}
	if e := unmeasured[0]; e.Previous != "m0" || e.Leader != "m2" {
		t.Errorf("the election without events is from %q to %q, want from m0 to m2", e.Previous, e.Leader)
	}
	if got := unmeasured[0].Duration; got != 0 {
		t.Errorf("the election without events has Duration = %v, want 0", got)
	}
	play(1, 15, 1, 2, 2)
	play(2, 14, 2) // The winner's report lacks one of the election's rounds.
	all := s.runFor(minPollInterval).currentView().Elections
	want := []electionStep{
		{5, false, "election started: a majority suspects m0 in term 2"},
		{7, true, "m1 campaigns for term 3"},
		{8, true, "m2 campaigns for term 4"},
		{9, false, "m0 campaigns for term 4"},
		{20, false, "m2 becomes leader"},
	}
	if len(all) != 1 {
		t.Fatalf("elections with events = %+v, want only one", all)
	}
	if e := all[0]; e.Reporter != "m1" || e.Rounds != 2 || e.Duration != 15 {
		t.Errorf("%s reports %d rounds in %v ms, want m1 with 2 rounds in 15 ms", e.Reporter, e.Rounds, e.Duration)
	}
	if got := all[0].TermRise; got != 2 {
		t.Errorf("TermRise = %d, want 2", got)
	}
	if diff := cmp.Diff(want, all[0].Steps); diff != "" {
		t.Errorf("the steps differ (-want +got):\n%s", diff)
	}
}

// A member that sends oversized strings, floods of events or NaNs must not exhaust memory or break
// the JSON encoding.
func TestDashboardDataStaysBoundedWithHostileInput(t *testing.T) {
	s := newFixture()
	long, w := strings.Repeat("é", 1<<12), new(electionTracker)
	s.peer(0, 1).Links = []status.Link{{Fabric: "udp", RTT: math.NaN()}}
	s.peer(0, 1).DialError, s.state(0).Health.Members[1].Name = long, long
	for i := range 2 * maxSpans {
		s.answers[1].Status.Leader = firstID * uint64(i%2)
		for _, kind := range []string{"false-suspicion", "failed", "elected"} {
			s.event(w, &status.Event{
				Time:     s.now,
				Peer:     math.MaxUint64,
				Election: &status.ElectionEvent{Kind: kind, Term: uint64(i), Reason: long, Duration: math.Inf(1), Detection: 1},
			})
		}
		s.runFor(minPollInterval)
	}
	for range maxSamples + 1 {
		s.samples = append(s.samples, sample{from: s.now, to: s.now})
	}
	s.answers[0].Metrics = parseMetrics(t, fmt.Sprintf("etcd_server_id{server_id=%q} 1\n%s NaN\n", memberID(0), failedMetric))
	s.runFor(2 * PollInterval)
	v := s.View(s.now, history)
	b, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	for what, c := range map[string]struct{ got, limit int }{
		"bytes":     {got: len(b), limit: 200 << 10},
		"notes":     {got: len(v.Notes), limit: maxNotes},
		"elections": {got: len(v.Elections), limit: maxElections},
		"spans":     {got: len(s.members[memberID(1)].spans), limit: maxSpans},
		"samples":   {got: len(s.samples), limit: maxSamples},
	} {
		if c.got > c.limit {
			t.Errorf("the view has %d %s, want at most %d", c.got, what, c.limit)
		}
	}
}
