//go:build !race

package backup

import (
	"fmt"
	"iter"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/datacheck"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/backupfile"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

// A fate is the truth about one member.
type fate struct {
	// Digest is rightDigest, or stands for one of two kinds of wrong data.
	Digest    uint64
	Stock     bool
	Damaged   bool // and it knows that
	Overruled datacheck.Overruled
	// An absent member does not answer. If it is unheard too, the others have restarted since it left.
	Absent, Unheard bool
}

const rightDigest = 1

func (f fate) isRight() bool { return f.Digest == rightDigest && !f.Damaged }

// isCompared reports whether the members that answer know the digest.
func (f fate) isCompared() bool { return !f.Stock && !f.Unheard }

func fates() (all []fate) {
	kinds := []fate{
		{Stock: true},
		{},
		{Overruled: datacheck.Overruled{Divergence: true}},
		{Damaged: true},
		{Damaged: true, Overruled: datacheck.Overruled{Damage: true}},
		{Damaged: true, Overruled: datacheck.Overruled{Divergence: true}},
	}
	for _, f := range kinds {
		for f.Digest = rightDigest; f.Digest <= 3; f.Digest++ {
			for presence := range 3 {
				f.Absent = presence > 0
				f.Unheard = presence > 1
				all = append(all, f)
			}
		}
	}
	return all
}

// A world is the truth about three voters.
type world [3]fate

// worlds yields every combination of fates. Their order does not matter, because a test tries every candidate.
func worlds() iter.Seq[world] {
	all := fates()
	return func(yield func(world) bool) {
		for i, a := range all {
			for k, b := range all[i:] {
				for _, c := range all[i+k:] {
					if !yield(world{a, b, c}) {
						return
					}
				}
			}
		}
	}
}

func (w world) count(where func(fate) bool) int {
	return len(slices.DeleteFunc(w[:], func(f fate) bool { return !where(f) }))
}

// compare lets the members' real checkers exchange rows for a time, and returns what a survey would then find.
func (w world) compare(t *testing.T, duration time.Duration) (members []*survey.Member) {
	checkers := map[fabric.MemberID]*datacheck.Checker{}
	for i, f := range w {
		if id := fabric.MemberID(i + 1); f.isCompared() {
			checkers[id] = datacheck.New(id)
			checkers[id].SetMembers([]fabric.MemberID{1, 2, 3}, nil)
		}
	}

	const rounds = 3
	for round := range time.Duration(rounds) {
		for id, checker := range checkers {
			f := w[id-1]
			local := datacheck.Local{Overruled: f.Overruled}
			local.History.Add(1, f.Digest)
			if f.Damaged {
				local.Damaged = []datacheck.Record{{Main: int64(id), Want: 1}}
			}
			checker.Update(round*duration/(rounds-1), local)
		}
		for id := fabric.MemberID(1); id <= 3; id++ {
			for _, peer := range checkers {
				if checker := checkers[id]; checker != nil {
					must(t, peer.Row(&fabric.Row{Owner: id, Incarnation: 1, Sections: checker.Section()}))
				}
			}
		}
	}

	for i, f := range w {
		m := &survey.Member{Works: !f.Absent}
		m.Member = fabric.MemberID(i + 1)
		if !f.Absent {
			m.Status = new(pb.StatusResponse)
		}
		if !f.Absent && !f.Stock {
			m.State = &status.Member{DataCheck: describe(checkers[m.Member], f)}
		}
		members = append(members, m)
	}
	return members
}

// describe returns what a member publishes about its checker.
func describe(checker *datacheck.Checker, f fate) *status.DataCheck {
	faults := map[datacheck.Kind]status.DataCheckFault{
		datacheck.Damaged:  status.DataDamaged,
		datacheck.Diverged: status.DataDiverged,
		datacheck.Disputed: status.DataDisputed,
		datacheck.Unfit:    status.DataUnfit,
	}

	d := new(status.DataCheck)
	for _, finding := range checker.Findings() {
		d.Findings = append(d.Findings, status.DataCheckFinding{Member: finding.Member, Fault: faults[finding.Kind]})
	}
	for _, p := range checker.State().Peers {
		if p.Relation == datacheck.Different {
			d.Different = append(d.Different, p.ID)
		}
		if p.Overruled {
			d.OverruledPeers = append(d.OverruledPeers, p.ID)
		}
	}

	if f.Overruled.Damage {
		d.Overruled = append(d.Overruled, status.DataDamaged)
	}
	if f.Overruled.Divergence {
		d.Overruled = append(d.Overruled, status.DataDiverged)
	}
	return d
}

// differ reports whether a member that answers has seen different digests.
func (w world) differ() bool {
	return w.count(func(a fate) bool {
		differs := func(b fate) bool { return b.isCompared() && b.Digest != a.Digest }
		return !a.Stock && !a.Absent && w.count(differs) > 0
	}) > 0
}

// showsOverruling reports whether a member that answers knows of an overruled divergence.
func (w world) showsOverruling() bool {
	isWitness := func(f fate) bool { return !f.Stock && !f.Absent }
	isOverruled := func(f fate) bool { return f.Overruled.Divergence && f.isCompared() }
	return w.count(isWitness) > 0 && w.count(isOverruled) > 0
}

// hasMajority reports whether a majority is known to have the digest.
func (w world) hasMajority(digest uint64) bool {
	return w.count(func(f fate) bool { return f.isCompared() && f.Digest == digest }) >= 2
}

// excuses reports whether a wrong backup from source may take the place of a sound one. docs/design/integrity.md lists
// these cases.
func (w world) excuses(source fate) bool {
	switch {
	case source.Damaged:
		return false
	case w.showsOverruling():
		// Nobody knows of other data than the source's.
		return !source.Stock && !w.differ()
	case !w.differ():
		return true
	case source.Stock:
		return false
	}
	return w.hasMajority(source.Digest) // It is wrong, and not overruled.
}

// removes reports whether any number of backups with one trust remove an earlier backup with another.
func removes(later, earlier backupfile.Trust) bool {
	first := backupfile.Entry{Trust: earlier, Time: time.Unix(0, 0)}
	dir := []backupfile.Entry{first}
	for run := range int64(3) {
		latest := backupfile.Entry{Trust: later, Time: time.Unix(run+1, 0)}
		gone := backupfile.Superseded(dir, latest.Label, 1)
		dir = append(slices.DeleteFunc(dir, func(e backupfile.Entry) bool { return slices.Contains(gone, e) }), latest)
	}
	return !slices.Contains(dir, first)
}

// faultOf returns what is wrong with the backups of a world that a survey describes as members, or "".
func faultOf(t *testing.T, w world, members []*survey.Member) string {
	j := &job{client: new(adminclient.Client), cluster: &survey.Assessment{Verdict: survey.Degraded, Members: members}}
	candidates, err := j.candidates()
	must(t, err)

	// Any candidate gives the backup if those before it fail.
	for _, m := range candidates {
		source := w[m.Member-1]
		trust := j.data().doubtAbout(m).trust
		settled := !w.showsOverruling() && (!w.differ() || w.hasMajority(source.Digest))

		switch {
		case !source.isRight() && removes(trust, backupfile.Sound) && !w.excuses(source):
			return fmt.Sprintf("wrong backups from m%d remove the last right one", m.Member)
		case !source.Overruled.Divergence && removes(trust, backupfile.Overruled):
			return fmt.Sprintf("backups from m%d remove the last one of an overruled member", m.Member)
		case trust != backupfile.Sound && settled:
			return fmt.Sprintf("a backup from m%d is doubtful without a reason", m.Member)
		}
	}

	isPreferred := func(f fate) bool { return f.Overruled.Divergence && !f.Damaged && !f.Absent }
	isUsable := func(f fate) bool { return !f.Damaged && !f.Absent && (!w.differ() || w.hasMajority(f.Digest)) }
	switch {
	case len(candidates) == 0 && w.count(isPreferred)+w.count(isUsable) > 0:
		return "no backup is saved"
	case w.count(isPreferred) > 0 && !isPreferred(w[candidates[0].Member-1]):
		return "the overruled member is not preferred"
	}
	return ""
}

// findFault returns the first fault in any world. plant changes what each member says.
func findFault(t *testing.T, plant func(*status.DataCheck)) string {
	for w := range worlds() {
		// A dispute becomes a finding only after a while.
		for _, duration := range []time.Duration{0, time.Minute} {
			members := w.compare(t, duration)
			for _, m := range members {
				if check := checkOf(m); check != nil {
					plant(check)
				}
			}
			if fault := faultOf(t, w, members); fault != "" {
				return fmt.Sprintf("%s after %v in %+v", fault, duration, w)
			}
		}
	}
	return ""
}

func TestNoRunRemovesLastRightBackup(t *testing.T) {
	if fault := findFault(t, func(*status.DataCheck) {}); fault != "" {
		t.Error(fault)
	}
}

func TestWorldsCatchPlantedBugs(t *testing.T) {
	for name, tt := range map[string]struct {
		plant func(*status.DataCheck)
		want  string
	}{
		"peers publish no overruling": {func(d *status.DataCheck) { d.OverruledPeers = nil }, "remove the last right one"},
		"a dispute counts too late":   {func(d *status.DataCheck) { d.Different = nil }, "remove the last right one"},
		"overruled damage counts as divergence": {func(d *status.DataCheck) {
			if len(d.Overruled) > 0 {
				d.Overruled = []status.DataCheckFault{status.DataDiverged}
			}
		}, "doubtful without a reason"},
	} {
		t.Run(name, func(t *testing.T) { wantText(t, findFault(t, tt.plant), tt.want) })
	}
}
