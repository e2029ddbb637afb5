package hooks

import (
	"net/url"
	"path/filepath"
	"slices"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"

	"github.com/raftdv/dv/internal/etcd/twin"
)

// foundedFile exists in the directory of a member that has founded its cluster alone and without data.
const foundedFile = "dv-founded"

// emptyRevision is the revision of a store to which nothing has been written.
const emptyRevision = 1

// createTwinDetector creates the detector of a member of the given cluster, whose log ends at lastIndex.
func (m *Member) createTwinDetector(cluster types.ID, lastIndex uint64) {
	// Only a member without a WAL has an empty log, because a restore writes entries. It may still have a database.
	founds := lastIndex == 0 && m.cfg.NewCluster && m.isAlone() && m.server.DVRevision() <= emptyRevision

	m.twin = twin.New(twin.Config{
		Logger:   m.cfg.Logger.With(zap.Stringer("local-member-id", m.server.MemberID())),
		File:     filepath.Join(m.cfg.MemberDir(), foundedFile),
		Cluster:  cluster,
		PeerURLs: m.cfg.PeerURLs,
		Founds:   founds,
		Forced:   m.cfg.ForceNewCluster,
		IsAlone:  m.isAlone,
	})
}

// isAlone reports whether this member is the only voter, and no member has been removed.
func (m *Member) isAlone() bool {
	members, removed := m.server.DVMembership()
	isOtherVoter := func(other *membership.Member) bool { return other.ID != m.server.MemberID() && !other.IsLearner }
	return removed == 0 && !slices.ContainsFunc(members, isOtherVoter)
}

// ListensForPeers is called with the URLs of the peer listeners, which the server's configuration lacks.
func (m *Member) ListensForPeers(listeners []url.URL) {
	m.twin.Watch(listeners, m.cfg.PeerTLSInfo)
}
