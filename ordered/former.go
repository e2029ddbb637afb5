package ordered

import (
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// maxFormerVoters bounds formerVoters. The earliest removal is forgotten first.
const maxFormerVoters = 8

// formerVoters holds the addresses of removed voters that may not know of their removal, oldest first. A member
// accepts only the peers that it has added, so one that returns learns nothing unless a voter visits it; see
// Group.visitFormerVoters.
//
// The addresses are stored but not passed on, because a former voter accepts only the members that it has known.
type formerVoters struct{ addresses addressBook }

// add records the address of a voter that has been removed.
func (f *formerVoters) add(a address) {
	f.forget(a.member)
	f.addresses = append(f.addresses, a)
	f.addresses = f.addresses[max(0, len(f.addresses)-maxFormerVoters):]
}

func (f *formerVoters) forget(id fabric.MemberID) {
	f.addresses = slices.DeleteFunc(f.addresses, func(a address) bool { return a.member == id })
}

// noteRemovals records the members that were voters in previous, and whose addresses next no longer needs.
func (m *membership) noteRemovals(previous, next *viewchange.Config) {
	for _, a := range m.own.addresses {
		if a.member != m.id() && slices.Contains(previous.Voters, a.member) && !a.isNeeded(next) {
			m.former.add(a)
		}
	}
}

// needsNoVisit reports whether a former voter knows of its removal, or another process has its ID or URL.
func (m *membership) needsNoVisit(former address) bool {
	takesOver := func(a address) bool { return a.member == former.member || a.url == former.url }
	if slices.ContainsFunc(m.own.addresses, takesOver) || slices.Contains(m.latest().Config.Voters, former.member) {
		return true
	}

	b := m.beaconOf(former.member)
	if b == nil {
		return false
	}
	if b.view.Origin != m.latest().Origin {
		return true
	}

	// It stops only when it also hears that the removal is settled, which this member's beacons then say.
	hasSavedRemoval := !slices.Contains(b.view.Config.Voters, former.member) && b.savedEpoch >= b.view.Config.Epoch
	return hasSavedRemoval && m.isSettled()
}

// storedAddresses returns the addresses to store with the votes. Those of former voters need no mark, because the
// stored configuration does not need them.
func (m *membership) storedAddresses() addressBook {
	all := slices.Concat(m.own.addresses, m.former.addresses)
	return all[:min(len(all), maxAddresses)]
}
