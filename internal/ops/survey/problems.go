package survey

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/raftdv/status"
)

// maxProblems bounds the problems of an assessment. The most severe ones are kept.
const maxProblems = 50

// A Severity says how much a problem matters.
type Severity string

const (
	// Outage means that writes fail, or that nothing is known.
	Outage Severity = "outage"
	// Critical means that a member's behavior or data is wrong.
	Critical Severity = "critical"
	// Warning is the severity of all other faults.
	Warning Severity = "warning"
	// Notice is the severity of what a healthy cluster may have.
	Notice Severity = "notice"
)

var severities = []Severity{Outage, Critical, Warning, Notice}

// A Kind says what a problem concerns.
type Kind string

// A finding says that a member's behavior or data cannot be trusted. The other kinds concern what they name.
const (
	KindCluster Kind = "cluster"
	KindMember  Kind = "member"
	KindLink    Kind = "link"
	KindOrder   Kind = "order"
	KindFinding Kind = "finding"
)

// A Problem is something that an operator should know. Its texts call members by their names.
type Problem struct {
	Kind     Kind     `json:"kind"`
	Severity Severity `json:"severity"`
	// Title is a short clause, which stays the same while the problem lasts. The other texts may be empty.
	Title   string `json:"title"`
	Detail  string `json:"detail,omitempty"`
	Advice  string `json:"advice,omitempty"`
	Runbook string `json:"runbook,omitempty"`
	// Member is the member concerned, if there is a single one.
	Member fabric.MemberID `json:"member,omitempty"`
	// Time is when a finding was made. Past is set if it no longer applies.
	Time time.Time `json:"time,omitzero"`
	Past bool      `json:"past,omitempty"`

	unconfirmed bool // evidence is lacking, and there may be no fault
	latent      bool // the fault does no harm until a member restarts
	scope       scope

	// topic must be set if the problem can turn into one with another title, or the dashboard calls it resolved then.
	// extent is the figure in Detail, in any unit in which more is worse. The dashboard remembers the worst.
	topic  topic
	extent float64
}

// Text returns the title and the detail.
func (p *Problem) Text() string {
	if p.Detail == "" {
		return p.Title
	}
	return p.Title + ": " + p.Detail
}

// report adds a problem, unless it is nil.
func (a *Assessment) report(p *Problem) {
	if p != nil {
		p.Title = Clip(p.Title, MaxText)
		p.Detail = Clip(a.WithNames(p.Detail), MaxText)
		a.Problems = append(a.Problems, *p)
	}
}

// reportLink adds a problem of the link between two members, unless it is nil.
func (a *Assessment) reportLink(p *Problem, x, y *Member) {
	if p != nil {
		p.scope.links = idsOf(x, y)
		a.report(p)
	}
}

const jointTitle = "the voters are being changed, and the majority of the old ones is not checked"

func (a *Assessment) findProblems() {
	a.report(a.checkCommits())
	if a.joint {
		a.report(&Problem{
			Kind:        KindCluster,
			Severity:    Warning,
			Title:       jointTitle,
			Advice:      "If this lasts, propose the change that leaves the joint configuration.",
			unconfirmed: true,
		})
	}
	for _, kind := range a.Alarms {
		a.report(a.alarmProblem(kind))
	}

	// A member that is out of contact has one problem, not one for each of its links.
	inContact := a.membersWhere(func(m *Member) bool { return !m.OutOfContact() })

	a.reportTwins()

	// This comes first, because it explains why such a member has no leader.
	a.reportDisruptive()

	shared := a.sharedDamage()
	a.report(shared)
	for _, m := range a.Members {
		hasFinding := m.Cause == status.DamagedData && (shared != nil || a.isUnfit(m.Member))
		blamesLink := slices.ContainsFunc(inContact, func(p *Member) bool { return a.blamesLink(m, p) })
		if !hasFinding && !blamesLink {
			a.report(a.memberProblem(m))
		}
	}

	for x, y := range pairs(inContact) {
		matters := x.Works && y.Works && !x.Learner && !y.Learner
		if matters || a.Link(x, y) != Untested || loss(x, y) >= health.HeavyLoss {
			a.reportLink(a.pairProblem(x, y), x, y)
		}

		// Heavy loss has been reported above.
		isBlamed := a.blamesLink(x, y) || a.blamesLink(y, x)
		if isBlamed && loss(x, y) < health.HeavyLoss {
			a.reportLink(lossProblem(x, y), x, y)
		}
	}

	a.reportDials()
	a.reportRisks()
	a.reportFindings(shared != nil)
	a.reportOrder()
	a.report(a.passwordProblem())

	slices.SortStableFunc(a.Problems, func(p, q Problem) int {
		return cmp.Or(
			cmp.Compare(slices.Index(severities, p.Severity), slices.Index(severities, q.Severity)),
			cmp.Compare(a.urgency(&q), a.urgency(&p)))
	})
	a.Problems = a.Problems[:min(len(a.Problems), maxProblems)]
}

