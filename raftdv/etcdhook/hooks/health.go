package hooks

import (
	"context"

	"go.uber.org/zap"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/health"
	"github.com/raftdv/dv/internal/etcd/redirect"
	"github.com/raftdv/dv/internal/etcd/space"
	"github.com/raftdv/dv/raftdv/status"
)

// createSupervisor creates the supervisor of the member's health.
func (m *Member) createSupervisor() {
	if m.settings.Engine.Drain {
		m.drain = redirect.NewDrain()
	}

	cfg := health.Config{
		Logger:          m.cfg.Logger.With(zap.Stringer("local-member-id", m.server.MemberID())),
		Server:          m.server,
		Transport:       m.transport,
		RaftStatus:      func() raft.Status { return m.node.Status() },
		ElectionTimeout: m.cfg.ElectionTimeout(),
		Drain:           m.drain,
	}
	if m.dataCheck != nil {
		cfg.Damaged = m.dataCheck.Unsound
		cfg.Unfit = m.dataCheck.Unfit
	}

	m.supervisor = health.New(cfg)
}

// Supervise moves leadership and clients away from the member whenever it is impaired, until ctx is done.
// The patched server runs it in a separate goroutine.
func (m *Member) Supervise(ctx context.Context) {
	if m.supervisor != nil {
		m.supervisor.Run(ctx)
	}
}

// TimeSave calls save, which is the Save method of the server's storage, and measures the disk by it.
func (m *Member) TimeSave(
	save func(*raftpb.HardState, []*raftpb.Entry) error, hard *raftpb.HardState, entries []*raftpb.Entry,
) error {
	m.transport.BeginWrite()
	err := save(hard, entries)

	// etcd syncs the WAL for entries. It rarely does for a hard state alone.
	m.transport.EndWrite(len(entries) > 0)
	return err
}

// BeginDefragment prepares the member for the defragmentation that the client of ctx has requested, unless
// etcd is going to refuse that client. The caller must call end when etcd has answered.
func (m *Member) BeginDefragment(ctx context.Context) (end func()) {
	if m.supervisor == nil || permitRoot(m.server)(ctx) != nil {
		return func() {}
	}

	end = m.supervisor.BeginDefragment(ctx)

	// A user with a password cannot read this from the member's state, because a login is not applied meanwhile.
	for _, d := range m.downloads.Downloads() {
		m.cfg.Logger.Warn("raftdv: the defragmentation cannot finish before a client has downloaded its snapshot",
			zap.String("client", d.Client),
			zap.String("common-name", d.CommonName),
			zap.Uint64("sent-bytes", d.Sent),
			zap.Uint64("total-bytes", d.Size))
	}
	return end
}

// TrackDownload returns the stream on which the server must send a snapshot to a client. The caller must call end when
// etcd has answered.
func (m *Member) TrackDownload(stream pb.Maintenance_SnapshotServer) (_ pb.Maintenance_SnapshotServer, end func()) {
	return m.downloads.Track(stream)
}

// spaceReader returns a function that describes the member's free space.
func (m *Member) spaceReader() func() *status.Space {
	meter := space.NewMeter(m.cfg.SnapDir(), m.cfg.WALDir())
	return func() *status.Space {
		s := meter.Read()
		s.WALSegmentFailed = m.server.DVSegmentFailed()
		return s
	}
}
