package backup

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/ops/backupfile"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

const compareAdvice = "find the right data, and replace the members that lack it or restore the cluster, " +
	"as in docs/operators/backup.md#compare-the-members-data"

// A dataReport tells what the members that have answered a survey know about the data of all.
type dataReport struct{ members []*survey.Member }

// A doubt says why a backup may have wrong data, and what would settle that. The zero value means that there is none.
type doubt struct {
	trust backupfile.Trust
	text  string
}

// objection returns an error if m must not give a backup.
func (r dataReport) objection(m *survey.Member) error {
	if r.isCalled(m, status.DataDamaged) {
		return errors.New("the data check calls it damaged")
	}
	if r.isOverruled(m) && !r.isCalled(m, status.DataUnfit) {
		return nil
	}

	for _, fault := range []status.DataCheckFault{status.DataDiverged, status.DataUnfit} {
		if r.isCalled(m, fault) {
			return fmt.Errorf("the data check calls it %s", fault)
		}
	}
	if r.hasAlarm(m.Member) {
		return errors.New("etcd has raised its alarm CORRUPT")
	}
	return nil
}

// doubtAbout returns the doubt about a backup from source.
func (r dataReport) doubtAbout(source *survey.Member) doubt {
	trust := backupfile.Doubtful
	if r.isOverruled(source) {
		trust = backupfile.Overruled
	}
	because := func(format string, args ...any) doubt { return doubt{trust: trust, text: fmt.Sprintf(format, args...)} }

	overruled := r.voters(r.isOverruled)
	contested := len(overruled) > 0 && r.votersDiffer()
	a, b := r.openDispute(source)

	switch {
	case contested && r.isOverruled(source):
		return because("the voters have different data, and that of %s is kept by overruling. To settle that, %s",
			labels(overruled), compareAdvice)

	case contested:
		return because("the voters have different data, and that of %s is kept by overruling, but this backup is from %s. "+
			"To settle that, %s%s", labels(overruled), source.Label(), r.startAdvice(), compareAdvice)

	case a != nil:
		return because("%s and %s have different data, and no majority decides between them. To settle that, %s%s",
			a.Label(), b.Label(), r.startAdvice(), compareAdvice)

	case r.alarmIsUndecided():
		return because("etcd has raised its alarm CORRUPT, and no majority agrees on the data. To settle that, %s. "+
			"Then run 'etcdctl alarm disarm'", compareAdvice)

	case len(overruled) > 0 && checkOf(source) == nil:
		// The overruled member may have kept a key that this one has lost.
		return because("the data of %s is kept by overruling, and cannot be compared with that of %s. "+
			"To settle that, repeat the backup once %[1]s can give it", labels(overruled), source.Label())
	}
	return doubt{}
}

// startAdvice returns the first step of an advice if some voters have not answered, and otherwise "".
func (r dataReport) startAdvice() string {
	silent := r.voters(func(m *survey.Member) bool { return m.Status == nil })
	if len(silent) == 0 {
		return ""
	}
	return "bring " + labels(silent) + " back if you can. Then "
}

// hasWorseSource reports whether some member would send a snapshot that deserves less trust than that of source.
func (r dataReport) hasWorseSource(source *survey.Member) bool {
	trust := r.doubtAbout(source).trust
	return slices.ContainsFunc(r.members, func(m *survey.Member) bool {
		worse := r.objection(m) != nil || r.doubtAbout(m).trust != trust
		return worse && !r.isCalled(m, status.DataUnfit)
	})
}

// votersDiffer reports whether the voters are known to have different data, whether or not a majority decides.
func (r dataReport) votersDiffer() bool {
	differs := func(a *survey.Member) bool {
		contradicted := r.voters(func(b *survey.Member) bool { return differsFrom(a, b) })
		return len(contradicted) > 0 || r.isCalled(a, status.DataDiverged) || r.hasAlarm(a.Member)
	}
	return len(r.voters(differs)) > 0 || r.hasAlarm(0)
}

// openDispute returns two members that differ although no majority has decided against either, or nil. Each is a
// voter or the source.
func (r dataReport) openDispute(source *survey.Member) (a, b *survey.Member) {
	parties := slices.DeleteFunc(slices.Clone(r.members), func(m *survey.Member) bool {
		return (m.Learner && m != source) || r.isCalled(m, status.DataDiverged)
	})
	for _, a := range parties {
		for _, b := range parties {
			if differsFrom(a, b) {
				return a, b
			}
		}
	}
	return nil, nil
}

// differsFrom reports whether the reporter says that its peer has other data.
func differsFrom(reporter, peer *survey.Member) bool {
	check := checkOf(reporter)
	return check != nil && (slices.Contains(check.Different, peer.Member) || calls(reporter, peer, status.DataDisputed))
}

// isOverruled reports whether m is a voter whose divergence is overruled, by the operator or by m itself. Overruled
// damage does not count, because it says nothing against the other members.
func (r dataReport) isOverruled(m *survey.Member) bool {
	if m.Learner {
		return false
	}
	if own := checkOf(m); own != nil {
		return slices.Contains(own.Overruled, status.DataDiverged)
	}

	return slices.ContainsFunc(r.members, func(peer *survey.Member) bool {
		check := checkOf(peer)
		return check != nil && slices.Contains(check.OverruledPeers, m.Member)
	})
}

// isCalled reports whether any member has a finding about m.
func (r dataReport) isCalled(m *survey.Member, fault status.DataCheckFault) bool {
	return slices.ContainsFunc(r.members, func(reporter *survey.Member) bool { return calls(reporter, m, fault) })
}

func calls(reporter, m *survey.Member, fault status.DataCheckFault) bool {
	check := checkOf(reporter)
	return check != nil && slices.ContainsFunc(check.Findings, func(f status.DataCheckFinding) bool {
		return f.Member == m.Member && f.Fault == fault
	})
}

// checkOf returns what m has said about its data check, or nil.
func checkOf(m *survey.Member) *status.DataCheck {
	if m.State == nil {
		return nil
	}
	return m.State.DataCheck
}

// corruptAlarm matches an error in etcd's status that reports corruption. The ID is omitted if it is 0.
var corruptAlarm = regexp.MustCompile(`(?:memberID:\s*(\d+)\s+)?alarm:\s*CORRUPT`)

// hasAlarm reports whether etcd's alarm CORRUPT names the ID. It names 0 if no majority has the same hash.
func (r dataReport) hasAlarm(id fabric.MemberID) bool {
	for _, reporter := range r.members {
		for _, text := range reporter.Status.GetErrors() {
			if match := corruptAlarm.FindStringSubmatch(text); match != nil {
				if named, _ := strconv.ParseUint(match[1], 10, 64); fabric.MemberID(named) == id {
					return true
				}
			}
		}
	}
	return false
}

// alarmIsUndecided reports whether etcd has found a difference, and no majority is cleared of it. Its periodic check
// names those that differ from the leader, however many they are.
func (r dataReport) alarmIsUndecided() bool {
	named := r.voters(func(m *survey.Member) bool { return r.hasAlarm(m.Member) })
	cleared := r.voters(func(m *survey.Member) bool { return !r.hasAlarm(m.Member) })
	return r.hasAlarm(0) || (len(named) > 0 && len(named) >= len(cleared))
}

func (r dataReport) voters(where func(*survey.Member) bool) (voters []*survey.Member) {
	for _, m := range r.members {
		if !m.Learner && where(m) {
			voters = append(voters, m)
		}
	}
	return voters
}

func labels(members []*survey.Member) string {
	var all []string
	for _, m := range members {
		all = append(all, m.Label())
	}
	return strings.Join(all, " and ")
}
