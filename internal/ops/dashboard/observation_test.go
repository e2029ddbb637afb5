package dashboard

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

// silence makes the given members fail to answer, before their peers have noticed anything.
func (s *fixture) silence(members ...int) {
	for _, i := range members {
		s.answers[i] = survey.Answer{Endpoint: s.answers[i].Endpoint, Err: errors.New("refused")}
	}
}

// heal gives the members the answers of a healthy cluster with the given leader, term and processes.
func (s *fixture) heal(leader int, term, incarnation uint64) {
	s.answers = newFixture().answers
	for i, a := range s.answers {
		a.Status.Leader = uint64(memberID(leader))
		a.Status.RaftTerm = term
		s.state(i).Incarnation = incarnation
	}
}

// elect lets m1 report an election that has just ended.
func (s *fixture) elect(term uint64, took float64) {
	last := &status.LastElection{Ended: s.now, Term: term, Leader: memberID(1), Previous: memberID(0), Duration: took}
	s.state(1).Elections = &status.Elections{Last: last}
}

// edit changes what all members that answer say about member i.
func (s *fixture) edit(i int, change func(*status.MemberHealth)) {
	for j, a := range s.answers {
		if a.Err == nil {
			change(&s.state(j).Health.Members[i])
		}
	}
}

func TestVerdictHoldsOnlyBrieflyAfterTheMembersWereAsked(t *testing.T) {
	s := newFixture()
	asked := s.now
	s.Update(survey.Assess(survey.Evidence{Asked: asked, Answers: s.answers}), asked.Add(survey.MaxPollingRound))

	for age, want := range map[time.Duration]survey.Verdict{
		survey.MaxPollingRound: survey.Healthy,
		3 * time.Second:        NotObserved,
		-time.Minute:           NotObserved, // The clock was set back.
	} {
		v := s.View(asked.Add(age), time.Minute)
		if v.Verdict != want {
			t.Errorf("after %v, the verdict is %q, want %q", age, v.Verdict, want)
		}
		if expires := v.Now + v.ValidFor; expires != asked.Add(maxAge).UnixMilli() {
			t.Errorf("after %v, the view expires at %d, want %v after %d", age, expires, maxAge, asked.UnixMilli())
		}
	}
}

func TestTimeWithoutRoundsIsAGap(t *testing.T) {
	const pause = 11 * time.Second
	s := newFixture()
	seen := s.now

	// The round that the pause interrupts finds that its time is up.
	s.now = s.now.Add(pause)
	s.silence(1, 2)
	s.Update(survey.Assess(survey.Evidence{Asked: seen, Time: s.now, Answers: s.answers}), s.now)
	if got, want := describeView(s.currentView()), "unobserved unobserved unobserved"; got != want {
		t.Errorf("after the pause:\n got %s\nwant %s", got, want)
	}

	s.heal(1, 3, 0)
	v := s.runFor(5 * PollInterval).currentView()
	if got, want := describeView(v), "follower leader follower | "+gapText; got != want {
		t.Errorf("later:\n got %s\nwant %s", got, want)
	}
	want := []span{
		{From: seen.Add(PollInterval).UnixMilli(), Role: roleUnobserved},
		{From: seen.Add(pause + minPollInterval).UnixMilli(), Role: roleFollower},
	}
	if got := v.Members[0].Spans[1:]; !slices.Equal(got, want) {
		t.Errorf("the old leader's lane goes on with %v, want %v", got, want)
	}
}

func TestIncidentEndsOnlyWhenItIsSeenToBeOver(t *testing.T) {
	cause := func(c status.Cause) func(*fixture) {
		return func(s *fixture) { s.edit(2, func(m *status.MemberHealth) { m.Cause = c }) }
	}
	kill := func(members ...int) func(*fixture) {
		return func(s *fixture) {
			for _, i := range members {
				s.edit(i, func(m *status.MemberHealth) { m.Cause = status.Unreachable })
			}
			s.silence(members...)
		}
	}
	expireToken := func(s *fixture) {
		s.answers[2] = survey.Answer{Endpoint: s.answers[2].Endpoint, Err: adminclient.ErrLogin}
	}
	byzantine := func(s *fixture) {
		s.state(2).Audit = &status.Audit{Reports: []status.AuditReport{{Member: firstID, Verdict: status.VerdictExposed, Time: s.now}}}
	}

	for _, tc := range []struct {
		incident    string
		begin, hide func(*fixture)
	}{
		{incident: "the quorum is lost", begin: kill(0, 1), hide: kill(2)},
		{incident: "the quorum is lost", begin: kill(0, 1), hide: expireToken},
		{incident: "m2: unreachable", begin: kill(2), hide: kill(0, 1)},
		{incident: "m2: disk hung", begin: cause(status.DiskHung), hide: kill(2)},
		{incident: "m2: disk slow", begin: cause(status.DiskSlow), hide: cause(status.StarvedOfCPU)},
		{incident: "m2: cut off", begin: cause(status.CutOff), hide: kill(0, 1)},
		{incident: "m2: behind", begin: func(s *fixture) { s.answers[2].Status.Leader = 0 }, hide: kill(0)},
		{incident: "m2 answers only its peers", begin: func(s *fixture) { s.silence(2) }, hide: kill(2)},
		{incident: "the link between m1 and m2", begin: func(s *fixture) { s.peer(2, 1).Route = "relay" }, hide: kill(1)},
		{incident: "m2 cannot open new", begin: func(s *fixture) { s.peer(2, 1).NewConnectionError = "no" }, hide: kill(2)},
		{incident: "m1 is suspected of", begin: func(s *fixture) { s.peer(2, 1).Disruptive = "terms" }, hide: kill(2)},
		{incident: "m0 is Byzantine", begin: byzantine, hide: kill(2)},
		{incident: "writes fail", begin: func(s *fixture) { s.state(0).Health.Alarms = []string{"CORRUPT"} }, hide: kill(0, 1, 2)},
	} {
		t.Run(tc.incident, func(t *testing.T) {
			s := newFixture()
			after := func(step func(*fixture)) (n note, found bool) {
				step(s)
				notes := s.runFor(6 * PollInterval).currentView().Notes
				i := slices.IndexFunc(notes, func(n note) bool { return strings.HasPrefix(n.Text, tc.incident) })
				if i < 0 {
					return note{}, false
				}
				return notes[i], true
			}

			if n, found := after(tc.begin); !found || n.To != 0 || n.Unobserved {
				t.Fatalf("the incident is not ongoing: %s", describeView(s.currentView()))
			}
			if n, found := after(tc.hide); !found || n.To != 0 || !n.Unobserved {
				t.Errorf("the hidden incident is not open and unobserved: %s", describeView(s.currentView()))
			}
			if n, found := after(func(s *fixture) { s.heal(0, 2, 0) }); found && (n.To == 0 || !n.Unobserved) {
				t.Errorf("the incident has not ended at an unknown time: %s", describeView(s.currentView()))
			}
		})
	}
}

