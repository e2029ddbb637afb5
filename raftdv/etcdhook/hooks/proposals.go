package hooks

import (
	"fmt"
	"slices"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/etcd/proposal"
)

func (m *Member) isOrWasMember(id types.ID) bool {
	// In this order, a member that is removed between the two calls is still found.
	members, _ := m.server.DVMembership()
	return findMember(members, id) != nil || m.server.IsIDRemoved(uint64(id))
}

// failAltered fails the requests whose entries were committed with other content than this member
// proposed, and reports them. It must be called before the entries are passed to the apply loop, which
// then finds no request to answer, and applies them as every other member does.
func (m *Member) failAltered(committed []*raftpb.Entry) {
	for _, a := range m.proposed.Compare(committed) {
		m.server.DVFailRequest(a.ID, a.Type, proposal.ErrAltered)

		// The entry may be another member's, which would be nobody's fault.
		if m.sharesRequestIDs() {
			m.cfg.Logger.Warn("a committed entry has the ID of another request of this member; " +
				"it was altered, or it comes from a member whose ID ends in the same four digits")
			continue
		}

		// After a change of leader, the entry may have passed through both.
		self := fabric.MemberID(m.server.MemberID())
		leaders := audit.Involve(fabric.MemberID(a.Leader), fabric.MemberID(m.server.Lead()))
		m.transport.Report(audit.Finding{
			Involved: audit.Involve(append(leaders, self)...),
			Verdict:  audit.Altered,
			Text: fmt.Sprintf("request %x of member %s was committed at index %d in term %d with other content "+
				"than was proposed%s. All members apply the altered entry, and the client was told that the "+
				"outcome is unknown. Move the leadership to another member, and check what was written",
				a.ID, self, a.Index, a.Term, describeLeaders(leaders)),
		})
	}
}

// sharesRequestIDs reports whether another member may use the same request IDs as this one. etcd
// derives them from the time and from the last 16 bits of the member's ID.
func (m *Member) sharesRequestIDs() bool {
	self := m.server.MemberID()
	members, _ := m.server.DVMembership()
	return slices.ContainsFunc(members, func(o *membership.Member) bool {
		return o.ID != self && uint16(o.ID) == uint16(self)
	})
}

func describeLeaders(leaders []fabric.MemberID) string {
	switch len(leaders) {
	case 0:
		return ""
	case 1:
		return fmt.Sprintf(", while member %s led", leaders[0])
	}
	return fmt.Sprintf(", while member %s and member %s led", leaders[0], leaders[1])
}
