package ordered

import (
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// A member of a view is either current or a joiner. A current member has everything that its
// application needs to reach the group's state, although some of it may still be in the backlog. A
// joiner is waiting for an archive from a current member, its donor.

// A roster records which members are joiners. Only stateTransfer changes it.
//
// Invariant: at the same point in the order, all members have the same position, and all current
// members have the same joiners.
type roster struct {
	*local

	joining bool     // whether the local member is a joiner
	joiners []joiner // empty on a joiner
	// position counts the messages that change joiners: announcements, and the commits and aborts of
	// archives.
	position position
	// recovery is the number of the latest view before which the group may have lost messages.
	recovery uint64
}

// errJoining is the reason why a joiner cannot send. If all members of a view were joiners, their
// messages would be acknowledged without becoming part of any state.
var errJoining = fmt.Errorf("%w: the member is waiting for the group's state", viewchange.ErrNotMember)

// checkCurrent returns an error unless the local instance belongs to the view and has the state.
func (r *roster) checkCurrent() error {
	switch {
	case r.view == nil || r.self != r.endpoint.ViewChange().Self():
		return viewchange.ErrNotMember
	case r.joining:
		return errJoining
	}
	return nil
}

// currentMembers returns the members of the view that are not joiners. The local member must be one.
func (r *roster) currentMembers() []fabric.MemberID {
	return slices.DeleteFunc(viewchange.MemberIDs(r.view.Members), func(id fabric.MemberID) bool {
		return isJoiner(r.joiners, id)
	})
}

func isJoiner(joiners []joiner, id fabric.MemberID) bool {
	return slices.ContainsFunc(joiners, func(j joiner) bool { return j.member == id })
}

func awaitsArchive(donor fabric.MemberID, at position, receivers []fabric.MemberID) func(joiner) bool {
	return func(j joiner) bool { return j.donor == donor && j.at == at && slices.Contains(receivers, j.member) }
}
