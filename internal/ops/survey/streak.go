package survey

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/fabric"
)

const (
	// StreakLength is how long the answer must have been yes before a Streak is complete.
	StreakLength = 10 * time.Second
	// minStreakInspections is the least number of inspections in a complete Streak, however slow they are.
	minStreakInspections = 4
)

// A Streak follows the answers of CheckStop over successive inspections, because a single inspection may
// fall into a good moment of a link that flaps or a member that keeps crashing.
//
// One and the same quorum must last throughout. Its members must not restart and its links must not
// fail, not even between two inspections. Other members, including the one to be stopped, may do both.
//
// The zero value is an empty streak. A Streak is not safe for concurrent use.
type Streak struct {
	// Asked is when the question was asked. The checks of new connections that decide whether the member can
	// return must be newer, because a playbook may have changed its files just before.
	Asked time.Time

	inspections []*Assessment // the oldest first
}

// Add takes the next inspection, and the name or ID of the member to be stopped. It reports whether the
// streak is complete, after which Add must not be called again. An error says why the streak has been
// broken, and begins anew, or why it is not complete although it has lasted long enough.
func (s *Streak) Add(a *Assessment, name string) (complete bool, err error) {
	if err := a.CheckStop(name); err != nil {
		s.inspections = nil
		return false, err
	}

	stopped := a.named(name)[0]
	s.inspections = append(s.inspections, a)
	if err := s.checkQuorum(a, stopped); err != nil {
		s.inspections = []*Assessment{a}
		return false, err
	}

	length := a.evidence.Time.Sub(s.inspections[0].evidence.Time)
	if length < StreakLength || len(s.inspections) < minStreakInspections {
		return false, nil
	}

	if err := s.checkConnections(a, stopped); err != nil {
		s.inspections = s.inspections[1:] // The streak does not grow while it waits.
		return false, err
	}
	return true, nil
}

// checkConnections returns an error if the member's return depends on a check of new connections that is older
// than the question.
func (s *Streak) checkConnections(newest *Assessment, stopped *Member) error {
	// The members reported the ages after the previous inspection, so this limit errs on the safe side.
	previous := s.inspections[len(s.inspections)-2]
	strict := *newest
	strict.maxCheckAge = previous.evidence.Time.Sub(s.Asked)

	f := strict.obstacleToReturn(stopped)
	if f == nil {
		return nil
	}
	return fmt.Errorf("it may not return after a restart: %s has not completed a new connection to %s since the "+
		"question was asked. Ask again with a longer --wait to see the cause", f.from.Label(), f.to.Label())
}

// checkQuorum returns an error unless some quorum of the newest inspection has lasted since the oldest.
func (s *Streak) checkQuorum(newest *Assessment, stopped *Member) error {
	rest := newest.topology(stopped)
	var interruptions []string

	var lasting []*Member
	for _, id := range rest.Working {
		if s.hasWorked(id, stopped) {
			lasting = append(lasting, newest.Member(id))
		} else {
			interruptions = append(interruptions, newest.Name(id)+" has restarted or failed")
		}
	}

	isLinked := rest.Linked
	for x, y := range pairs(lasting) {
		if isLinked(x.Member, y.Member) && !s.hasBeenLinked(x.Member, y.Member) {
			interruptions = append(interruptions, linkName(x, y)+" has been down or lossy")
		}
	}

	rest.Working = slices.DeleteFunc(rest.Working, func(id fabric.MemberID) bool { return !s.hasWorked(id, stopped) })
	rest.Linked = s.hasBeenLinked
	if _, ok := rest.Tolerates(); ok {
		return nil
	}
	return fmt.Errorf("no quorum of the other voters has lasted for %v: %s", StreakLength,
		strings.Join(interruptions, "; "))
}

// hasWorked reports whether one process of a member could stand in for the stopped one in all inspections.
func (s *Streak) hasWorked(id fabric.MemberID, stopped *Member) bool {
	var processes []Process
	for _, a := range s.inspections {
		m := a.Member(id)
		if m == nil || !m.standsInFor(stopped) || slices.ContainsFunc(processes, m.Process().Differs) {
			return false
		}
		processes = append(processes, m.Process())
	}
	return true
}

// hasBeenLinked reports whether the link between two members has counted in all inspections, and has not
// been down between them. Both members must be listed in all inspections.
func (s *Streak) hasBeenLinked(x, y fabric.MemberID) bool {
	hasProblem := func(a *Assessment) bool { return a.pairProblem(a.Member(x), a.Member(y)) != nil }
	return !slices.ContainsFunc(s.inspections, hasProblem) && !s.hasLostContact(x, y) && !s.hasLostContact(y, x)
}

// hasLostContact reports whether a member has counted an interruption of its link with a peer. Stock etcd
// notices only those that close its connections, which a silence does after five seconds.
func (s *Streak) hasLostContact(member, peer fabric.MemberID) bool {
	disconnections := map[float64]bool{}
	silences := map[uint64]bool{}
	for _, a := range s.inspections {
		m := a.Member(member)
		if m.Metrics != nil {
			disconnections[m.Metrics.disconnections(peer)] = true
		}
		if link, ok := m.ownLink(a.Member(peer)); ok {
			silences[link.Silences] = true
		}
	}
	return len(disconnections) > 1 || len(silences) > 1
}
