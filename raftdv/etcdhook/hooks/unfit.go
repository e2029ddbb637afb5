package hooks

import (
	"context"
	"errors"
	"io"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/etcd/claim"
	"github.com/raftdv/dv/internal/etcd/redirect"
)

// This file holds the hooks that keep wrong data from clients and peers. They are in the server, and not only
// in gRPC's interceptors, because an embedding program passes none of those.

var (
	// errNoBackup is not Unavailable, after which etcdctl would try the same member forever.
	errNoBackup = status.Error(codes.FailedPrecondition, "raftdv: this member is damaged or unfit, and a "+
		"snapshot would preserve its wrong data: save that of another member. If all are damaged, "+
		"overwrite the keys that their logs name and compact, or run 'raftdv overrule'")
	errSnapshotAborted = errors.New("this member has turned out to be damaged or unfit")
)

// fitness returns the verdict on the member's data, or nil if the data check is off.
func (m *Member) fitness() redirect.Fitness {
	if m.dataCheck == nil {
		return nil
	}
	return m.dataCheck
}

// PermitRead returns an error if the member must serve no data. It waits if that is just being decided.
func (m *Member) PermitRead(ctx context.Context) error {
	if m.dataCheck == nil {
		return nil
	}
	return m.dataCheck.Admit(ctx)
}

// PermitLeaseKeys returns an error if the member must not list the keys of a lease.
func (m *Member) PermitLeaseKeys(ctx context.Context) error {
	if err := m.PermitRead(ctx); err != nil {
		return err
	}
	if m.store != nil && m.store.LeasesHaveDamage() {
		return redirect.ErrDamagedRecord
	}
	return nil
}

// PermitWrite is called before a request is proposed. An unfit member refuses only the writes of keys, whose
// results depend on its data. Leases must stay alive, and a repair needs logins, compactions and member changes.
// An interrupted Lock or Campaign may withdraw its key, because nobody reads that result.
func (m *Member) PermitWrite(ctx context.Context, r *pb.InternalRaftRequest) error {
	if r.Put == nil && r.DeleteRange == nil && r.Txn == nil {
		return nil
	}
	if r.Txn != nil && claim.IsWithdrawal(ctx) {
		return nil
	}
	return m.PermitRead(ctx)
}

// CheckResponse must be called after each request has been applied, with its response or nil. It returns the
// error that the client must get instead, if any.
func (m *Member) CheckResponse(resp proto.Message) error {
	if m.dataCheck == nil {
		return nil
	}

	doubtful := m.store.WriteReadDamage() || m.dataCheck.Unfit()
	if doubtful && redirect.IsKeyResponse(resp) {
		return redirect.ErrWithheld
	}
	return nil
}

// ServeWatch serves a watch stream with etcd's handler, and sends no wrong data on it.
func (m *Member) ServeWatch(stream pb.Watch_WatchServer, handler func(pb.Watch_WatchServer) error) error {
	if m.dataCheck == nil {
		return handler(stream)
	}
	return redirect.ServeWatch(m.dataCheck, m.store, stream, handler)
}

// ServeBackup sends a client the database with etcd's handler, unless the member is damaged or unfit, or turns
// out to be before the end.
func (m *Member) ServeBackup(
	stream pb.Maintenance_SnapshotServer, handler func(pb.Maintenance_SnapshotServer) error,
) error {
	if m.dataCheck == nil {
		return handler(stream)
	}

	checked := &checkedBackup{Maintenance_SnapshotServer: stream, member: m}
	err := handler(checked)
	if checked.refused {
		return errNoBackup // etcd has dropped the code.
	}
	return err
}

type checkedBackup struct {
	pb.Maintenance_SnapshotServer
	member  *Member
	refused bool
}

func (b *checkedBackup) Send(r *pb.SnapshotResponse) error {
	if b.member.PermitRead(b.Context()) != nil || b.member.dataCheck.WithholdsBackups() {
		b.refused = true
		return errNoBackup
	}
	return b.Maintenance_SnapshotServer.Send(r)
}

// PermitPeerSnapshot reports whether the member may send its database to a peer that needs it.
func (m *Member) PermitPeerSnapshot(to uint64) bool {
	return m.dataCheck == nil || m.dataCheck.PermitSnapshot(fabric.MemberID(to))
}

// CheckPeerSnapshot returns a reader of the database that fails if the member turns out to be damaged or unfit.
func (m *Member) CheckPeerSnapshot(database io.ReadCloser) io.ReadCloser {
	if m.dataCheck == nil {
		return database
	}
	return checkedSnapshot{ReadCloser: database, withholds: m.dataCheck.WithholdsSnapshots}
}

type checkedSnapshot struct {
	io.ReadCloser
	withholds func() bool
}

func (s checkedSnapshot) Read(p []byte) (int, error) {
	if s.withholds() {
		return 0, errSnapshotAborted
	}
	return s.ReadCloser.Read(p)
}

// InitialCheck runs etcd's check of the hashes at a start, and returns the error with which the server must exit.
// That check fails at every member, sound or not, for as long as one of them has wrong data. If the data check
// already keeps that data from clients, an exit would only cost a vote.
func (m *Member) InitialCheck(check func() error) error {
	err := check()
	if err == nil || m.dataCheck == nil || !m.dataCheck.ExplainsDifference() {
		return err
	}

	m.cfg.Logger.Warn("starting although etcd's initial corruption check has failed, because the data check has "+
		"already found a member whose data differs; see 'raftdv status'", zap.Error(err))
	return nil
}

// PermitSuccessor returns an error if the client of ctx asks to transfer leadership to an unfit member, which
// would pass it on at once. It leaves a client without permission to etcd.
func (m *Member) PermitSuccessor(ctx context.Context, id uint64) error {
	if m.dataCheck == nil || permitRoot(m.server)(ctx) != nil {
		return nil
	}

	if successor := fabric.MemberID(id); !m.transport.OperatorMayChoose(successor) {
		return status.Errorf(codes.FailedPrecondition, "raftdv: member %s is unfit, because a majority has "+
			"contradicted its data: choose another leader, or run 'raftdv overrule' if its data is right", successor)
	}
	return nil
}