// reportRisks reports what threatens members that may still work. What does no harm yet is only a notice, because a
// small volume or a large database may stay as it is for years.
func (a *Assessment) reportRisks() {
	for _, problemOf := range []func(*Member) *Problem{
		a.segmentProblem, diskProblem, a.quotaProblem, defragmentationProblem, downloadProblem, certificateProblem,
	} {
		for _, m := range a.Members {
			if p := problemOf(m); p != nil {
				p.Kind = KindMember
				p.Member = m.Member
				p.latent = true
				a.report(p)
			}
		}
	}
}

// urgency orders problems of equal severity. A cut link comes before the members that it may explain, and
// a member with several lossy links comes before those links.
func (a *Assessment) urgency(p *Problem) int {
	switch {
	case p.latent:
		return -1
	case p.Kind == KindMember && !a.Member(p.Member).KeepsUp():
		return 2
	case p.Kind == KindMember && a.Member(p.Member).Cause == status.LossyLink:
		return 2
	case p.Kind == KindLink:
		return 1
	}
	return 0
}

func (a *Assessment) reportSilence() {
	p := &Problem{
		Kind:     KindCluster,
		Severity: Outage,
		Title:    "no member answers",
		Advice: "Check the endpoints and credentials, and that the members run. A member that has started " +
			"without a quorum does not answer until a majority of the voters runs: start the others too. " +
			"If they are lost for good, keep its data, and follow the runbook. " +
			"If a majority runs, pass the client URLs of all members, and read their logs.",
		Runbook: status.RunbookURL + "#lost-quorum",
		scope:   scope{silence: true},
	}

	switch mismatch := a.tlsMismatch(); {
	case len(a.waits()) > 0:
		a.explainWaits(p)
	case mismatch != nil:
		p.Title = mismatch.Cause
		p.Advice = "Correct the command line: " + mismatch.Remedy + "."
		p.Runbook = ""
	case a.isRefused():
		r := a.refusal()
		p.Title = r.title
		p.Advice = r.advice
		p.Runbook = ""
	case a.anyAnswerIs(errLoginStalled):
		p.Title = "no login completes, so the quorum may be lost"
		p.Advice = "Start the members that do not answer at all. If all run, pass the endpoints of all."
	case a.anyAnswerIs(nil):
		p.Title = "no endpoint lists the members"
		p.Advice = "Pass the client URL of a voter, not that of a learner or a proxy. " + p.Advice
	}
	a.report(p)
}

// tlsMismatch returns the first error that shows that the TLS settings do not suit an endpoint, or nil.
func (a *Assessment) tlsMismatch() *adminclient.TLSError {
	for _, answer := range a.Answers() {
		if mismatch, ok := errors.AsType[*adminclient.TLSError](answer.Err); ok {
			return mismatch
		}
	}
	return nil
}

// A refusal explains an error with which the members refuse the user's credentials.
type refusal struct {
	err           error
	title, advice string
}

// refusals has the most specific error first.
var refusals = []refusal{
	{
		err:    adminclient.ErrLogin,
		title:  "the members reject the user name or password",
		advice: "Correct --user or --password. If the password has changed, run the command again with the new one.",
	},
	{
		err:    errDenied,
		title:  "the user may not read the members' status",
		advice: "Pass a user with the role root.",
	},
	{
		err:    errLoginRequired,
		title:  "the members require a login",
		advice: "Pass the same credentials as to etcdctl: --user, or a user's --cert and --key.",
	},
}

// refusal returns the first of the refusals that some endpoint has given, or nil.
func (a *Assessment) refusal() *refusal {
	for i, r := range refusals {
		if a.anyAnswerIs(r.err) {
			return &refusals[i]
		}
	}
	return nil
}

func (a *Assessment) isRefused() bool { return a.refusal() != nil }

func (a *Assessment) anyAnswerIs(err error) bool {
	return slices.ContainsFunc(a.Answers(), func(answer Answer) bool { return errors.Is(answer.Err, err) })
}

// checkCommits returns the problem that keeps the cluster from committing entries, or nil.
func (a *Assessment) checkCommits() *Problem {
	p := &Problem{Kind: KindCluster, Severity: Outage, Runbook: status.RunbookURL + "#lost-quorum"}
	spare := a.Voters - a.quorum()
	down := a.voters(isUnreachable)
	failed := a.voters(func(m *Member) bool { return !m.Replicates() })
	leader := a.Member(a.Leader)

	switch probes := a.evidence.Probes; {
	case len(down) > spare:
		p.Title = "the quorum is lost, as far as can be seen from here"
		p.Advice = fmt.Sprintf("Start %s; at least %d must return. If they run already, repair the network to them. "+
			"Leave the other members running. Force a new cluster only if too few can ever return.", list(down), len(down)-spare)
	case len(failed) > spare:
		p.Title = "the quorum is lost"
		p.Advice = fmt.Sprintf("Repair %s; at least %d must return.", list(failed), len(failed)-spare)
	case a.lacksWithheldVotes():
		a.explainWaits(p)
	case leader == nil || !leader.Replicates():
		p.Title = "there is no working leader"
		p.Advice = "If this lasts longer than a few seconds, check the voters' disks and the network between them."
	case len(probes) > 0 && !anySucceeded(probes):
		first := a.voters(func(m *Member) bool { return probes[m.Member] != nil })
		p.Title = "no write completes"
		if len(first) > 0 {
			p.Detail = probes[first[0].Member].Error()
		}
		p.Advice = "Check the voters' disks and their load. If the cluster is only slow, increase --command-timeout."
	default:
		return nil
	}
	return p
}

