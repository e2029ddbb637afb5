package status

import (
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

const (
	// suspicionLifetime is how long a suspicion of the audit stays current. A member repeats its report
	// every minute for as long as it has a reason.
	suspicionLifetime = 90 * time.Second
	// conflictLifetime is how long a conflict stays current. A conflict may occur only once, but it shows
	// that some member is faulty, so it lasts as long as its alert does.
	conflictLifetime = time.Hour
)

// A Finding is a report that a member's behavior or data cannot be trusted. It comes from the audit, the
// data check, the detection of disk rollbacks, or the comparison of the order's digests.
type Finding struct {
	// Member is the member concerned. It is zero for a conflict between several members.
	Member fabric.MemberID `json:"member,omitempty"`
	// Reporters lists the members that report the finding. A reporter may itself be the faulty member.
	Reporters []fabric.MemberID `json:"reporters"`
	// Text describes the finding, and Time is when it was made. Both come from the first reporter.
	Text string    `json:"text"`
	Time time.Time `json:"time"`
	// Current is false if the member has recovered, or if a finding without evidence has not been repeated.
	Current bool `json:"current"`
}

// A findingKey identifies the reports of different members that describe the same finding.
type findingKey struct {
	kind    string
	member  fabric.MemberID
	current bool
}

// A findingSet merges the findings of several members.
type findingSet struct {
	list  []Finding
	index map[findingKey]int
}

// collectFindings returns the findings in states, the current ones first.
func collectFindings(now time.Time, states []Member) []Finding {
	set := findingSet{index: make(map[findingKey]int)}
	for i := range states {
		set.addAudit(&states[i], now)
		set.addData(&states[i])
		set.addMismatches(&states[i])
		set.addRollbacks(&states[i])
	}

	var current, past []Finding
	for _, f := range set.list {
		if f.Current {
			current = append(current, f)
		} else {
			past = append(past, f)
		}
	}
	return append(current, past...)
}

func (s *findingSet) add(reporter fabric.MemberID, kind string, f Finding) {
	key := findingKey{kind: kind, member: f.Member, current: f.Current}
	i, ok := s.index[key]
	if !ok {
		i = len(s.list)
		s.index[key] = i
		s.list = append(s.list, f)
	}

	if !slices.Contains(s.list[i].Reporters, reporter) {
		s.list[i].Reporters = append(s.list[i].Reporters, reporter)
	}
}

func (s *findingSet) addAudit(state *Member, now time.Time) {
	if state.Audit == nil {
		return
	}

	for _, r := range state.Audit.Reports {
		kind := fmt.Sprint("audit ", r.Verdict, slices.Sorted(slices.Values(r.Involved)))
		s.add(state.Member, kind, Finding{Member: r.Member, Text: r.String(), Time: r.Time, Current: r.current(now)})
	}
}

// current reports whether the finding still stands. Evidence never lapses.
func (r *AuditReport) current(now time.Time) bool {
	switch {
	case r.Verdict == VerdictExposed:
		return true
	case r.Member == 0:
		return now.Sub(r.Time) < conflictLifetime
	}
	return now.Sub(r.Time) < suspicionLifetime
}

func (s *findingSet) addData(state *Member) {
	if state.DataCheck == nil {
		return
	}

	for _, f := range state.DataCheck.Findings {
		kind := "data " + string(f.Fault)
		s.add(state.Member, kind, Finding{Member: f.Member, Text: f.String(), Time: f.Since, Current: !f.Ended})
	}
}

func (s *findingSet) addMismatches(state *Member) {
	if state.Order == nil {
		return
	}

	for _, m := range state.Order.Mismatches {
		text := "DIGESTS DIFFER: " + m.String()
		s.add(state.Member, "mismatch", Finding{Member: m.Peer, Text: text, Time: m.Time, Current: true})
	}
}

func (s *findingSet) addRollbacks(state *Member) {
	for _, r := range state.Rollbacks {
		progress := "recovered"
		if !r.Recovered {
			progress = "not yet recovered: if this persists, check that member's log"
		}

		text := r.String() + "; " + progress
		s.add(state.Member, "rollback", Finding{Member: r.Member, Text: text, Time: r.Time, Current: !r.Recovered})
	}
}
