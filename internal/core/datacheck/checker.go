package datacheck

import (
	"cmp"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

// disputeDelay is how long a difference must remain without a majority on either side before it is
// reported as such. Normally the next row of a third member decides it.
const disputeDelay = time.Second

// Local is the state of this member's data.
type Local struct {
	History History
	// Damaged holds the records that have failed their check, in the order in which they were found.
	Damaged []Record
	Suspect bool

	// Resumed is the standing that the member's previous process has left. Only the first Update reads it.
	Resumed   Standing
	Overruled Overruled
	// Answers holds the results of rereading the records in Verdict.Questions.
	Answers Answers
	// Replaced is the index of the last snapshot that has replaced the data in this process, or zero.
	Replaced uint64
	// Doubted is an index at which the member waits for a comparison, or zero.
	Doubted uint64
	// Expected lists the peers that may be running and publish digests, as far as the connections show. It is
	// needed only with Doubted.
	Expected []fabric.MemberID
	// Revision is the store's revision at History.Index or later, and Compacted that of its last compaction.
	Revision  int64
	Compacted int64

	// Logged is an applied index up to which the stored log holds only committed entries.
	Logged uint64
	// Request returns the ID of the last request in the log at or before an index, which is at most
	// Logged. It returns zero if that is not known. Request may be nil.
	Request func(index uint64) uint64
}

// A Relation is the result of comparing this member with a peer.
type Relation uint8

// These are the relations.
const (
	Unknown Relation = iota
	Equal
	Different
)

func relationOf(a, b uint64) Relation {
	if a == b {
		return Equal
	}
	return Different
}

// A Checker compares the digests of all members, as one of them. It is not safe for concurrent use.
type Checker struct {
	self    *member
	members []*member // sorted by ID; includes self
	voters  int

	fitness  fitness
	notice   ownNotice
	encoded  []byte // this member's section; empty before the first Update
	findings []Finding
	urgent   bool // see Urgent
}

// member holds what a Checker knows of one member, which may be its own.
type member struct {
	id    fabric.MemberID
	voter bool

	// These fields describe the member's current process.
	incarnation uint64
	publishes   bool
	section     section
	samples     samples
	// comparedAt and judgedAt are the indexes from which data and divergedAt were last derived. Samples
	// of lower indexes may still arrive, and must not undo those results.
	comparedAt uint64
	judgedAt   uint64

	// These results outlast a restart of the member, which repairs nothing.
	data       Relation
	log        Relation
	divergedAt uint64 // the index at which a majority first disagreed, or zero

	heard heardNotices

	disputed      bool
	disputedSince time.Duration
}

// New returns the checker of the given member.
func New(self fabric.MemberID) *Checker {
	m := &member{id: self, publishes: true}
	return &Checker{self: m, members: []*member{m}}
}

func (c *Checker) member(id fabric.MemberID) *member {
	for _, m := range c.members {
		if m.id == id {
			return m
		}
	}
	return nil
}

func (c *Checker) quorum() int { return c.voters/2 + 1 }

// isMajority reports whether a condition holds for a majority of the voters, and for at least minWitnesses.
func (c *Checker) isMajority(holds func(*member) bool) bool {
	n := 0
	for _, m := range c.members {
		if m.voter && holds(m) {
			n++
		}
	}
	return n >= max(c.quorum(), minWitnesses)
}

// SetMembers sets the members that are compared, and forgets all others.
func (c *Checker) SetMembers(voters, learners []fabric.MemberID) {
	c.members = slices.DeleteFunc(c.members, func(m *member) bool {
		return m != c.self && !slices.Contains(voters, m.id) && !slices.Contains(learners, m.id)
	})
	for _, id := range slices.Concat(voters, learners) {
		if c.member(id) == nil {
			c.members = append(c.members, &member{id: id})
		}
	}
	slices.SortFunc(c.members, func(a, b *member) int { return cmp.Compare(a.id, b.id) })

	// A member that has found itself alone, as before its first configuration, has compared nothing.
	if len(voters) > c.voters {
		c.fitness.judgedAt = 0
	}

	c.voters = len(voters)
	for _, m := range c.members {
		m.voter = slices.Contains(voters, m.id)
	}
}

// Row processes a peer's newest row. It returns an error if the section is malformed.
func (c *Checker) Row(row *fabric.Row) error {
	m := c.member(row.Owner)
	if m == nil || m == c.self {
		return nil
	}

	restarted := row.Incarnation != m.incarnation
	if restarted {
		m.incarnation = row.Incarnation
		m.samples = samples{}
		m.section.history = History{}
		clear(m.section.receipts[:])
		m.comparedAt = 0
		m.judgedAt = 0
	}

	raw, ok := fabric.FindSection(row.Sections, sectionid.DataCheck)
	if !ok || raw.Version != sectionVersion {
		// A running member omits the section only if its row is full.
		if restarted {
			c.Withdrawn(m.id)
		}
		return nil
	}

	s, err := parseSection(raw.Value)
	if err != nil {
		return err
	}
	m.publishes = true
	if s != m.section {
		c.takeSection(m, s)
	}
	return nil
}

// Withdrawn records that a peer now runs without the data check. The findings about it end, because
// nothing could confirm or clear them.
func (c *Checker) Withdrawn(id fabric.MemberID) {
	if m := c.member(id); m != nil && m != c.self && m.publishes {
		*m = member{id: m.id, voter: m.voter, incarnation: m.incarnation}
		c.urgent = true
	}
}

// Compared records the result of comparing this member, by other means, with a peer that publishes no
// digests.
func (c *Checker) Compared(id fabric.MemberID, r Relation) {
	if m := c.member(id); m != nil && !m.publishes && r != Unknown {
		m.data = r
	}
}

// Update takes the state of this member's data, and reports whether the findings have changed. The
// caller must call it before the first row, and then a few times a second.
func (c *Checker) Update(now time.Duration, local Local) (changed bool) {
	if first := len(c.encoded) == 0; first {
		c.fitness.Standing = local.Resumed
	}
	c.fitness.replacedAt = local.Replaced

	s := section{
		history:        local.History,
		damage:         summarize(local.Damaged),
		suspect:        local.Suspect,
		unfit:          c.fitness.Unfit(),
		outvoted:       c.fitness.OutvotedAt != 0,
		overruled:      local.Overruled.Divergence,
		keepsRecreated: true,
		answers:        local.Answers,
	}
	if local.Request != nil {
		s.logged = local.Logged
		s.request = local.Request(local.Logged)
		s.otherLog = c.compareLogs(local)
	}
	c.takeSection(c.self, s)

	// An idle cluster has no new samples, but its voters and suspects may have changed.
	c.compareAt(s.history.Index)

	c.judgeFitness(now, &local)
	c.encoded = c.self.section.append(c.encoded[:0])

	findings := c.find(now)
	changed = !slices.Equal(findings, c.findings)
	c.findings = findings
	c.urgent = c.fitness.verdict.Compared < local.Doubted
	return changed
}

// Urgent reports whether the next Update is likely to change the findings, and so should not wait.
func (c *Checker) Urgent() bool { return c.urgent }

// Section returns this member's section, with its header. It is valid until the next Update.
func (c *Checker) Section() []byte { return c.encoded }

// HasNotices reports whether that section lists damaged records, or acknowledges a peer's list.
func (c *Checker) HasNotices() bool { return c.self.section.hasNotices() }

func (c *Checker) takeSection(m *member, s section) {
	old := &m.section
	if s.damage != old.damage || s.unfit != old.unfit || s.question != old.question || s.answers != old.answers {
		c.urgent = true
	}
	if m != c.self && s.notice != old.notice {
		m.heard.take(s.notice)
	}
	m.section = s

	for level := levels - 1; level >= 0; level-- {
		x := s.history.sample(level)
		if isNew := m.samples.add(x); isNew {
			c.compareAt(x.index)
		}
	}
}

// compareLogs compares this member's log with those of the peers that are not ahead of it. It returns
// one of the peers whose log differs, or zero.
func (c *Checker) compareLogs(local Local) (other fabric.MemberID) {
	for _, m := range c.members {
		if m == c.self {
			continue
		}

		if theirs := m.section.request; theirs != 0 && m.section.logged <= local.Logged {
			if ours := local.Request(m.section.logged); ours != 0 {
				m.log = relationOf(ours, theirs)
			}
		}
		if m.log == Different {
			other = m.id
		}
	}
	return other
}

// A group counts the voters that have the same digest at one index.
type group struct {
	digest uint64
	voters int
	// witnesses counts those that have not been outvoted before, and suspects those of them that are suspect.
	// Otherwise a member that has received a wrong snapshot would join its sender against the right member.
	witnesses int
	suspects  int
}

// compareAt draws the conclusions from the known digests at one index.
func (c *Checker) compareAt(index uint64) {
	groups, missing := c.groupVoters(index)
	own := c.self.samples.at(index)
	clears := func(g group) bool { return g.digest == own && (g.witnesses >= c.quorum() || g.voters == c.voters) }
	if slices.ContainsFunc(groups, clears) {
		c.fitness.noteAgreement(index)
	}

	for _, m := range c.members {
		digest := m.samples.at(index)
		if digest == 0 {
			continue
		}

		if own != 0 && index >= m.comparedAt {
			m.comparedAt = index
			m.data = relationOf(own, digest)
		}
		if index >= m.judgedAt {
			c.judge(m, sample{index: index, digest: digest}, groups, missing)
		}
	}
}

// groupVoters groups the voters by their digests at an index, and counts those whose digest is not known.
func (c *Checker) groupVoters(index uint64) (groups []group, missing int) {
	for _, m := range c.members {
		if !m.voter {
			continue
		}
		digest := m.samples.at(index)
		if digest == 0 {
			missing++
			continue
		}

		i := slices.IndexFunc(groups, func(g group) bool { return g.digest == digest })
		if i < 0 {
			i = len(groups)
			groups = append(groups, group{digest: digest})
		}
		groups[i].voters++
		if m.section.outvoted {
			continue
		}
		groups[i].witnesses++
		if m.section.suspect {
			groups[i].suspects++
		}
	}
	return groups, missing
}

// judge decides whether a majority disagrees with a member's sample, unless that depends on the missing
// voters.
func (c *Checker) judge(m *member, own sample, groups []group, missing int) {
	opponents := 0
	for _, g := range groups {
		if g.digest == own.digest {
			continue
		}

		// Members that were restored from one backup and then applied the same log agree with each other,
		// and are all wrong. They count only against another suspect.
		votes := g.witnesses
		if !m.section.suspect {
			votes -= g.suspects
		}
		opponents = max(opponents, votes)
	}

	before := m.divergedAt
	switch quorum := c.quorum(); {
	case opponents >= quorum:
		m.divergedAt = cmp.Or(m.divergedAt, own.index)
		if m == c.self && opponents >= minWitnesses && !c.sharesOverruledData(0) && !c.damageExplainsDifference() {
			c.fitness.noteOutvoted(own.index)
		}
	case opponents+missing < quorum:
		m.divergedAt = 0
	default:
		return
	}

	m.judgedAt = own.index
	if m == c.self {
		c.fitness.judgedAt = own.index
	}
	if m.divergedAt != before {
		c.urgent = true
	}
}
