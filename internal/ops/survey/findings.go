package survey

import (
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	// suspicionLifetime is how long a suspicion of the audit stays current. A member repeats its report
	// every minute for as long as it has a reason.
	suspicionLifetime = 90 * time.Second
	// conflictLifetime is how long a conflict stays current. A conflict may occur only once, but it shows
	// that some member is faulty, so it lasts as long as its alert does.
	conflictLifetime = time.Hour

	// listEvidence is the advice for findings about certificates, of which a problem shows only the first.
	listEvidence = "Run 'raftdv evidence' to list all certificates that are named."
	// readLastMessage is the advice for the data of a member that does not run, and so cannot be overruled.
	readLastMessage = "The member does not run. If it has exited, the last message in its log names the cause and the " +
		"remedy. Keep its data directory, because it has the right data if it alone was restored and the others " +
		"have started empty."
)

// reportFindings merges the members' findings. Each names its reporters, because they may be at fault too.
func (a *Assessment) reportFindings(damageIsShared bool) {
	type key struct {
		title string
		past  bool
	}
	var merged []Problem
	reporters := make(map[key][]*Member)

	for _, m := range a.membersWhere(func(m *Member) bool { return m.State != nil }) {
		for _, p := range slices.Concat(a.auditFindings(m.State), a.dataFindings(m.State, damageIsShared)) {
			k := key{title: p.Title, past: p.Past}
			if reporters[k] == nil {
				merged = append(merged, p)
			}
			reporters[k] = append(reporters[k], m)
		}
	}

	for _, p := range merged {
		by := slices.Compact(reporters[key{title: p.Title, past: p.Past}])
		p.Kind = KindFinding
		p.scope.reporters = idsOf(by...)
		p.Detail = fmt.Sprintf("according to %s: %s", list(by), p.Detail)
		if p.Past {
			p.Severity = Notice
		}
		a.report(&p)
	}
}

func (a *Assessment) auditFindings(s *status.Member) (all []Problem) {
	if s.Audit == nil {
		return nil
	}

	for _, r := range s.Audit.Reports {
		p := Problem{Severity: Warning, Member: r.Member, Detail: r.String(), Time: r.Time, topic: topicAudit}
		age := a.evidence.Time.Sub(r.Time)

		switch {
		case r.Verdict == status.VerdictExposed:
			// Evidence never lapses.
			p.Severity = Critical
			p.Title = a.Name(r.Member) + " is Byzantine"
		case r.Verdict == status.VerdictExposedCertificate:
			p.Severity = Critical
			p.Title = "the holder of a peer certificate is Byzantine"
			p.Advice = listEvidence
		case r.Verdict == status.VerdictTwoCertificates:
			p.Severity = Critical
			p.Title = "signatures under two peer certificates conflict"
			p.Advice = listEvidence
		case r.Member == 0:
			involved := a.membersWhere(func(m *Member) bool { return slices.Contains(r.Involved, m.Member) })
			p.Title = fmt.Sprintf("a conflict (%s) involves %s", r.Verdict, list(involved))
			p.Past = age >= conflictLifetime
		default:
			p.Title = fmt.Sprintf("%s is suspected (%s)", a.Name(r.Member), r.Verdict)
			p.Past = age >= suspicionLifetime
		}
		adviseOnAudit(&p, &r)
		all = append(all, p)
	}
	return all
}

// dataFindings returns the findings of the data check, the order's digests and the detection of rollbacks.
func (a *Assessment) dataFindings(s *status.Member, damageIsShared bool) (all []Problem) {
	add := func(id fabric.MemberID, predicate string, p Problem) {
		p.Member = id
		p.Title = a.Name(id) + " " + predicate
		all = append(all, p)
	}

	for _, f := range dataCheckFindings(s) {
		if f.Fault != status.DataDamaged || !damageIsShared {
			p := Problem{Severity: Critical, Detail: f.Summary(), Advice: f.Advice(), Time: f.Since, topic: topicData}
			p.Runbook = dataRunbooks[f.Fault]
			if m := a.Member(f.Member); m != nil && !m.Running && f.Fault != status.DataDamaged {
				p.Detail = f.Text
				p.Advice = readLastMessage
			}
			add(f.Member, faultPredicate(f.Fault), p)
		}
	}

	if s.Order != nil {
		for _, m := range s.Order.Mismatches {
			p := Problem{Severity: Critical, Detail: "DIGESTS DIFFER: " + m.String(), Time: m.Time}
			p.Advice = "Run 'raftdv trace' against every member immediately, and save the output."
			p.Runbook = status.RunbookURL + "#raftdvorderdigestsdiffer"
			add(m.Peer, "has another order", p)
		}
	}

	for _, r := range s.Rollbacks {
		p := Problem{Severity: Warning, Detail: r.String(), Time: r.Time, Past: r.Recovered}
		if !r.Recovered {
			p.Advice = "If it does not recover, check its log."
			p.Runbook = status.RunbookURL + "#raftdvdiskrolledback"
		}
		add(r.Member, "was rolled back", p)

		if len(r.WaitsFor) > 0 {
			p.Detail = "it " + r.Waiting()
			p.Advice = r.Advice()
			add(r.Member, "waits for other voters", p)
		}
	}
	return all
}

// isUnfit reports whether a member is known to be unfit. That finding says more than its cause.
func (a *Assessment) isUnfit(id fabric.MemberID) bool {
	says := func(f status.DataCheckFinding) bool { return f.Member == id && f.Fault == status.DataUnfit }
	return slices.ContainsFunc(a.Members, func(m *Member) bool {
		return slices.ContainsFunc(dataCheckFindings(m.State), says)
	})
}

func faultPredicate(fault status.DataCheckFault) string {
	if fault == status.DataUnfit {
		return "is unfit and serves no data"
	}
	return fmt.Sprintf("has %s data", fault)
}

func dataCheckFindings(s *status.Member) []status.DataCheckFinding {
	if s == nil || s.DataCheck == nil {
		return nil
	}
	return s.DataCheck.Findings
}

// sharedDamage returns a problem if several members have a damaged record, and it is the same at all of
// them. Hardware does not do that. The remaining members may only not have read the record yet.
func (a *Assessment) sharedDamage() *Problem {
	var first status.DataCheckFinding
	isDamaged := make(map[fabric.MemberID]bool)
	for _, m := range a.Members {
		for _, f := range dataCheckFindings(m.State) {
			if f.Fault != status.DataDamaged {
				continue
			}
			if len(isDamaged) == 0 {
				first = f
			}
			if f.Revision != first.Revision {
				return nil
			}
			isDamaged[f.Member] = true
		}
	}

	damaged := a.membersWhere(func(m *Member) bool { return isDamaged[m.Member] })
	if len(damaged) < 2 {
		return nil
	}
	return &Problem{
		Kind:     KindFinding,
		Severity: Critical,
		Title:    fmt.Sprintf("%s have the same damaged record, at revision %d", list(damaged), first.Revision),
		Advice: "A bug in etcd is the likely cause. Check all members with 'raftdv scrub'. " +
			"If all have it, a new member would copy it: keep the members, and see the runbook.",
		Runbook: status.DamagedData.Runbook(),
		Time:    first.Since,
		topic:   topicData,
		scope:   scope{reporters: idsOf(damaged...)},
	}
}
