package etcdhook

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/transport"
)

// clusterServer is the part of etcd's server that provides the cluster membership.
type clusterServer interface {
	Cluster() api.Cluster
	AppliedIndex() uint64
}

// membersOf returns a function that reports the server's current membership. self is the local
// member. etcd changes one member at a time, so the configuration is never joint.
func membersOf(server any, self types.ID) func() transport.Members {
	c, ok := server.(clusterServer)
	if !ok {
		// With no voters reported, the transport leaves elections to raft.
		return func() (m transport.Members) { return m }
	}
	q := memberCache{self: self}
	return func() transport.Members {
		// Read the index first, so that the member list is at least as recent as the index.
		applied := c.AppliedIndex()
		cluster := c.Cluster()
		if cluster == nil {
			return transport.Members{}
		}
		m := q.get(cluster)
		m.Applied = applied
		return m
	}
}

// knownURLs returns a function that reports this member's peer URLs as the other members know them.
// They are used to look for a duplicate of this member. The result is nil for a single-member
// cluster and with --force-new-cluster, because a copy that forms its own cluster does not conflict
// with the original member.
func knownURLs(server any, self types.ID, forced bool) func() types.URLs {
	return func() types.URLs {
		c, ok := server.(clusterServer)
		if !ok || forced || c.Cluster() == nil || len(c.Cluster().Members()) < 2 {
			return nil
		}
		m := c.Cluster().Member(self)
		if m == nil {
			return nil
		}
		urls, _ := types.NewURLs(m.PeerURLs) // validated when the member was added
		return urls
	}
}

// A memberCache caches the membership, because computing its epoch (the configuration's version
// number) is expensive.
type memberCache struct {
	self types.ID

	mu   sync.Mutex // guards the fields below
	last []memberRole
	m    transport.Members
}

// A memberRole records whether a member is a voter or a learner.
type memberRole struct {
	id      types.ID
	learner bool
}

func memberRoles(cluster api.Cluster) (s []memberRole) {
	for _, m := range cluster.Members() { // sorted by ID
		s = append(s, memberRole{m.ID, m.IsLearner})
	}
	return s
}

func (q *memberCache) get(cluster api.Cluster) transport.Members {
	q.mu.Lock()
	defer q.mu.Unlock()
	applied := hasApplied(cluster, q.self)
	now := memberRoles(cluster)
	if q.m.Epoch != 0 && slices.Equal(now, q.last) {
		return q.m
	}
	q.last, q.m = now, transport.Members{}
	for _, s := range now {
		if s.learner {
			q.m.Learners = append(q.m.Learners, fabric.MemberID(s.id))
		} else {
			q.m.Voters = append(q.m.Voters, fabric.MemberID(s.id))
		}
	}
	removed, ok := countRemoved(cluster)
	// Set the epoch, the configuration's version number, only if the membership did not change
	// meanwhile. Otherwise it stays unknown until the next call.
	if ok && applied && slices.Equal(now, memberRoles(cluster)) {
		q.m.Epoch = epochOf(len(q.m.Voters), len(q.m.Learners), removed)
	}
	return q.m
}

// hasApplied reports whether cluster reflects the committed membership. A joining member starts
// with the member list from its command line, which lacks learner flags and removed members. The
// list is accurate once the member has applied its own client URLs, which every member publishes on
// its first start.
func hasApplied(cluster api.Cluster, self types.ID) bool {
	m := cluster.Member(self)
	return m != nil && len(m.ClientURLs) > 0
}

// epochOf maps a configuration to a number that increases with each membership change and is the
// same on all members. This works because etcd never reuses a member ID and remembers removed
// members. A learner counts 1, a voter 2 and a removed member 3.
func epochOf(voters, learners, removed int) uint64 {
	return uint64(learners + 2*voters + 3*removed)
}

// removedKey precedes the list of removed members in the output of RaftCluster.String.
const removedKey = "RemovedMemberIDs:["

// countRemoved returns the number of members that were removed from cluster. etcd exposes them only
// through the String method.
func countRemoved(cluster api.Cluster) (n int, ok bool) {
	c, ok := cluster.(fmt.Stringer)
	if !ok {
		return 0, false
	}
	text := c.String()
	at := strings.LastIndex(text, removedKey) // the last match, because a member's name may contain the key
	if at < 0 {
		return 0, false
	}
	list, end, ok := strings.Cut(text[at+len(removedKey):], "]")
	if !ok || end != "}" {
		return 0, false
	}
	for id := range strings.FieldsSeq(list) {
		if strings.Trim(id, "0123456789abcdef") != "" {
			return 0, false
		}
		n++
	}
	return n, true
}
