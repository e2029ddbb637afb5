package status

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// TwinAdvice says what to do about a [Twin].
const TwinAdvice = "Stop the member, because its clients see an empty store, and their writes do not reach the other " +
	"cluster. Move its data directory to a safe place, and replace it in that cluster with 'etcdctl member remove' " +
	"and 'etcdctl member add'. If the new cluster is intended, stop the old members instead."

// A Twin reports that an etcd member is an empty twin: it has started without data and founded a cluster of its own,
// while the members of another cluster keep dialing it as their peer. It has probably lost its data directory.
type Twin struct {
	// Cluster is the ID of the other cluster, and Dialers lists some of its members.
	Cluster string            `json:"cluster"`
	Dialers []fabric.MemberID `json:"dialers"`
	// Founded is when the member founded its own cluster.
	Founded time.Time `json:"founded"`
}