func TestClusterThatIsCreatedAnewWithTheSameIDsGetsANewHistory(t *testing.T) {
	for name, tc := range map[string]struct {
		term uint64 // after all members have started again
		want []float64
	}{
		"restarted":                  {term: 4, want: []float64{10, 0, 20}},
		"created anew":               {term: 2, want: []float64{20}},
		"created anew, at that term": {term: 3, want: []float64{20}},
	} {
		s := newFixture()
		s.heal(1, 3, 1)
		s.elect(3, 10)
		s.runFor(PollInterval).heal(0, tc.term, 2)
		s.runFor(PollInterval).heal(1, tc.term+1, 2)
		s.elect(tc.term+1, 20)

		var got []float64
		for _, e := range s.runFor(PollInterval).currentView().Elections {
			got = append(got, e.Duration)
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: the elections took %v ms, want %v", name, got, tc.want)
		}
	}
}

func TestElectionShowsTheOutageThatPausedMembersHaveMissed(t *testing.T) {
	const outage = 20 * time.Second
	for name, tc := range map[string]struct {
		silent     []int
		measured   float64
		want       time.Duration
		lowerBound bool
	}{
		"two are paused": {silent: []int{0, 2}, measured: 436, want: outage - minPollInterval},
		"two are down":   {silent: []int{0, 2}, measured: 20_100},
		"all are paused": {silent: []int{0, 1, 2}, measured: 436, lowerBound: true},
	} {
		s := newFixture()
		for _, i := range tc.silent {
			s.edit(i, func(m *status.MemberHealth) { m.Cause = status.Unreachable })
		}
		s.silence(tc.silent...)
		s.runFor(outage).heal(1, 3, 0)
		s.elect(3, tc.measured)

		// The next election has nothing to do with the outage.
		s.runFor(time.Minute).heal(1, 4, 0)
		s.elect(4, 50)

		all := s.runFor(PollInterval).currentView().Elections
		if e := all[0]; e.Outage != float64(tc.want.Milliseconds()) || e.LowerBound != tc.lowerBound {
			t.Errorf("%s: the election is %+v, want an outage of %v, and LowerBound = %t", name, e, tc.want, tc.lowerBound)
		}
		if e := all[1]; e.Outage != 0 || e.LowerBound {
			t.Errorf("%s: the next election is %+v, want no outage", name, e)
		}
	}
}

func TestChangesOfMembersAreListedByName(t *testing.T) {
	const url = "http://m3"
	s := newFixture()
	for i := range s.answers {
		h := s.state(i).Health
		h.Members = append(h.Members, status.MemberHealth{Member: memberID(3), Learner: true, Cause: status.Unreachable})
	}
	s.answers = append(s.answers, survey.Answer{Endpoint: url, Err: errors.New("connection refused")})
	s.runFor(2 * PollInterval)

	s.edit(3, func(m *status.MemberHealth) {
		*m = status.MemberHealth{Member: memberID(3), Name: "m3", ClientURLs: []string{url}, Learner: true}
	})
	s.runFor(minPollInterval).edit(3, func(m *status.MemberHealth) { m.Learner = false })
	s.runFor(minPollInterval)

	for i := range 3 {
		s.state(i).Health.Members = s.state(i).Health.Members[:3]
	}
	s.runFor(PollInterval)
	suspicion := &status.ElectionEvent{Kind: "false-suspicion"}
	s.event(new(electionTracker), &status.Event{Time: s.now, Member: memberID(0), Peer: memberID(3), Election: suspicion})

	v := s.currentView()
	got := describeView(v)
	for _, want := range []string{"m3 was added to the cluster as a learner", "m3: unreachable", "m3 was promoted", "m3 was removed"} {
		if !strings.Contains(got, want) {
			t.Errorf("the view lacks %q: %s", want, got)
		}
	}
	if strings.Contains(got, memberID(3).String()) {
		t.Errorf("the view has the member's ID: %s", got)
	}
	if len(v.Failures) > 0 {
		t.Errorf("the removed member's endpoint is listed: %v", v.Failures)
	}
}
