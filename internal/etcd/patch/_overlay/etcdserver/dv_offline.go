package etcdserver

import (
	"math"
	"sync"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/pkg/v3/notify"
	"go.etcd.io/etcd/pkg/v3/wait"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/etcd/server/v3/etcdserver/api"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/etcd/server/v3/etcdserver/cindex"
	"go.etcd.io/etcd/server/v3/features"
	"go.etcd.io/etcd/server/v3/lease"
	serverstorage "go.etcd.io/etcd/server/v3/storage"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// dvOffline implements hooks.Offline, which documents its methods.
type dvOffline struct{}

func (dvOffline) ReadWAL(
	lg *zap.Logger, dir string, from *walpb.Snapshot,
) ([]byte, *raftpb.HardState, []*raftpb.Entry, error) {
	w, err := wal.OpenForRead(lg, dir, from)
	if err != nil {
		return nil, nil, nil, err
	}
	defer w.Close()
	return w.DVReadAll()
}

// Apply builds the parts of a server that NewServer builds for the apply loop. The server has no WAL and no peers,
// and never leads, so no lease expires.
func (dvOffline) Apply(lg *zap.Logger, path string, self types.ID, entries []*raftpb.Entry) error {
	s := &EtcdServer{
		// The entries have passed the member's own limits, which are unknown here.
		Cfg: config.ServerConfig{
			Logger:               lg,
			ElectionTicks:        2,
			QuotaBackendBytes:    -1,
			WarningApplyDuration: math.MaxInt64,
			ServerFeatureGate:    features.NewDefaultServerFeatureGate("offline", lg),
		},
		cluster: membership.NewCluster(lg, membership.WithMaxLearners(math.MaxInt)),

		lgMu:              new(sync.RWMutex),
		lg:                lg,
		memberID:          self,
		w:                 wait.New(),
		consistIndex:      cindex.NewConsistentIndex(nil),
		firstCommitInTerm: notify.NewNotifier(),
	}
	if err := s.dvOpenOffline(path); err != nil {
		s.Cleanup()
		return err
	}

	configuration := buildConfStateFromV3store(lg, s.be)
	s.r.Node = s.dvIdleNode(&configuration)
	defer s.r.Stop()
	s.r.transport = dvNoPeers{}

	s.apply(entries, &etcdProgress{confState: &configuration}, nil)

	// This is not deferred, because it would wait for the locks that a panic has left behind.
	s.be.ForceCommit()
	s.Cleanup()
	return nil
}

func (s *EtcdServer) dvOpenOffline(path string) error {
	s.beHooks = serverstorage.NewBackendHooks(s.lg, s.consistIndex)
	cfg := backend.DefaultBackendConfig(s.lg)
	cfg.Path = path
	cfg.Hooks = s.beHooks
	cfg.UnsafeNoFsync = true
	s.be = backend.New(cfg)

	s.consistIndex.SetBackend(s.be)
	schema.CreateMetaBucket(s.be.BatchTx())
	if s.consistIndex.ConsistentIndex() > 0 {
		if err := schema.Validate(s.lg, s.be.ReadTx()); err != nil {
			return err
		}
	}

	s.cluster.SetID(s.memberID, 0)
	s.cluster.SetBackend(schema.NewMembershipBackend(s.lg, s.be))
	s.cluster.Recover(api.UpdateCapability)

	noTokens, err := auth.NewTokenProvider(s.lg, "", nil, 0)
	if err != nil {
		return err
	}
	s.lessor = lease.NewLessor(s.lg, s.be, s.cluster, lease.LessorConfig{})
	s.kv = mvcc.DVNewUnchecked(s.lg, s.be, s.lessor, mvcc.StoreConfig{})
	s.authStore = auth.NewAuthStore(s.lg, schema.NewAuthBackend(s.lg, s.be), noTokens, 0)
	if err := s.restoreAlarms(); err != nil {
		return err
	}

	s.uberApply = s.NewUberApplier()
	s.be.SetTxPostLockInsideApplyHook(s.getTxPostLockInsideApplyHook())
	return nil
}

// dvIdleNode returns a node that only tracks the configuration, because nothing makes it tick.
func (s *EtcdServer) dvIdleNode(configuration *raftpb.ConfState) raft.Node {
	log := raft.NewMemoryStorage()
	log.ApplySnapshot(&raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: new(uint64(1)), ConfState: configuration}})
	return raft.RestartNode(raftConfig(s.Cfg, uint64(s.memberID), log))
}

// dvNoPeers is a transport that ignores the changes of members.
type dvNoPeers struct{ rafthttp.Transporter }

func (dvNoPeers) AddPeer(types.ID, []string)    {}
func (dvNoPeers) UpdatePeer(types.ID, []string) {}
func (dvNoPeers) RemovePeer(types.ID)           {}
