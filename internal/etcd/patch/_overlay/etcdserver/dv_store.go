package etcdserver

import (
	"context"

	"go.uber.org/zap"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/pkg/v3/traceutil"
	"go.etcd.io/etcd/server/v3/etcdserver/txn"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	dvhooks "github.com/raftdv/dv/raftdv/etcdhook/hooks"
)

// dvNewStore replaces mvcc.New.
func (s *EtcdServer) dvNewStore(
	lg *zap.Logger, b backend.Backend, le lease.Lessor, cfg mvcc.StoreConfig,
) mvcc.WatchableKV {
	if !dvhooks.ChecksData() {
		return mvcc.DVNewUnchecked(lg, b, le, cfg)
	}

	store := mvcc.DVNew(lg, b, le, cfg, &s.r.dv)
	s.r.dv.SetStore(store)
	return store
}

// dvRange replaces txn.Range for the requests of clients.
func (s *EtcdServer) dvRange(
	ctx context.Context, lg *zap.Logger, kv mvcc.KV, r *pb.RangeRequest, withTotalCount bool,
) (resp *pb.RangeResponse, trace *traceutil.Trace, err error) {
	// The health endpoints read the empty key, which no record has and etcd's API rejects. They must succeed
	// even at an unfit member, because a restart would repair nothing and cost a vote.
	if len(r.Key) == 0 && len(r.RangeEnd) == 0 {
		return txn.Range(ctx, lg, kv, r, withTotalCount)
	}

	damage := s.r.dv.ServeRead(ctx, kv, r.Serializable, func(kv mvcc.KV) error {
		resp, trace, err = txn.Range(ctx, lg, kv, r, withTotalCount)
		return err
	})
	if refusal := s.dvRefuseRead(ctx, damage); refusal != nil {
		return nil, trace, refusal
	}
	return resp, trace, err
}

// dvReadOnlyTxn replaces txn.Txn for the transactions that do not pass through the log.
func (s *EtcdServer) dvReadOnlyTxn(
	ctx context.Context, lg *zap.Logger, r *pb.TxnRequest, sharedBuffer bool, kv mvcc.KV, le lease.Lessor,
	skipRanges bool,
) (resp *pb.TxnResponse, trace *traceutil.Trace, err error) {
	damage := s.r.dv.ServeRead(ctx, kv, txn.IsTxnSerializable(r), func(kv mvcc.KV) error {
		resp, trace, err = txn.Txn(ctx, lg, r, sharedBuffer, kv, le, skipRanges)
		return err
	})
	if refusal := s.dvRefuseRead(ctx, damage); refusal != nil {
		return nil, trace, refusal
	}
	return resp, trace, err
}

// dvRefuseRead returns the error that must replace the result of a read, or nil. It follows the read, so that it
// also covers a snapshot or a write that has come just before.
func (s *EtcdServer) dvRefuseRead(ctx context.Context, damage error) error {
	if damage != nil {
		return damage
	}
	return s.r.dv.PermitRead(ctx)
}
