package simulate

import (
	"maps"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/wire"
)

// Disks that go back: a member crashes, and starts with what it had earlier, with nothing, or without its last writes. Others know
// that it had more. What nobody knows nobody can mend, so it only starts when somebody who knows more is within reach, and nothing else begins
// to go wrong before it has asked.

const (
	// maxDisks bounds Config.Disks.
	maxDisks = 16
	// disksEnd is how long before the end the last of them strikes: a leader that was just replaced stays for ten election timeouts.
	disksEnd = 20 * time.Second
	// spared is for how long nothing begins after such a member has started.
	spared = 2 * electionTicks * raftTick
	// maxCopies bounds what is kept of a disk. When there are too many every second one goes.
	maxCopies = 128
	// lastWrites is how many writes a disk loses at most that lies about them.
	lastWrites = 8
)

// disks come by Config.Disks, not by lot.
var disks = []kind{
	{"old-disk", 2, func(s *strike) func() { return s.forget((*member).anyCopy) }},
	{"empty-disk", 2, func(s *strike) func() { return s.forget(func(*member, *strike) disk { return disk{} }) }},
	{"lost-writes", 2, func(s *strike) func() { return s.forget((*member).lateCopy) }},
}

// accidents draws them. Their numbers follow those of the failovers.
func (c *cluster) accidents(end time.Duration) (faults []Fault) {
	rng := stream(c.cfg.Seed, streamDisks)
	for i := range c.cfg.Disks {
		f := Fault{Number: mostFaults + maxFailovers + i, Kind: disks[rng.IntN(len(disks))].name, At: faultFree}
		if end > faultFree+disksEnd {
			f.At += rand64(rng, end-faultFree-disksEnd)
		}
		f.For = rand64(rng, 2*time.Second) + 1
		faults = append(faults, f)
	}
	return faults
}

// keep remembers what the disk is like.
func (m *member) keep() {
	if m.c.cfg.Disks == 0 {
		return
	}
	if m.copies = append(m.copies, m.disk.copy()); len(m.copies) > maxCopies {
		for i := range maxCopies / 2 {
			m.copies[i] = m.copies[2*i]
		}
		m.copies = slices.Delete(m.copies, maxCopies/2, maxCopies)
	}
}

func (d *disk) copy() disk {
	return disk{hard: d.hard, snapshot: d.snapshot, entries: slices.Clone(d.entries), votes: d.votes, memory: d.memory, terms: d.terms, heard: d.heard}
}

func (m *member) anyCopy(s *strike) disk { return m.copies[s.rng.IntN(len(m.copies))] }

func (m *member) lateCopy(s *strike) disk {
	return m.copies[max(0, len(m.copies)-1-s.rng.IntN(lastWrites))]
}

// spot is how far a disk is.
func (d *disk) spot() (s wire.LogPosition) {
	s.Term = d.hard.GetTerm()
	s.LastTerm, s.LastIndex = d.snapshot.GetMetadata().GetTerm(), d.snapshot.GetMetadata().GetIndex()
	if n := len(d.entries); n > 0 && d.entries[n-1].GetIndex() > s.LastIndex {
		s.LastTerm, s.LastIndex = d.entries[n-1].GetTerm(), d.entries[n-1].GetIndex()
	}
	return s
}

// lacks reports whether a disk is not that of a member that was there: its term is lower, or it has less of what the leader of its term wrote.
func lacks(is, was wire.LogPosition) bool {
	return is.Term < was.Term || is.Term == was.Term && was.LastTerm == was.Term && is.Before(was)
}

// comeback is a member whose disk went back, until it is mended.
type comeback struct {
	had    wire.LogPosition // at the most
	has    wire.LogPosition // it came back with
	at     time.Duration
	handed time.Duration // when a leader last handed over for its sake, 0: none did
}

// forget crashes a member, which starts with another disk.
func (s *strike) forget(choose func(*member, *strike) disk) func() {
	m := s.leaderOrAnyone()
	awaited := func(o *member) bool { return !o.gone && o.dead && o.back != nil } // by those who know what it forgot
	if m == nil || m.back != nil || !isVoter(m.node.conf, uint64(m.id)) || slices.ContainsFunc(s.c.members, awaited) {
		return nil
	}
	s.crash(m)
	if other := s.anyone(); other != nil && s.c.size() > 2 && s.rng.IntN(2) == 0 { // one more may be down
		if end := s.crash(other); end != nil {
			s.c.net.After(s.For+rand64(s.rng, 3*time.Second), end)
		}
	}
	return func() { s.comeBack(m, choose, 0) }
}

