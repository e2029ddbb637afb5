package ordered

import (
	"cmp"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// maxAddresses bounds an addressBook. It leaves space for as many failed additions as there can be voters.
const maxAddresses = 2 * viewchange.MaxMembers

// An address is the URL at which a member was added to the group.
type address struct {
	member fabric.MemberID
	url    string
	// epoch is that of the configuration that was to add the member, and attempt counts the additions of the
	// member. Both are zero for an address that a member has taken from its own settings.
	epoch   uint64
	attempt uint64
}

// replaces reports whether a is a later address than o of the same member.
func (a address) replaces(o address) bool {
	return cmp.Or(cmp.Compare(a.epoch, o.epoch), cmp.Compare(a.attempt, o.attempt), cmp.Compare(a.url, o.url)) > 0
}

// isPending reports whether a successor of cfg may still add the member. That can happen even after the call
// of AddVoter has ended.
func (a address) isPending(cfg *viewchange.Config) bool { return a.epoch > cfg.Epoch }

func (a address) isNeeded(cfg *viewchange.Config) bool {
	return a.isPending(cfg) || slices.Contains(cfg.Voters, a.member)
}

// An addressBook holds at most one address for each member.
type addressBook []address

// lookup returns the address of a member, or the zero value.
func (b addressBook) lookup(id fabric.MemberID) address {
	for _, a := range b {
		if a.member == id {
			return a
		}
	}
	return address{}
}

// add records an address unless it is known, outdated or unneeded under cfg, and reports whether it did.
func (b *addressBook) add(a address, cfg *viewchange.Config) bool {
	if a.url == "" || !a.isNeeded(cfg) || !a.replaces(b.lookup(a.member)) {
		return false
	}

	*b = slices.DeleteFunc(*b, func(old address) bool { return old.member == a.member })
	if len(*b) == maxAddresses {
		return false
	}
	*b = append(*b, a)
	return true
}

// prune drops the addresses that are unneeded under cfg.
func (b *addressBook) prune(cfg *viewchange.Config) {
	*b = slices.DeleteFunc(*b, func(a address) bool { return !a.isNeeded(cfg) })
}

func appendAddresses(dst []byte, b addressBook) []byte {
	dst = appendUints(dst, uint64(len(b)))
	for _, a := range b {
		dst = appendUints(dst, uint64(a.member))
		dst = appendBytes(dst, a.url)
		dst = appendUints(dst, a.epoch, a.attempt)
	}
	return dst
}

func (d *decoder) addresses() (b addressBook) {
	for range d.length(maxAddresses) {
		b = append(b, address{member: d.member(), url: string(d.bytes()), epoch: d.Uvarint(), attempt: d.Uvarint()})
	}
	return b
}
