package datacheck

import (
	"cmp"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

const (
	// minWitnesses keeps a single peer from making a member unfit, even if that peer is the only voter.
	minWitnesses = 2
	// MaxRereads bounds the number of peers whose questions a member answers at a time.
	MaxRereads = 4
	// askInterval is how long a member asks for one damaged record before it turns to the next. The peers may
	// share the damage of some.
	askInterval = 2 * time.Second
)

// A Revision identifies a record in the databases of all members.
type Revision struct{ Main, Sub int64 }

// A Record describes a damaged record. The type has no name, so that the patched store can declare it too.
type Record = struct {
	// Main and Sub are its revision.
	Main, Sub int64
	Key       string
	// Want is the hash of the record as it was written, or zero if it was copied from a damaged record.
	Want uint64
	// Found is the hash of what the database holds, or zero if that cannot be decoded.
	Found uint64
}

func summarize(damaged []Record) Damage {
	if len(damaged) == 0 {
		return Damage{}
	}
	return Damage{Records: uint32(len(damaged)), Revision: damaged[0].Main}
}

// Questions lists the records that peers have asked this member to reread. Unused elements are zero.
type Questions [MaxRereads]Revision

// Answers holds the hashes of the records that a member has reread. A hash covers the record's key and
// revision, so an answer need not name its question. Unused elements are zero.
type Answers [MaxRereads]uint64

// A Standing holds the reasons for which a member is unfit. The member must store it, because the peers that
// gave those reasons may be down when it restarts.
type Standing struct {
	// OutvotedAt is the first index at which a majority had other data, or zero.
	OutvotedAt uint64
	// DamageConfirmed is set once a majority has found a record intact that is damaged at this member.
	DamageConfirmed bool
}

// Unfit reports whether the member must serve no data.
func (s Standing) Unfit() bool { return s != Standing{} }

// Without returns what remains of s if the given findings are overruled.
func (s Standing) Without(o Overruled) Standing {
	if o.Divergence {
		s.OutvotedAt = 0
	}
	if o.Damage {
		s.DamageConfirmed = false
	}
	return s
}

// Overruled lists the kinds of findings that must not make a member unfit.
type Overruled struct {
	Divergence bool
	Damage     bool
}

// A Verdict says what a member must do about its data.
type Verdict struct {
	Standing  Standing
	Questions Questions
	// Compared repeats Local.Doubted if waiting would add nothing to Standing, and is zero otherwise.
	Compared uint64
	// DamageShared is set if a majority of the voters has the member's damage, so that no snapshot would be better.
	DamageShared bool
	// Warned lists the peers that know all of that damage, and so would not serve it after a snapshot.
	Warned []fabric.MemberID
	// Listed holds the damaged records that a peer's snapshot may contain. The member must check them before it
	// serves such a snapshot, even after a restart.
	Listed []Record
	// PeerDiffers is set if some peer has other data than this member.
	PeerDiffers bool
	// Settled holds those of Local.Overruled that are no longer needed, and that the member must now clear.
	Settled Overruled
}

// Verdict returns the result of the last Update.
func (c *Checker) Verdict() Verdict { return c.fitness.verdict }

// fitness follows the evidence for and against the data of a checker's own member.
type fitness struct {
	Standing
	verdict Verdict

	replacedAt uint64 // see Local.Replaced
	// judgedAt is the last index at which it was clear whether a majority of the present voters disagrees, or zero.
	judgedAt uint64
	// agreedAt is the last index at which a majority had this member's digest, or zero if it has been outvoted
	// since.
	agreedAt uint64
	// rightFrom is a revision from which an outvoted member's records have been right again, or zero.
	rightFrom int64
	// intactFrom is the index from which no record has been known to be damaged, or zero.
	intactFrom uint64
}

func (f *fitness) noteOutvoted(index uint64) {
	// Comparisons of data that a snapshot has since replaced no longer count.
	if index < f.replacedAt {
		return
	}
	if f.OutvotedAt == 0 || f.OutvotedAt < f.replacedAt {
		f.OutvotedAt = index
	}

	f.rightFrom = 0
	if index >= f.agreedAt {
		f.agreedAt = 0
	}
}

func (f *fitness) noteAgreement(index uint64) { f.agreedAt = max(f.agreedAt, index) }

// judgeFitness updates the verdict and this member's section.
func (c *Checker) judgeFitness(now time.Duration, local *Local) {
	f := &c.fitness
	c.judgeHistory(local)
	c.judgeDamage(local)
	f.Standing = f.Without(local.Overruled)
	if c.sharesOverruledData(f.OutvotedAt) {
		f.OutvotedAt = 0
	}

	f.verdict = Verdict{
		Standing:     f.Standing,
		Questions:    c.questions(),
		DamageShared: c.isShared(local.Damaged),
		PeerDiffers:  slices.ContainsFunc(c.members, func(m *member) bool { return m.data == Different }),
		Settled: Overruled{
			Divergence: local.Overruled.Divergence && c.isUnanimous(),
			Damage:     local.Overruled.Damage && len(local.Damaged) == 0,
		},
	}

	var own notice
	if f.verdict.DamageShared {
		own = newNotice(byRevision(local.Damaged))
	}
	c.self.section.notice = c.notice.publish(now, own)
	f.verdict.Warned = c.warnedPeers()
	f.verdict.Listed = c.hearNotices(local.History.Index)

	if f.Unfit() || f.judgedAt >= local.Doubted || !c.canBeOutvoted(local.Expected) {
		f.verdict.Compared = local.Doubted
	}

	c.self.section.unfit = f.Unfit()
	c.self.section.outvoted = f.OutvotedAt != 0
	if len(local.Damaged) > 0 && !f.DamageConfirmed {
		r := local.Damaged[int(now/askInterval)%len(local.Damaged)]
		c.self.section.question = Revision{Main: r.Main, Sub: r.Sub}
	}
}

// judgeHistory clears an outvoted member once a majority has its digest again, and the earlier revisions are
// compacted or replaced. The digest covers only the latest records, so overwriting a wrong one is not
// enough.
func (c *Checker) judgeHistory(local *Local) {
	f := &c.fitness

	// After a restart, the member replays entries from before it diverged, and may agree with its peers there.
	agrees := f.agreedAt >= max(f.OutvotedAt, f.replacedAt) && c.self.divergedAt == 0
	if f.OutvotedAt == 0 || !agrees {
		f.rightFrom = 0
		return
	}

	f.rightFrom = cmp.Or(f.rightFrom, local.Revision)
	if local.Compacted >= f.rightFrom || f.replacedAt > f.OutvotedAt {
		f.OutvotedAt = 0
	}
}

// sharesOverruledData reports whether this member, when last compared at the index or later, had the data of a
// voter whose divergence is overruled. It may have got that data from the voter's snapshot.
func (c *Checker) sharesOverruledData(index uint64) bool {
	return slices.ContainsFunc(c.members, func(m *member) bool {
		otherVoter := m != c.self && m.voter
		sameData := m.data == Equal && m.comparedAt >= index
		return otherVoter && m.section.overruled && sameData
	})
}

// damageExplainsDifference reports whether a majority of the voters is damaged. A record that is missing or has a
// damaged key leaves the digest of each of them once it restarts or receives a snapshot, so their digests prove
// nothing. Earlier versions do not count, because their snapshots come without a notice.
func (c *Checker) damageExplainsDifference() bool {
	return c.isMajority(func(m *member) bool { return m.section.damage.Records > 0 && m.section.keepsRecreated })
}

// judgeDamage decides whether the damage of this member is its own.
func (c *Checker) judgeDamage(local *Local) {
	f := &c.fitness
	if len(local.Damaged) > 0 {
		f.intactFrom = 0
		f.DamageConfirmed = f.DamageConfirmed || slices.ContainsFunc(local.Damaged, c.isIntactElsewhere)
		return
	}

	// A write may have depended on the damaged record, so its removal does not suffice either.
	f.intactFrom = cmp.Or(f.intactFrom, local.History.Index, 1)
	if f.agreedAt >= f.intactFrom {
		f.DamageConfirmed = false
	}
}

// isIntactElsewhere reports whether a majority of the voters has reread a record and found it as it was
// written. Only sound voters count, so that damage leaves a majority to serve the clients.
func (c *Checker) isIntactElsewhere(r Record) bool {
	witnesses := 0
	for _, m := range c.members {
		sound := m.section.damage.Records == 0 && !m.section.unfit
		if m.voter && sound && r.Want != 0 && slices.Contains(m.section.answers[:], r.Want) {
			witnesses++
		}
	}
	return witnesses >= max(c.quorum(), minWitnesses)
}

// isShared reports whether a majority of the voters has reported the given damage, or more.
func (c *Checker) isShared(damaged []Record) bool {
	sharing := 0
	for _, m := range c.members {
		theirs := m.section.damage
		same := slices.ContainsFunc(damaged, func(r Record) bool { return r.Main == theirs.Revision })
		if m.voter && same && int(theirs.Records) >= len(damaged) {
			sharing++
		}
	}
	return sharing >= max(c.quorum(), minWitnesses)
}

// canBeOutvoted reports whether enough peers publish digests to make this member unfit. A member that has just
// started can catch up before the first row of each peer arrives, so the expected peers count until then.
func (c *Checker) canBeOutvoted(expected []fabric.MemberID) bool {
	publishing := 0
	for _, m := range c.members {
		awaited := m.incarnation == 0 && slices.Contains(expected, m.id)
		if m != c.self && m.voter && (m.publishes || awaited) {
			publishing++
		}
	}
	return publishing >= max(c.quorum(), minWitnesses)
}

// questions returns the questions of the first MaxRereads peers that have one.
func (c *Checker) questions() (q Questions) {
	n := 0
	for _, m := range c.members {
		if m != c.self && m.section.question != (Revision{}) && n < len(q) {
			q[n] = m.section.question
			n++
		}
	}
	return q
}

// isUnanimous reports whether the current process of every voter has this member's data, and would show the loss
// of a recreated key. The digest of a member that has lost one changes only when it restarts, which a member
// that keeps such keys has done since.
func (c *Checker) isUnanimous() bool {
	dissents := func(m *member) bool {
		agrees := m.section.keepsRecreated && m.comparedAt != 0 && m.data == Equal
		return m.voter && m != c.self && !agrees
	}
	return c.voters > 0 && !slices.ContainsFunc(c.members, dissents)
}
