package dashboard

import (
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

// A step changes the answers of a healthy cluster.
type step func(*fixture)

const mebibyte = 1 << 20

func withFreeSpace(megabytes uint64) step {
	return func(s *fixture) {
		free := megabytes * 1e6
		s.state(2).Space = &status.Space{DataFree: &free, WALFree: &free}
	}
}

// withDatabases gives the members' databases the given sizes in MiB, and quotas of 20 MiB.
func withDatabases(sizes [3]int64, alarms ...string) step {
	return func(s *fixture) {
		for i, size := range sizes {
			s.answers[i].Status.DbSize = size * mebibyte
			s.answers[i].Status.DbSizeQuota = 20 * mebibyte
			s.state(i).Health.Alarms = alarms
		}
	}
}

func withDataFault(fault status.DataCheckFault, members ...int) step {
	return func(s *fixture) {
		for _, i := range members {
			s.state(i).DataCheck = &status.DataCheck{Findings: []status.DataCheckFinding{{Member: memberID(i), Fault: fault}}}
		}
	}
}

func withAuditReport(verdict status.Verdict) step {
	return func(s *fixture) {
		s.state(0).Audit = &status.Audit{Reports: []status.AuditReport{{Member: memberID(2), Verdict: verdict, Time: s.now}}}
	}
}

func withFailingDials(peers ...int) step {
	return func(s *fixture) {
		for _, i := range peers {
			s.peer(2, i).NewConnectionError = "refused"
		}
	}
}

func withLoss(share float64, peers ...int) step {
	return func(s *fixture) {
		for _, i := range peers {
			h := s.state(2).Health
			h.OwnLinks = append(h.OwnLinks, status.LinkHealth{Peer: memberID(i), Loss: share})
		}
		withAccount(status.MemberHealth{Cause: status.LossyLink, Loss: share, LossyPeer: memberID(peers[0])})(s)
	}
}

func withAccount(account status.MemberHealth) step {
	account.Member = memberID(2)
	account.Name = "m2"
	return func(s *fixture) { s.edit(2, func(m *status.MemberHealth) { *m = account }) }
}

// noteAfter plays each step for a while, and returns the first note that begins with the given text.
func noteAfter(t *testing.T, prefix string, steps ...step) note {
	t.Helper()
	s := newFixture()
	for _, step := range steps {
		s.heal(0, 2, 0)
		withFreeSpace(1e6)(s)
		withDatabases([3]int64{})(s)
		step(s)
		s.runFor(3 * PollInterval)
	}

	v := s.currentView()
	i := slices.IndexFunc(v.Notes, func(n note) bool { return strings.HasPrefix(n.Text, prefix) })
	if i < 0 {
		t.Fatalf("no note begins with %q: %s", prefix, describeView(v))
	}
	return v.Notes[i]
}

func healed(*fixture) {}

func TestIncidentThatTurnsIntoAnotherIsNotResolved(t *testing.T) {
	full := withDatabases([3]int64{17, 17, 20}, "NOSPACE")
	for _, tc := range []struct {
		incident, became string
		before, after    step
		worsened         bool
	}{
		{"m2 is low on disk space", "m2 is out of disk space", withFreeSpace(187), withFreeSpace(10), true},
		{"the database of m0 nears", "writes fail because", withDatabases([3]int64{17, 17, 17}), full, true},
		{"the database of m2 nears", "writes fail because", withDatabases([3]int64{17, 17, 19}), full, true},
		{"m2 is suspected", "m2 is Byzantine", withAuditReport("mismatch"), withAuditReport(status.VerdictExposed), true},
		{"m2 has diverged", "m2 is unfit", withDataFault(status.DataDiverged, 2), withDataFault(status.DataUnfit, 2), false},
		{"m2 has damaged", "m1 and m2 have", withDataFault(status.DataDamaged, 2), withDataFault(status.DataDamaged, 1, 2), false},
		{"m2 cannot open new connections to m0:", "m2 cannot open", withFailingDials(0), withFailingDials(0, 1), false},
		{"the link between m0 and m2 loses", "m2: lossy link", withLoss(0.03, 0), withLoss(0.03, 0, 1), false},

		// These are resolved: they improve, or give way to a fault of another kind or member.
		{"m2 is low on disk space", "", withFreeSpace(187), full, false},
		{"writes fail because", "", full, withDatabases([3]int64{17, 17, 17}), false},
		{"m2 has diverged", "", withDataFault(status.DataDiverged, 2), withDataFault(status.DataUnfit, 1), false},
	} {
		n := noteAfter(t, tc.incident, tc.before, tc.after)
		isExpected := strings.HasPrefix(n.Became, tc.became) && (n.Became == "") == (tc.became == "")
		if n.To == 0 || !isExpected || n.Worsened != tc.worsened {
			t.Errorf("%q has ended at %d and become %q, worsened: %t; want %q, %t",
				n.Text, n.To, n.Became, n.Worsened, tc.became, tc.worsened)
		}
	}
}

func TestIncidentRemembersItsWorstReading(t *testing.T) {
	for _, tc := range []struct {
		incident, want string
		mild, worst    step
	}{
		{
			"writes fail", "the database of m2 takes 21.0 MiB",
			withDatabases([3]int64{1, 0, 0}, "NOSPACE"), withDatabases([3]int64{18, 18, 21}, "NOSPACE"),
		},
		{"the database of m0", "19.0 MiB", withDatabases([3]int64{16}), withDatabases([3]int64{19})},
		{"m2 is low", "130 MB", withFreeSpace(250), withFreeSpace(130)},
		{"m2 is out", "2.0 MB", withFreeSpace(50), withFreeSpace(2)},
		{"the link between m0 and m2", "about 5 %", withLoss(0.02, 0), withLoss(0.05, 0)},
		{
			"m2: disk slow", "syncs take 300 ms",
			withAccount(status.MemberHealth{Cause: status.DiskSlow, Sync: 19}),
			withAccount(status.MemberHealth{Cause: status.DiskSlow, Sync: 300}),
		},
		{
			"m2: disk hung", "waiting for 8.0 s",
			withAccount(status.MemberHealth{Cause: status.DiskHung}),
			withAccount(status.MemberHealth{Cause: status.DiskHung, DiskWait: 8000}),
		},
		{
			"m2: starved of CPU", "90 %",
			withAccount(status.MemberHealth{Cause: status.StarvedOfCPU, CPUWait: 0.1}),
			withAccount(status.MemberHealth{Cause: status.StarvedOfCPU, CPUWait: 0.9}),
		},
		{
			"m2: apply stalled", "9000 entries",
			withAccount(status.MemberHealth{Cause: status.ApplyStalled, Lag: 3}),
			withAccount(status.MemberHealth{Cause: status.ApplyStalled, Lag: 9000}),
		},
	} {
		if n := noteAfter(t, tc.incident, tc.mild, tc.worst); !strings.Contains(n.Text, tc.want) || n.Worst != "" {
			t.Errorf("at its worst, the incident is %q, and was %q before; want only %q", n.Text, n.Worst, tc.want)
		}

		n := noteAfter(t, tc.incident, tc.mild, tc.worst, tc.mild)
		if strings.Contains(n.Text, tc.want) || !strings.Contains(n.Worst, tc.want) {
			t.Errorf("as it eases, the incident is %q, and was %q before; want %q before", n.Text, n.Worst, tc.want)
		}

		n = noteAfter(t, tc.incident, tc.mild, tc.worst, tc.mild, healed)
		if n.To == 0 || !strings.Contains(n.Text, tc.want) {
			t.Errorf("the history has %q, which has ended at %d; want %q", n.Text, n.To, tc.want)
		}
	}
}

func TestNoticeWarnsUnlessItAsksForNothing(t *testing.T) {
	bypassing := &status.Order{Delivery: "ordered", Bypassing: "stalled"}
	for incident, tc := range map[string]struct {
		step  step
		warns bool
	}{
		"m2 is low on disk space":   {step: withFreeSpace(187), warns: true},
		"the database of m0 nears":  {step: withDatabases([3]int64{17}), warns: true},
		"m2 answers only its peers": {step: func(s *fixture) { s.silence(2) }},
		"m2 sends messages outside": {step: func(s *fixture) { s.state(2).Order = bypassing }},
	} {
		s := newFixture()
		tc.step(s)
		v := s.runFor(PollInterval).currentView()
		if v.Verdict != survey.Healthy || len(v.Problems) == 0 {
			t.Fatalf("%s: the cluster is %s: %s", incident, v.Verdict, describeView(v))
		}
		for i, p := range v.Problems {
			if p.Warns != tc.warns || v.Notes[i].Warns != tc.warns {
				t.Errorf("%s: the problem warns: %t, and its note: %t; want %t", p.Title, p.Warns, v.Notes[i].Warns, tc.warns)
			}
		}
	}
}
