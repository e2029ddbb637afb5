package transport

import (
	"time"

	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/transport/auditor"
	"github.com/raftdv/dv/ordered"
)

// An AuditVerdict classifies a finding of the audit. It is a string: one of the constants below, or
// the name of a suspicion.
//
// A suspicion is a finding without evidence. A correct member can be suspected, so the transport
// reports suspicions but does not act on them. The suspicions are:
//
//   - "missing": the member has not signed a statement for something that it did.
//   - "mismatch": the member signed something other than what the reporting member received.
//   - "unelected": the member acts as leader, but no majority has signed a vote for it.
//   - "two-processes": statements under two of the member's keys contradict each other, as happens
//     when its disk was rolled back or copied.
//   - "unproven": the member sent a malformed or badly signed statement, or an accusation based on
//     a key that anybody could have created.
type AuditVerdict = audit.Verdict

// Verdicts that are backed by evidence.
const (
	// VerdictExposed means that the member is provably faulty, because it has signed statements
	// that contradict each other.
	VerdictExposed AuditVerdict = audit.Exposed
	// VerdictQuarantined means that a provably faulty member is now excluded from elections and
	// ordering. See Config.Quarantine.
	VerdictQuarantined AuditVerdict = audit.Quarantined
	// VerdictReleased means that a quarantined member is no longer excluded from elections and
	// ordering.
	VerdictReleased AuditVerdict = audit.Released
)

// AuditState describes what a member's audit has found. See Config.Audit.
type AuditState struct {
	// Certified reports whether the member's signing key is signed by its peer certificate. If it
	// is not, evidence against the member convinces its peers but no third party.
	Certified bool `json:"certified"`
	// Quarantine is the value of Config.Quarantine.
	Quarantine bool `json:"quarantine"`
	// Reports holds the findings about current members, oldest first, with at most one report for
	// each member and verdict. VerdictQuarantined is listed only while the quarantine lasts.
	Reports []AuditReport `json:"reports,omitempty"`
}

// An AuditReport is the most recent finding with a given verdict about a member.
type AuditReport struct {
	// Member is the ID of the accused member, in hexadecimal.
	Member  string       `json:"member"`
	Verdict AuditVerdict `json:"verdict"`
	// Text describes the finding.
	Text string    `json:"text"`
	Time time.Time `json:"time"`
	// Count is the number of such findings since the reporting process started.
	Count uint64 `json:"count"`
	// File is the path of the evidence on the reporting member's host, or empty if there is none.
	File string `json:"file,omitempty"`
}

// String describes the finding and what an operator should do about it.
func (r *AuditReport) String() string { return (*audit.Report)(r).String() }

// auditState converts the audit service's findings to the public type. It returns nil if s is nil,
// which means that auditing is disabled.
func auditState(s *auditor.Service) *AuditState {
	status, _ := s.Status()
	if status == nil {
		return nil
	}
	state := &AuditState{Certified: status.Certified, Quarantine: status.Quarantine}
	for _, r := range status.Reports {
		state.Reports = append(state.Reports, AuditReport(r))
	}
	return state
}

func (t *Transport) newAudit() *auditor.Service {
	return auditor.New(auditor.Config{
		Owner:      audit.Owner{Cluster: uint64(t.ClusterID), Member: t.self(), Incarnation: t.incarnation},
		URLs:       t.URLs.StringSlice(),
		TLS:        t.TLSInfo,
		TLSConfig:  t.tls,
		Dir:        t.cfg.EvidenceDir,
		Quarantine: t.cfg.Quarantine,
		Logger:     t.lg.With(t.idField()),
		Audited: func(out *audit.Output) {
			t.driver.input(func(m *engine.Engine, now ordered.Instant) { m.Audited(now, out) })
		},
		Found: func(r audit.Report) {
			processEvents.add(Event{Time: r.Time, Member: t.ID.String(), Peer: r.Member, Audit: new(AuditReport(r))})
		},
	})
}
