//go:build !race

package leases_test

import (
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/sweep"
)

// This file checks the design of the window, a long assurance that lets a leader renew leases for a while after it
// has lost its majority. It visits every state of a model with one lease, and runs none of the product's code.
//
// Time passes in ticks, and a state holds only how many are left, so runs of any length are covered. The model
// allows more than a cluster can do:
//
//   - No step is ever required, which covers cut links, pauses, lost messages and members that are down.
//   - A leader may make a request at any time or never, which covers repeating it and asking on demand.
//   - Any request may ask for a window, and an election may happen at any time.
//   - Each answer may grant a long window, a short one or none, which covers election timeouts that differ or
//     change at a restart, and voters that know no windows.
//
// It leaves out clock drift, checkpoints, the inheritance of expiries, and a leader that gives up its windows within
// its term. TestWindowsKeepLeadersApart has the last, with the real code. Like invariant L1, it assumes that
// no voter restarts during an ordinary assurance, which lasts until the next tick.
const (
	voters = 3

	// These durations are in ticks. A promotion adds the short election timeout to the TTL, which is the worse case.
	shortTimeout = 1
	longTimeout  = 3
	leaseTTL     = 2
)

// A finding is something that a step can show: a violation, or a situation that the search must reach.
type finding string

const (
	renewedRevoked finding = "a revoked lease is renewed"
	expiredEarly   finding = "the lease expires earlier than a client was told"

	renewedInWindow    finding = "a replaced leader renews the lease, which only a window allows"
	renewedAtSuccessor finding = "a successor renews the lease"
	expiredAtSuccessor finding = "a successor lets the lease expire"
	endedEarly         finding = "a window ends early"
	heldByFile         finding = "a restarted voter is bound by its file"
)

// A flaw is a mistake that is planted in the design.
type flaw string

const (
	noFile              flaw = "a restart erases the window"
	fileShrinks         flaw = "a shorter window overwrites the file"
	onlyRevocationsWait flaw = "only revocations wait"
	anybodyEndsWindow   flaw = "any member's later term ends the window"
	countsRequest       flaw = "the leader counts the window that it asked for"
	expiresUnapplied    flaw = "an expiry does not wait for the first entry of the term"
)

// A fate is what a log says about the lease.
type fate int8

const (
	live fate = iota
	revoked
	expired
)

// A raftLog ends with the first entry of a term, or with an entry of that term that ends the lease.
type raftLog struct {
	term int8
	fate fate
}

func (l raftLog) isBehind(other raftLog) bool {
	if l.term != other.term {
		return l.term < other.term
	}
	return l.fate == live && other.fate != live
}

// A voter is the state of one member. All durations are in ticks.
type voter struct {
	term int8
	log  raftLog
	promise
	leadership
}

// A promise is what a voter owes to a leader. It is zero once it has ended.
type promise struct {
	toTerm, toMember int8
	ordinary         bool // an ordinary assurance lasts
	window           int8 // what is left of the window
	file             int8 // the duration on the disk
	answer           int8 // what is left of the assurance that is on its way to the leader
}

// A leadership is what a leader keeps in memory. It is zero at the other members.
type leadership struct {
	leads   bool
	applied bool         // the first entry of the term is applied
	expiry  int8         // what is left of the lease
	counted [voters]int8 // what is left of each voter's longest assurance
}

// join raises the voter's term, which ends its leadership.
func (v *voter) join(term int8) {
	if term > v.term {
		v.term = term
		v.leadership = leadership{}
	}
}

// owesEarlier reports whether the voter is bound to the leader of a term before the given one.
func (v *voter) owesEarlier(term int8) bool { return v.toTerm != 0 && v.toTerm < term }

// A world is a state of the model. Each step changes its own copy.
type world struct {
	members [voters + 1]voter
	term    int8 // the term of the latest election
	told    int8 // how much longer a client may rely on the lease
	ended   bool // an entry that ends the lease is committed
}

