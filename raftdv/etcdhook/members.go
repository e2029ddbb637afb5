package etcdhook

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv"
)

// clusterServer is what the server is besides the raft of its transport.
type clusterServer interface {
	Cluster() api.Cluster
	AppliedIndex() uint64
}

// membersOf returns how to ask the server for its members; self is its own. etcd changes
// one member at a time: there is never an outgoing half.
func membersOf(server any, self types.ID) func() raftdv.Members {
	c, ok := server.(clusterServer)
	if !ok {
		return func() (m raftdv.Members) { return m } // nobody votes: elections are raft's own
	}
	q := memberCache{self: self}
	return func() raftdv.Members {
		applied := c.AppliedIndex() // before the members
		cluster := c.Cluster()
		if cluster == nil {
			return raftdv.Members{}
		}
		m := q.get(cluster)
		m.Applied = applied
		return m
	}
}

// knownURLs returns how to ask the server by which URLs the others know it: nil if there are no others. A copy that is to be a
// cluster of its own has nothing to do with the member that it was made of. So it is if forced.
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
		urls, _ := types.NewURLs(m.PeerURLs) // they were checked before the others took them
		return urls
	}
}

// memberCache remembers the last answer: the epoch takes some work.
type memberCache struct {
	self types.ID

	mu   sync.Mutex // guards the fields below
	last []memberRole
	m    raftdv.Members
}

// memberRole is a member's place in a configuration.
type memberRole struct {
	id      types.ID
	learner bool
}

func memberRoles(cluster api.Cluster) (s []memberRole) {
	for _, m := range cluster.Members() { // in the order of their ids
		s = append(s, memberRole{m.ID, m.IsLearner})
	}
	return s
}

func (q *memberCache) get(cluster api.Cluster) raftdv.Members {
	q.mu.Lock()
	defer q.mu.Unlock()
	applied := hasApplied(cluster, q.self)
	now := memberRoles(cluster)
	if q.m.Epoch != 0 && slices.Equal(now, q.last) {
		return q.m
	}
	q.last, q.m = now, raftdv.Members{}
	for _, s := range now {
		if s.learner {
			q.m.Learners = append(q.m.Learners, fabric.MemberID(s.id))
		} else {
			q.m.Voters = append(q.m.Voters, fabric.MemberID(s.id))
		}
	}
	removed, ok := countRemoved(cluster)
	if ok && applied && slices.Equal(now, memberRoles(cluster)) { // else they changed meanwhile: it is known when asked next
		q.m.Epoch = epochOf(len(q.m.Voters), len(q.m.Learners), removed)
	}
	return q.m
}

// hasApplied reports whether the members are those that the cluster has decided on. A
// member that joins begins with those of its command line: it does not know yet who
// learns, nor who was removed. It knows when it applies the client URLs that it has
// published itself, which every member does when it starts for the first time.
func hasApplied(cluster api.Cluster, self types.ID) bool {
	m := cluster.Member(self)
	return m != nil && len(m.ClientURLs) > 0
}

// epochOf makes of a configuration a number that rises with each change, and is the
// same at all members: etcd never uses an id again, and keeps those that it
// removed. A learner counts 1, a voter 2, who was removed 3.
func epochOf(voters, learners, removed int) uint64 {
	return uint64(learners + 2*voters + 3*removed)
}

// removedKey begins the list of removed members in what a cluster prints.
const removedKey = "RemovedMemberIDs:["

// countRemoved counts the members that were removed from a cluster, which tells them
// nowhere but in its String.
func countRemoved(cluster api.Cluster) (n int, ok bool) {
	c, ok := cluster.(fmt.Stringer)
	if !ok {
		return 0, false
	}
	text := c.String()
	at := strings.LastIndex(text, removedKey) // a member's name may look like it; what follows are ids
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
