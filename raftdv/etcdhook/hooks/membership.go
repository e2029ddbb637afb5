package hooks

import (
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/transport"
)

// clusterServer is the part of the patched server that provides the membership.
type clusterServer interface {
	MemberID() types.ID
	AppliedIndex() uint64
	DVMembership() (members []*membership.Member, removed int)
}

// membersOf returns a function that reports the server's current membership. etcd changes one member
// at a time, so the configuration is never joint.
func membersOf(s clusterServer) func() transport.Members {
	return func() transport.Members {
		// Read the index first, so that the member list is at least as recent as the index.
		m := transport.Members{Applied: s.AppliedIndex()}
		members, removed := s.DVMembership()

		m.Labels = make(map[fabric.MemberID]transport.Label, len(members))
		for _, member := range members {
			m.Labels[fabric.MemberID(member.ID)] = transport.Label{Name: member.Name, ClientURLs: member.ClientURLs}
			if member.IsLearner {
				m.Learners = append(m.Learners, fabric.MemberID(member.ID))
			} else {
				m.Voters = append(m.Voters, fabric.MemberID(member.ID))
			}
		}

		// A joining member starts with the list from its command line, which lacks learner flags and
		// removed members. The epoch is thus unknown until the member has applied its own client
		// URLs, which every member publishes on its first start.
		if self := findMember(members, s.MemberID()); self != nil && len(self.ClientURLs) > 0 {
			m.Epoch = epochOf(len(m.Voters), len(m.Learners), removed)
		}
		return m
	}
}

// knownURLs returns a function that reports this member's peer URLs as the other members know them.
// They are used to look for a duplicate of this member. The result is nil for a single-member
// cluster and with --force-new-cluster, because a copy that forms its own cluster does not conflict
// with the original member.
func knownURLs(s clusterServer, forced bool) func() types.URLs {
	return func() types.URLs {
		members, _ := s.DVMembership()
		self := findMember(members, s.MemberID())
		if forced || len(members) < 2 || self == nil {
			return nil
		}

		urls, _ := types.NewURLs(self.PeerURLs) // validated when the member was added
		return urls
	}
}

// findMember returns the member with the given ID, or nil.
func findMember(members []*membership.Member, id types.ID) *membership.Member {
	for _, m := range members {
		if m.ID == id {
			return m
		}
	}
	return nil
}

// epochOf maps a configuration to a number that increases with each membership change and is the
// same on all members. This works because etcd never reuses a member ID and remembers removed
// members. A learner counts 1, a voter 2 and a removed member 3.
func epochOf(voters, learners, removed int) uint64 {
	return uint64(learners + 2*voters + 3*removed)
}
