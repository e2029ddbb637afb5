package survey

import (
	"strings"
	"testing"

	"github.com/raftdv/dv/raftdv/status"
)

func TestMemberThatDoesNotAnswerIsUnreachableOnceItsPeersHaveLostIt(t *testing.T) {
	const (
		lost   = "degraded, tolerates 0, may stop [m3] | m3: unreachable"
		hidden = "healthy, tolerates 1, may stop [m1, m2 and m3] | m3 answers only its peers"
	)
	for name, tc := range map[string]struct {
		suspectedBy int // the number of peers
		connected   bool
		replacedFor uint64 // the term of the election that has replaced m3
		want        string
	}{
		"killed":                         {suspectedBy: 2, want: lost},
		"silent, and replaced":           {suspectedBy: 2, connected: true, replacedFor: 2, want: lost},
		"silent, and replaced long ago":  {suspectedBy: 2, connected: true, replacedFor: 1, want: hidden},
		"briefly silent":                 {suspectedBy: 2, connected: true, want: hidden},
		"replaced, and heard again":      {connected: true, replacedFor: 2, want: hidden},
		"lost by only one of both peers": {suspectedBy: 1, want: hidden},
	} {
		s := scene{hidden: []int{3}, edit: func(i int, a *Answer) {
			state := &a.States[0]
			state.Elections = &status.Elections{Term: 2, Last: &status.LastElection{Term: tc.replacedFor, Previous: idOf(3)}}
			third := &state.Peers[1]
			third.Suspected = i <= tc.suspectedBy
			if tc.connected {
				third.ActiveSince = &assessedAt
			}
		}}
		if got := summarize(s.assess()); got != tc.want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, tc.want)
		}
	}
}

func TestUnfitMemberRefusesClients(t *testing.T) {
	for fault, want := range map[status.DataCheckFault]bool{status.DataUnfit: true, status.DataDiverged: false} {
		s := scene{edit: editStates(func(s *status.Member) {
			s.DataCheck = &status.DataCheck{Findings: []status.DataCheckFinding{{Member: idOf(2), Fault: fault}}}
		})}
		for _, m := range s.assess().Members {
			if m.RefusesClients != (want && m.Name == "m2") {
				t.Errorf("m2 is %s, and %s has RefusesClients = %t", fault, m.Name, m.RefusesClients)
			}
		}
	}
}

func TestEveryFindingOfTheChecksSaysWhatToDo(t *testing.T) {
	s := scene{edit: func(i int, a *Answer) {
		if i != 1 {
			return
		}
		state := &a.States[0]
		state.Order = &status.Order{Mismatches: []status.DigestMismatch{{Peer: idOf(2)}}}
		state.DataCheck = new(status.DataCheck)
		for _, fault := range []status.DataCheckFault{status.DataDamaged, status.DataDiverged, status.DataDisputed, status.DataUnfit} {
			state.DataCheck.Findings = append(state.DataCheck.Findings, status.DataCheckFinding{Member: idOf(2), Fault: fault})
		}
		state.Audit.Reports = []status.AuditReport{
			{Time: assessedAt, Verdict: status.VerdictExposed, Member: idOf(2)},
			{Time: assessedAt, Verdict: "mismatch", Member: idOf(2)},
			{Time: assessedAt, Verdict: "impostor", Member: idOf(2)},
			{Time: assessedAt, Verdict: "fork"},
			{Time: assessedAt, Verdict: status.VerdictTwoCertificates},
		}
	}}

	problems := s.assess().Problems
	if len(problems) != 10 {
		t.Fatalf("got %d problems, want one for each of 10 findings: %+v", len(problems), problems)
	}
	for _, p := range problems {
		if p.Advice == "" || !strings.HasPrefix(p.Runbook, status.RunbookURL+"#") {
			t.Errorf("%q has the advice %q and the runbook %q", p.Title, p.Advice, p.Runbook)
		}
	}
}

func TestNamesKeepTheirSpellingButLoseWhatCouldMislead(t *testing.T) {
	const scotland = "\U0001F3F4\U000E0067\U000E0062\U000E0073\U000E0063\U000E0074\U000E007F"
	for name, want := range map[string]string{
		"db 👩\u200d💻":    "db 👩\u200d💻",
		"می\u200cشود":    "می\u200cشود",
		scotland:         scotland,
		"db\U000E0067":   "db",
		"d\u202eb\x1b[m": "db[m",
	} {
		s := scene{edit: func(_ int, a *Answer) { a.List.Members[0].Name = name }}
		a := s.assess()
		if got := a.Name(idOf(1)); got != want {
			t.Errorf("the name %q is shown as %q, want %q", name, got, want)
		}
		if err := a.CheckStop(name); err != nil {
			t.Errorf("the name %q is not accepted as typed: %v", name, err)
		}
	}
}