func (a *Assessment) alarmProblem(kind string) *Problem {
	p := &Problem{
		Kind:     KindCluster,
		Severity: Outage,
		Title:    "writes fail because of the alarm " + kind,
		Advice:   "Remove its cause, and run 'etcdctl alarm disarm'.",
		Runbook:  status.RunbookURL + "#etcds-alarms",
		scope:    scope{alarm: true, alarmed: a.membersWithAlarm(kind)},
	}
	if kind == noSpaceAlarm {
		a.explainNoSpace(p)
	}
	return p
}

func (a *Assessment) memberProblem(m *Member) *Problem {
	p := &Problem{Kind: KindMember, Member: m.Member}
	switch {
	case m.Cause != "":
		p.Severity = Warning
		p.Title = fmt.Sprintf("%s: %s", m.Label(), m.Cause)
		p.Detail = m.Reason
		p.Advice = m.Advice()
		if a.nodes && (m.Cause == status.DiskHung || m.Cause == status.ApplyStalled) {
			p.Advice = "Check the member's log and its disk, and whether its program receives Readys and calls Advance."
		}
		if p.Advice != "" {
			p.Runbook = m.Cause.Runbook()
		}
		p.unconfirmed = m.Cause == Unconfirmed
		p.scope.cause = m.Cause
		p.measure(m)
		if m.Cause == status.Defragmenting {
			p.explainDefragmentation(m)
		}
	case m.Err != nil && !a.nodes:
		p.Severity = Notice
		p.Title = m.Label() + " answers only its peers"
		p.Detail = m.Err.Error()
		p.scope.unanswered = true
	default:
		return nil
	}
	return p
}

// witnessesOfDisruption returns the members that suspect m of causing elections.
func (a *Assessment) witnessesOfDisruption(m *Member) []*Member {
	return a.membersWhere(func(witness *Member) bool {
		p := witness.Peer(m)
		return p != nil && p.Disruptive != ""
	})
}

// reportDisruptive reports the members that others suspect of causing elections.
func (a *Assessment) reportDisruptive() {
	for _, m := range a.Members {
		witnesses := a.witnessesOfDisruption(m)
		if len(witnesses) == 0 {
			continue
		}

		reason := election.Explain(election.EventDisruptive, witnesses[0].Peer(m).Disruptive)
		a.report(&Problem{
			Kind:     KindMember,
			Severity: Warning,
			Member:   m.Member,
			Title:    m.Label() + " is suspected of causing elections",
			Detail:   fmt.Sprintf("%s (reported by %s in the last ten minutes)", reason, list(witnesses)),
			Advice: "This is no proof, because a faulty member can raise a correct one's term. " +
				"Search its log for \"higher term\", and compare its --election-timeout and --pre-vote.",
			Runbook: status.RunbookURL + "#raftdvmemberdisruptive",
			scope:   scope{reporters: idsOf(witnesses...)},
		})
	}
}

// reportOrder reports the current exceptions from ordered delivery.
func (a *Assessment) reportOrder() {
	// A member that is cut off still reports an earlier view.
	newest := new(status.Order)
	for _, m := range a.Members {
		o := m.Order()
		if o != nil && cmp.Or(cmp.Compare(o.Origin, newest.Origin), cmp.Compare(o.View, newest.View)) > 0 {
			newest = o
		}
	}

	notice := func(m *Member, predicate, detail string) {
		a.report(&Problem{
			Kind:     KindOrder,
			Severity: Notice,
			Title:    m.Label() + " " + predicate,
			Detail:   detail,
			scope:    scope{reporters: idsOf(m)},
		})
	}
	for _, m := range a.Members {
		if o := m.Order(); o != nil && o.Bypassing != "" {
			notice(m, "sends messages outside the order", status.ExplainBypass(o.Bypassing))
		}
		if m.Running && slices.Contains(newest.Outside, m.Member) {
			notice(m, "is not in the view",
				"messages to it travel outside the order; if this lasts, check its disk, links and clock")
		}
	}
}

// Order returns the member's state of ordered delivery, or nil if it reports none.
func (m *Member) Order() *status.Order {
	if m.State == nil || m.State.Order == nil || m.State.Order.Delivery != "ordered" {
		return nil
	}
	return m.State.Order
}