// comeBack starts m, with another disk if somebody knows better.
func (s *strike) comeBack(m *member, choose func(*member, *strike) disk, tries int) {
	const again, enough = 100 * time.Millisecond, 100
	switch {
	case m.gone || !m.dead:
		return
	case m.back != nil && (!s.c.isRemembered(m) || s.c.disturbed()) && tries < 2*enough, s.c.troubled(m) && tries < enough:
		if m.back != nil && (len(m.named) == 0 || tries >= enough) { // nobody has written down yet that it forgot, or faults leave no gap
			s.c.sparedUntil = s.c.net.Now() + spared
		}
		s.c.net.After(again, func() { s.comeBack(m, choose, tries+1) })
		return
	}
	s.c.report.Restarts++
	s.c.sparedUntil = s.c.net.Now() + spared
	if d := choose(m, s); m.back == nil && tries < enough && s.c.knows(m, d.spot()) {
		s.c.forgets(m, d.spot())
		m.lost = append(m.lost, m.disk.copy())
		m.disk.hard, m.disk.snapshot, m.disk.entries, m.disk.votes = d.hard, d.snapshot, slices.Clone(d.entries), d.votes
		m.disk.memory, m.disk.terms, m.disk.heard = d.memory, d.terms, d.heard
		m.copies = append(m.copies[:0], m.disk.copy())
		s.c.checks.votes.spoken[m] = d.spot().Term
		s.c.report.Disks++
	}
	m.start()
	s.c.checks.disks.startsAgain(m)
	if m.back != nil && s.rng.IntN(3) == 0 { // it crashes again, mended or not
		s.c.net.After(rand64(s.rng, spared/2), func() {
			if !m.dead && m.paused == 0 {
				s.c.trace("%s crashes again", m.id)
				m.kill()
				s.c.net.After(rand64(s.rng, spared/2), func() { s.comeBack(m, choose, 0) })
			}
		})
	}
}

// crashable are those that a schedule may crash: who has not been mended only does it again as part of the accident.
func crashable(ms []*member) []*member {
	return slices.DeleteFunc(slices.Clone(ms), func(m *member) bool { return m == nil || m.dead || m.back != nil })
}

// troubled: something is wrong that keeps a member from being answered, or another one has forgotten something, too: then it may be
// lost, and so may votes on views.
func (c *cluster) troubled(m *member) bool {
	return c.disturbed() || slices.ContainsFunc(c.members, func(o *member) bool {
		return o != m && !o.gone && (o.back != nil || (o.lost != nil || !o.dead) && !o.inView())
	})
}

// disturbed reports whether a fault is on that may keep a running member from answering.
func (c *cluster) disturbed() bool {
	for kind, n := range c.ongoing {
		if n > 0 && kind != "crash" && kind != "crash-leader" {
			return true
		}
	}
	return false
}

// inView reports whether a view of the newest configuration has a member's process. Before that it may have no vote on the next one.
func (m *member) inView() bool {
	if !m.node.ordered {
		return true
	}
	o := m.node.eng.Endpoint()
	if o == nil {
		return false
	}
	v, in := o.Barrier().View()
	return in && v.Config.Epoch == 1+m.node.state.confs
}

// knows reports whether somebody knows that a member had more than this.
func (c *cluster) knows(m *member, is wire.LogPosition) bool {
	return slices.ContainsFunc(c.members, func(o *member) bool {
		return o != m && !o.dead && o.paused == 0 && lacks(is, o.node.heardOf[m.id])
	})
}

// forgets tells the checks that a member comes back with less than its disk has now.
func (c *cluster) forgets(m *member, has wire.LogPosition) {
	m.back = &comeback{had: m.disk.spot(), has: has, at: c.net.Now()}
	c.trace("%s had %v and comes back with %v", m.id, m.back.had, has)
	if known := max(c.knownTerm(m), has.Term); known < m.back.had.Term {
		c.trace("nobody knows of its campaigns after term %d", known)
		m.back.had.Term = known
		c.checks.votes.neverCampaigned(m, known)
	}
}

// knownTerm is the greatest term that a member may have been in by all that is left outside of its own disk: the others' terms, and
// what they have heard of it and not lost in a crash. In later terms it has campaigned alone: a vote is on its giver's disk before it is sent.
func (c *cluster) knownTerm(m *member) uint64 {
	term := m.disk.spot().LastTerm
	for _, o := range c.members {
		if o == m {
			continue
		}
		if term = max(term, o.disk.spot().Term, o.disk.terms[m.id]); !o.dead {
			term = max(term, o.node.terms[m.id])
		}
	}
	return term
}

// isRemembered reports whether somebody runs who knows that a member is not mended.
func (c *cluster) isRemembered(m *member) bool {
	return c.knows(m, m.back.has) || slices.ContainsFunc(c.members, func(o *member) bool { return o != m && !o.dead && m.named[o] })
}

// wasLastWitness reports whether a removed member knew that m forgot, and nobody else does. Of a member that is down
// only that counts which it has written down.
func (c *cluster) wasLastWitness(removed, m *member) bool {
	knew := func(o *member) bool {
		return m.named[o] || lacks(m.back.has, o.disk.heard[m.id]) ||
			(o == removed || !o.dead) && o.node != nil && lacks(m.back.has, o.node.heardOf[m.id])
	}
	return knew(removed) && !slices.ContainsFunc(c.members, func(o *member) bool { return o != m && !o.gone && knew(o) })
}

// holds reports whether a member has an entry on its disk, or had it there.
func (m *member) holds(index, term uint64) bool {
	return m.disk.holds(index, term) || slices.ContainsFunc(m.lost, func(d disk) bool { return d.holds(index, term) })
}

// heard notes how far a peer is, as its row says.
func (n *node) heard(row *fabric.Row) {
	if n.c.cfg.Disks == 0 {
		return
	}
	var s wire.RollbackSection
	if ok, err := s.Parse(row.Sections); ok && err == nil && lacks(n.heardOf[row.Owner], s.Position) {
		n.heardOf[row.Owner], n.terms[row.Owner] = s.Position, max(n.terms[row.Owner], s.Position.Term)
	}
}

// everHeard is how far others were, by this process and by what those before it have written down.
func (n *node) everHeard() map[fabric.MemberID]wire.LogPosition {
	all := maps.Clone(n.heardOf)
	for id, s := range n.m.disk.heard {
		if lacks(all[id], s) {
			all[id] = s
		}
	}
	return all
}
