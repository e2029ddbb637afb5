package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

// writeReport writes the summary of a cluster, followed by the details of the endpoints that it does not
// cover, or of all endpoints if details is set.
func writeReport(w io.Writer, a *survey.Assessment, details bool, now time.Time) error {
	var failures []string
	var detailed []endpointStatus
	for _, e := range givenEndpoints(a) {
		switch {
		case e.Error != "":
			failures = append(failures, fmt.Sprintf("No answer from %s: %s", e.Endpoint, e.Error))
		case details || neverReportsHealth(e):
			detailed = append(detailed, e)
		}
	}

	if hasVerdict(a) {
		if err := writeSummary(w, a, now); err != nil {
			return err
		}
		writeParagraph(w, failures)
		if len(detailed) > 0 {
			fmt.Fprintln(w)
		}
	}
	return writeStatus(w, detailed, now)
}

func writeSummary(w io.Writer, a *survey.Assessment, now time.Time) error {
	fmt.Fprintln(w, verdictText(a))
	if a.Verdict != survey.Unknown {
		fmt.Fprintln(w)
		if err := writeHealthTable(w, a); err != nil {
			return err
		}

		fmt.Fprintln(w)
		if a.LeaderReason != "" {
			fmt.Fprintf(w, "Leader: %s\n", a.LeaderReason)
		}
		fmt.Fprintf(w, "Features: %s\n", a.FeatureLine())
	}

	writeParagraph(w, problemsText(a, now))
	return nil
}

func writeParagraph(w io.Writer, lines []string) {
	if len(lines) > 0 {
		fmt.Fprintf(w, "\n%s\n", strings.Join(lines, "\n"))
	}
}

func verdictText(a *survey.Assessment) string {
	voters := fmt.Sprintf("%d of %s working", a.Working, countOf(uint64(a.Voters), "voter"))
	if slices.ContainsFunc(a.Members, func(m *survey.Member) bool { return m.Cause == survey.Unconfirmed }) {
		voters = "at least " + voters
	}

	switch a.Verdict {
	case survey.Unknown:
		return fmt.Sprintf("%s: %s", a.Verdict, a.Problems[0].Title)
	case survey.Unavailable:
		return fmt.Sprintf("%s: %s (%s)", a.Verdict, a.Problems[0].Title, voters)
	}
	return fmt.Sprintf("%s: %s (%s)", a.Verdict, a.Tolerance(), voters)
}

func writeHealthTable(w io.Writer, a *survey.Assessment) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "MEMBER\tROLE\tLAG\tSYNC\tHEALTH")
	for _, m := range a.Members {
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\n", m.Label(), roleText(a, m), lagText(m), syncText(m), healthText(a, m))
	}
	return t.Flush()
}

func roleText(a *survey.Assessment, m *survey.Member) string {
	switch {
	case m.Learner:
		return "learner"
	case m.Member == a.Leader:
		return "leader"
	case a.Leader == 0 || m.OutOfContact():
		return "voter"
	}
	return "follower"
}

func lagText(m *survey.Member) string {
	if !m.HasProgress() || m.OutOfContact() {
		return "-"
	}
	return fmt.Sprint(m.Lag)
}

func syncText(m *survey.Member) string {
	if m.Sync == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f ms", m.Sync)
}

// healthText returns the member's cause and its consequences.
func healthText(a *survey.Assessment, m *survey.Member) string {
	var parts []string
	if m.Cause != "" {
		parts = append(parts, a.CauseText(m))
	}

	switch {
	case m.RefusesClients:
		parts = append(parts, "it refuses clients")
	case m.Cause == "" && a.Leader == 0:
		parts = append(parts, "running, and waiting for a leader")
	case m.Draining:
		parts = append(parts, "clients should use another member")
	case m.Cause != "" && m.Cause != status.CutOff && m.Cause != status.LossyLink && !m.Impaired:
		parts = append(parts, "no majority is healthier, so nothing is moved")
	}

	isFinding := func(p survey.Problem) bool { return p.Kind == survey.KindFinding && !p.Past && p.Member == m.Member }
	if slices.ContainsFunc(a.Problems, isFinding) {
		parts = append(parts, "see the findings below")
	}
	if len(parts) == 0 {
		parts = append(parts, "ok")
	}
	if m.IsStock() {
		parts = append(parts, "stock etcd")
	}
	return strings.Join(parts, "; ")
}

// problemsText returns a line for each problem. Consecutive problems with the same advice share its lines.
func problemsText(a *survey.Assessment, now time.Time) (lines []string) {
	for i, p := range a.Problems {
		switch {
		case p.Past:
			lines = append(lines, fmt.Sprintf("- Past finding, %v ago: %s", since(now, p.Time), p.Text()))
		case p.Kind == survey.KindFinding:
			lines = append(lines, fmt.Sprintf("- Finding, %v ago: %s", since(now, p.Time), p.Text()))
		default:
			lines = append(lines, "- "+p.Text())
		}

		if i+1 < len(a.Problems) && a.Problems[i+1].Advice == p.Advice {
			continue
		}
		for _, text := range []string{p.Advice, p.Runbook} {
			if text != "" {
				lines = append(lines, "  "+text)
			}
		}
	}
	return lines
}

// namesIn returns an assessment that serves only to look up the names that the states know.
func namesIn(states ...status.Member) *survey.Assessment {
	return survey.Assess(survey.Evidence{Answers: []survey.Answer{{States: states}}})
}
