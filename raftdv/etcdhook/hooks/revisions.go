package hooks

import (
	"context"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/etcd/revindex"
	"github.com/raftdv/dv/internal/etcd/revstore"
)

// revisionsFile is the file in the member directory that stores the index from time to revision.
const revisionsFile = "dv-revisions"

// RecordRevisions maintains the member's index from time to revision until ctx is done. It returns
// at once without --dv-revision-index=on. The patched server runs it in a separate goroutine when it
// is ready for clients.
func (m *Member) RecordRevisions(ctx context.Context) {
	if m.isZero() || !m.settings.RevisionIndex {
		return
	}

	revindex.Record(ctx, revindex.Config{
		Cluster: uint64(m.server.Cluster().ID()),
		Member:  uint64(m.server.MemberID()),
		Store: revstore.Store{
			Server:    m.server,
			Transport: m.transport.Transport,
			ReadIndex: func(ctx context.Context) error { return m.revisionReader.Read(ctx, m.server, m.node.ReadIndex) },
		},
		File:       filepath.Join(m.cfg.MemberDir(), revisionsFile),
		Logger:     m.cfg.Logger.With(zap.Stringer("local-member-id", m.server.MemberID())),
		Registerer: prometheus.DefaultRegisterer,
		Admin:      m.admin,
	})
}

// TakeRevisionReads removes the responses to the reads of RecordRevisions from rd. The raft loop
// calls it before etcd sees the read states.
func (m *Member) TakeRevisionReads(rd *raft.Ready) { m.revisionReader.Take(rd) }
