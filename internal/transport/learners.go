package transport

import (
	"fmt"
	"slices"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/internal/core/election"
)

// The transport treats a learner like any other peer for connections, routes, replication and
// snapshots. It learns who is a learner from Members.Learners. Learners differ from voters as
// follows:
//
//   - Elections: a learner endorses no nominee and counts toward no majority
//     (internal/core/election). A learner that runs stock etcd does not disable the arbiter,
//     whereas such a voter does (unsupportedVoter below).
//   - Quorum reads and early commit: a learner takes no part. It reads through the leader and waits
//     for the leader's commit index (internal/core/engine).
//   - Leader confirmation: the leader asks only voters (internal/core/engine).
//   - Ordered delivery: a learner belongs to no membership view until it is promoted (package
//     viewchange), so its messages bypass the order.

// unsupportedVoter returns why some voter cannot take part in arbitrated elections, or "" if all
// can. A voter cannot if it runs stock etcd, or is reachable only over the fallback. A voter that has
// never connected is assumed to take part.
func (s *membership) unsupportedVoter(m *election.Members) string {
	if len(m.Voters) == 0 {
		return "the voters are not known yet"
	}

	for _, id := range slices.Concat(m.Voters, m.Outgoing) {
		if id == s.self() {
			continue
		}

		p := s.peers.get(types.ID(id))
		switch {
		case p == nil:
			return fmt.Sprintf("voter %s is not a peer of this transport", id)
		case p.isStock():
			return p.describeStockVoter()
		case p.isFallbackOnly():
			return fmt.Sprintf("voter %s is reached over rafthttp only", id)
		}
	}
	return ""
}

// describeStockVoter says why a feature waits for p, which is a stock voter.
func (p *peer) describeStockVoter() string {
	if p.env.cfg.SendByProgram != nil {
		return fmt.Sprintf("voter %s is reached over the fallback only", p.member)
	}
	return fmt.Sprintf("voter %s speaks rafthttp only", p.member)
}