// simplify clears what can no longer matter, so that fewer worlds differ.
func (w *world) simplify() {
	if w.ended {
		w.told = 0
	}

	for i := range w.members {
		v := &w.members[i]
		if v.log.fate != live {
			v.expiry = 0
		}
		if v.answer > 0 {
			if l := &w.members[v.toMember]; !l.leads || l.term != v.toTerm || v.answer <= l.counted[i] {
				v.answer = 0
			}
		}

		// The file is removed when the window has ended.
		if v.window == 0 {
			v.file = 0
		}
		if v.window == 0 && !v.ordinary {
			v.promise = promise{}
		}
	}
}

// A step leads from one world to the next.
type step struct {
	member int8
	action string
}

// A model describes a cluster, and holds the state of the search through its worlds.
type model struct {
	terms int8
	// added is 1 if a further member is being added to the voters, or removed again. It may lead at
	// any time. Each majority of the larger configuration includes one of the smaller, so only those are counted.
	added int8
	flaw  flaw

	seen    map[world]bool
	queue   []visit
	current int               // the index in queue of the world whose steps are being taken
	found   map[finding]visit // the first visit that showed each finding
}

// A visit records how the search first reached a world.
type visit struct {
	world  world
	parent int
	step   step
}

// search visits the worlds breadth first, until it has seen them all or has found one of the violations.
func (m *model) search(violations ...finding) {
	start := world{term: 1}
	for i := range m.size() {
		start.members[i] = voter{term: 1, log: raftLog{term: 1}}
	}
	start.members[0].leadership = leadership{leads: true, applied: true, expiry: leaseTTL}

	m.seen = map[world]bool{start: true}
	m.queue = []visit{{world: start}}
	m.found = map[finding]visit{}
	for ; m.current < len(m.queue) && !slices.ContainsFunc(violations, m.has); m.current++ {
		w := m.queue[m.current].world
		m.tick(w)
		for i := range m.size() {
			m.memberSteps(w, i)
			if w.members[i].leads {
				m.leaderSteps(w, i)
			}
		}
	}
}

func (m *model) memberSteps(w world, i int8) {
	m.elect(w, i)
	m.learnTerm(w, i)
	m.endWindow(w, i)
	m.restart(w, i)
}

func (m *model) leaderSteps(w world, leader int8) {
	m.renew(w, leader)
	m.extend(w, leader)
	m.endLease(w, leader, revoked)
	m.endLease(w, leader, expired)
	for i := range m.size() {
		m.store(w, leader, i)
		if i == leader || i >= voters {
			continue
		}

		m.receive(w, leader, i)
		m.assure(w, leader, 0, step{i, "# gives an ordinary assurance"})

		// The last leader needs no window, because its voters can always assure it again.
		if w.members[leader].term < m.terms {
			m.assure(w, leader, shortTimeout, step{i, "# grants a short window"})
			m.assure(w, leader, longTimeout, step{i, "# grants a long window"})
		}
	}
}

// reach queues a world that follows the current one, and records the findings of the step.
func (m *model) reach(w world, s step, findings ...finding) {
	w.simplify()
	v := visit{world: w, parent: m.current, step: s}
	for _, f := range findings {
		if !m.has(f) {
			m.found[f] = v
		}
	}
	if !m.seen[w] {
		m.seen[w] = true
		m.queue = append(m.queue, v)
	}
}

func (m *model) has(f finding) bool {
	_, ok := m.found[f]
	return ok
}

// trace returns the shortest run that shows f.
func (m *model) trace(f finding) string {
	var lines []string
	for v := m.found[f]; v.step != (step{}); v = m.queue[v.parent] {
		lines = append(lines, strings.ReplaceAll(v.step.action, "#", fmt.Sprint("m", v.step.member+1)))
	}
	slices.Reverse(lines)
	return "\t" + strings.Join(lines, "\n\t")
}

func (m *model) size() int8 { return voters + m.added }

// byMajority reports whether holds is true of a majority of the voters.
func (m *model) byMajority(holds func(i int8) bool) bool {
	var n int8
	for i := range int8(voters) {
		if holds(i) {
			n++
		}
	}
	return n > voters/2
}

// isConfirmed reports whether a leader is confirmed. It needs no file to count itself, because a restart ends its
// leadership.
func (m *model) isConfirmed(w *world, leader int8) bool {
	l := &w.members[leader]
	return m.byMajority(func(i int8) bool { return l.counted[i] > 0 || (i == leader && !l.owesEarlier(l.term)) })
}

