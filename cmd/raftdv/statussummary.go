package main

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

// writeReport writes the summary of a cluster, followed by the details of the endpoints that it does not
// cover, or of all endpoints if details is set. If a is nil, there is no summary.
func writeReport(w io.Writer, a *status.Assessment, all []endpointStatus, details bool, now time.Time) error {
	if a == nil {
		return writeStatus(w, all, now)
	}

	fmt.Fprintf(w, "%s\n\n", verdictText(a))
	if err := writeHealthTable(w, a); err != nil {
		return err
	}
	writeParagraph(w, findingsText(a, now))
	writeParagraph(w, adviceText(a))
	if len(a.Alarms) > 0 {
		writeParagraph(w, []string{"alarm: Remove its cause, and run 'etcdctl alarm disarm'.", "  " + status.AlarmRunbook})
	}

	var notes []string
	if a.Partial {
		notes = append(notes, "Only members that are cut off have answered. "+
			"If the others run, they may still form a working cluster: pass their endpoints too.")
	}

	var detailed []endpointStatus
	for _, e := range all {
		switch {
		case e.Error != "":
			notes = append(notes, fmt.Sprintf("No state from %s: %s", e.Endpoint, e.Error))
		case details || !slices.ContainsFunc(e.Members, describesCluster):
			detailed = append(detailed, e)
		}
	}
	writeParagraph(w, notes)

	if len(detailed) > 0 {
		fmt.Fprintln(w)
	}
	return writeStatus(w, detailed, now)
}

func writeParagraph(w io.Writer, lines []string) {
	if len(lines) > 0 {
		fmt.Fprintf(w, "\n%s\n", strings.Join(lines, "\n"))
	}
}

func verdictText(a *status.Assessment) string {
	voters := fmt.Sprintf("%d of %s can store entries", a.Replicating, countOf(uint64(a.Voters), "voter"))
	switch {
	case a.Replicating <= a.Voters/2:
		return fmt.Sprintf("%s: the quorum is lost (%s)", a.Verdict, voters)
	case len(a.Alarms) > 0:
		return fmt.Sprintf("%s: etcd refuses writes because of the alarm %s (%s)",
			a.Verdict, strings.Join(a.Alarms, " and "), voters)
	case a.Verdict == status.Unavailable:
		return fmt.Sprintf("%s: there is no working leader (%s)", a.Verdict, voters)
	case a.Tolerates == 0:
		return fmt.Sprintf("%s: tolerates no further failure (%s)", a.Verdict, voters)
	}
	return fmt.Sprintf("%s: tolerates %s (%s)", a.Verdict, countOf(uint64(a.Tolerates), "further failure"), voters)
}

func writeHealthTable(w io.Writer, a *status.Assessment) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "MEMBER\tROLE\tLAG\tSYNC\tHEALTH")
	for i := range a.Members {
		m := &a.Members[i]
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\n", m.Label(), roleText(a, m), lagText(m), syncText(m), healthText(a, m))
	}
	return t.Flush()
}

func roleText(a *status.Assessment, m *status.MemberHealth) string {
	switch {
	case m.Learner:
		return "learner"
	case m.Member == a.Leader:
		return "leader"
	case a.Leader == 0 || outOfContact(*m):
		return "voter"
	}
	return "follower"
}

func lagText(m *status.MemberHealth) string {
	// A member that is cut off does not know what has been committed.
	if m.Unmeasured || outOfContact(*m) {
		return "-"
	}
	return fmt.Sprint(m.Lag)
}

func syncText(m *status.MemberHealth) string {
	if m.Sync == 0 || m.Cause == status.Unreachable {
		return "-"
	}
	return fmt.Sprintf("%.1f ms", m.Sync)
}

// healthText returns the member's cause and its consequences.
func healthText(a *status.Assessment, m *status.MemberHealth) string {
	var parts []string
	switch {
	case m.Detail() != "":
		parts = append(parts, fmt.Sprintf("%s: %s", m.Cause, m.Detail()))
	case m.Cause != "":
		parts = append(parts, string(m.Cause))
	case m.Unmeasured:
		parts = append(parts, "not measured: stock etcd or an older version")
	}

	switch {
	case m.Cause == status.Unreachable:
		// What the member last said about its clients is out of date.
	case m.RefusesClients:
		parts = append(parts, "it refuses clients")
	case m.Draining:
		parts = append(parts, "clients should use another member")
	case m.Cause != "" && m.Cause != status.CutOff && !m.Impaired:
		parts = append(parts, "no majority is healthier, so nothing is moved")
	}

	if slices.ContainsFunc(a.Findings, func(f status.Finding) bool { return f.Current && f.Member == m.Member }) {
		parts = append(parts, "see the findings below")
	}
	if len(parts) == 0 {
		return "ok"
	}
	return strings.Join(parts, "; ")
}

// adviceText returns the advice and the runbook entry for each cause that some member has.
func adviceText(a *status.Assessment) (lines []string) {
	// A later version may report causes that this one does not know.
	causes := status.Causes()
	for _, m := range a.Members {
		if m.Cause != "" && !slices.Contains(causes, m.Cause) {
			causes = append(causes, m.Cause)
		}
	}

	for _, cause := range causes {
		if slices.ContainsFunc(a.Members, func(m status.MemberHealth) bool { return m.Cause == cause }) {
			advice := strings.TrimSpace(fmt.Sprintf("%s: %s", cause, cause.Advice()))
			lines = append(lines, advice, "  "+cause.Runbook())
		}
	}
	return lines
}

// findingsText returns a line for each finding. It names the reporters, because they may be at fault too.
func findingsText(a *status.Assessment, now time.Time) (lines []string) {
	for _, f := range a.Findings {
		var reporters []string
		for _, id := range f.Reporters {
			reporters = append(reporters, nameOf(a, id))
		}

		label := "Finding"
		if !f.Current {
			label = "Past finding"
		}
		lines = append(lines, fmt.Sprintf("%s of %s, %v ago: %s",
			label, strings.Join(reporters, ", "), since(now, f.Time), withNames(a, f.Text)))
	}
	return lines
}

func nameOf(a *status.Assessment, id fabric.MemberID) string {
	for i := range a.Members {
		if a.Members[i].Member == id {
			return a.Members[i].Label()
		}
	}
	return id.String()
}

// idPattern matches a member ID, together with a preceding etcdctl command if there is one.
var idPattern = regexp.MustCompile(`(member remove )?\b[0-9a-f]{10,16}\b`)

// withNames replaces the member IDs in text with names, except where etcdctl needs the ID.
func withNames(a *status.Assessment, text string) string {
	return idPattern.ReplaceAllStringFunc(text, func(match string) string {
		for i := range a.Members {
			if a.Members[i].Member.String() == match {
				return a.Members[i].Label()
			}
		}
		return match
	})
}