func (m *model) tick(w world) {
	countDown := func(ticks *int8) { *ticks = max(*ticks-1, 0) }

	countDown(&w.told)
	for i := range m.size() {
		v := &w.members[i]
		v.ordinary = false
		countDown(&v.window)
		countDown(&v.answer)
		countDown(&v.expiry)
		for j := range v.counted {
			countDown(&v.counted[j])
		}
	}
	m.reach(w, step{action: "a tick passes"})
}

// elect lets each smallest majority that raft permits elect the candidate. No promise keeps a member from voting.
func (m *model) elect(before world, candidate int8) {
	if before.term == m.terms {
		return
	}

	// The two followers begin alike, so it suffices that one of them can win the first election.
	if before.term == 1 && candidate == 2 {
		return
	}

	for votes := range uint(1) << voters {
		supports := func(i int8) bool {
			return votes&(1<<i) != 0 && !before.members[candidate].log.isBehind(before.members[i].log)
		}
		if bits.OnesCount(votes) != voters/2+1 || !m.byMajority(supports) {
			continue
		}

		w := before
		w.term++
		for i := range m.size() {
			if i == candidate || supports(i) {
				w.members[i].join(w.term)
			}
		}

		// etcd may promote the lessor at once, if an older empty entry is still to be applied.
		w.members[candidate].leadership = leadership{leads: true, expiry: leaseTTL + shortTimeout}
		m.reach(w, step{candidate, "# is elected"})
	}
}

func (m *model) learnTerm(w world, i int8) {
	if w.members[i].term < w.term {
		w.members[i].join(w.term)
		m.reach(w, step{i, "# learns of the latest term"})
	}
}

// endWindow ends a window whose leader has shown a later term.
func (m *model) endWindow(w world, i int8) {
	v := &w.members[i]
	shown := w.members[v.toMember].term
	if m.flaw == anybodyEndsWindow {
		shown = w.term
	}
	if v.window == 0 || shown <= v.toTerm {
		return
	}

	v.window = 0
	m.reach(w, step{i, "# ends its window early"}, endedEarly)
}

func (m *model) restart(w world, i int8) {
	v := &w.members[i]
	if v.ordinary || (v.window == 0 && !v.leads) {
		return
	}

	v.leadership = leadership{}
	v.window = v.file
	if v.window > 0 {
		m.reach(w, step{i, "# restarts, and reads its file"}, heldByFile)
	} else {
		m.reach(w, step{i, "# restarts"})
	}
}

// assure lets a voter answer a request with the given window, which may be zero. The request is new, because an
// older one would bind the voter for as long, and be worth less to the leader.
func (m *model) assure(w world, leader, window int8, s step) {
	v := &w.members[s.member]
	term := w.members[leader].term
	if v.term != term || v.owesEarlier(term) {
		return
	}

	// The leader may never get this answer, and go on relying on a longer window. So the file must not shrink.
	switch {
	case m.flaw == noFile:
	case m.flaw == fileShrinks && window > 0:
		v.file = window
	default:
		v.file = max(v.file, window)
	}

	v.toTerm = term
	v.toMember = leader
	v.ordinary = true
	v.window = max(v.window, window)
	v.answer = max(window, 1)
	if m.flaw == countsRequest && window > 0 {
		v.answer = longTimeout
	}
	m.reach(w, s)
}

// receive delivers a voter's assurance.
func (m *model) receive(w world, leader, i int8) {
	l, v := &w.members[leader], &w.members[i]
	if v.answer == 0 || v.toTerm != l.term {
		return
	}

	l.counted[i] = v.answer
	v.answer = 0
	m.reach(w, step{i, "the assurance of # arrives"})
}

// mustWait reports whether a voter's promise keeps it from writing or sending the log.
func (m *model) mustWait(v *voter, log raftLog) bool {
	if !v.owesEarlier(log.term) {
		return false
	}
	return log.fate != live || (v.window > 0 && m.flaw != onlyRevocationsWait)
}

// store lets a member write the leader's log, or the leader its first entry. What a majority has is committed, and
// the leader applies it.
func (m *model) store(w world, leader, i int8) {
	l, v := &w.members[leader], &w.members[i]
	log := raftLog{term: l.term, fate: l.log.fate}
	sent := i == leader || l.log == log
	if !sent || v.term > l.term || m.mustWait(v, log) {
		return
	}

	v.join(l.term)
	v.log = log
	s := step{i, "# stores the leader's log"}
	if !m.byMajority(func(j int8) bool { return w.members[j].log == log }) {
		m.reach(w, s)
		return
	}

	if !l.applied {
		l.applied = true
		l.expiry = leaseTTL + shortTimeout
	}
	w.ended = w.ended || log.fate != live

	s.action = "# stores the leader's log, which is committed"
	if log.fate == expired && w.told > 0 {
		m.reach(w, s, expiredEarly)
	} else {
		m.reach(w, s)
	}
}

// endLease lets the leader append a client's revocation, or an expiry.
func (m *model) endLease(w world, leader int8, f fate) {
	l := &w.members[leader]
	log := raftLog{term: l.term, fate: f}
	if l.log != (raftLog{term: l.term}) || m.mustWait(l, log) {
		return
	}

	l.log = log
	if f == revoked {
		m.reach(w, step{leader, "# appends a revocation"})
		return
	}

	applied := l.applied || m.flaw == expiresUnapplied
	if l.expiry > 0 || !applied || !m.isConfirmed(&w, leader) {
		return
	}

	var findings []finding
	if l.term > 1 {
		findings = append(findings, expiredAtSuccessor)
	}
	m.reach(w, step{leader, "# appends an expiry"}, findings...)
}

// extend is etcd's renewal without an answer, as in Lessor.extend. It needs no confirmation, and removes the time
// that a promotion has added.
func (m *model) extend(w world, leader int8) {
	if l := &w.members[leader]; l.expiry > 0 {
		l.expiry = leaseTTL
		m.reach(w, step{leader, "# extends the lease without answering"})
	}
}

func (m *model) renew(w world, leader int8) {
	l := &w.members[leader]
	if !l.applied || l.log.fate != live || l.expiry == 0 || !m.isConfirmed(&w, leader) {
		return
	}

	l.expiry = leaseTTL
	w.told = leaseTTL

	var findings []finding
	isOrdinary := func(v voter) bool { return v.ordinary && v.toTerm == l.term }
	switch {
	case w.ended:
		findings = append(findings, renewedRevoked)
	case l.term < w.term && !slices.ContainsFunc(w.members[:], isOrdinary):
		findings = append(findings, renewedInWindow)
	case l.term > 1:
		findings = append(findings, renewedAtSuccessor)
	}
	m.reach(w, step{leader, "# renews the lease"}, findings...)
}

func TestWindowModel(t *testing.T) {
	sample := []model{{terms: 2}}
	full := []model{{terms: 3}, {added: 1, terms: 2}}
	for _, m := range sweep.Size(sample, full) {
		t.Run(fmt.Sprintf("%d members, %d terms", m.size(), m.terms), func(t *testing.T) {
			violations := []finding{renewedRevoked, expiredEarly}
			m.search(violations...)
			t.Logf("%d states", len(m.queue))

			for _, f := range violations {
				if m.has(f) {
					t.Fatalf("%s:\n%s", f, m.trace(f))
				}
			}

			situations := []finding{renewedInWindow, renewedAtSuccessor, expiredAtSuccessor, endedEarly, heldByFile}
			for _, f := range situations {
				if !m.has(f) {
					t.Errorf("in no run %s", f)
				}
			}
		})
	}
}

func TestWindowModelFindsFlaws(t *testing.T) {
	for _, test := range []struct {
		flaw flaw
		want finding
	}{
		{noFile, renewedRevoked},
		{fileShrinks, renewedRevoked},
		{anybodyEndsWindow, renewedRevoked},
		{countsRequest, renewedRevoked},
		{onlyRevocationsWait, expiredEarly},
		{expiresUnapplied, expiredEarly},
	} {
		t.Run(string(test.flaw), func(t *testing.T) {
			m := model{terms: 2, flaw: test.flaw}
			m.search(test.want)
			if !m.has(test.want) {
				t.Fatalf("in no run %s", test.want)
			}
			t.Logf("after %d states, %s:\n%s", len(m.queue), test.want, m.trace(test.want))
		})
	}
}
