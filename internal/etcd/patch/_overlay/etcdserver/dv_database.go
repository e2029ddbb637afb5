package etcdserver

import (
	"context"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/raft/v3"
)

// dvStartWorkers starts the goroutines that run until the server stops.
func (s *EtcdServer) dvStartWorkers() {
	s.GoAttach(func() { s.r.dv.HoldStackBallast(s.ctx) })
	s.GoAttach(func() { s.r.dv.Supervise(s.ctx) })
	s.GoAttach(func() { s.r.dv.RunDataCheck(s.ctx) })
	s.GoAttach(s.dvRecordRevisions)
}

// dvRecordRevisions maintains the revision index from the time the server is ready until it stops.
func (s *EtcdServer) dvRecordRevisions() {
	select {
	case <-s.ReadyNotify():
		s.r.dv.RecordRevisions(s.ctx)
	case <-s.stopping:
	}
}

// DVLog returns raft's log.
func (s *EtcdServer) DVLog() raft.Storage { return s.r.raftStorage }

// DVWithBackend calls f with the backend, and keeps a snapshot from replacing the backend during
// the call.
func (s *EtcdServer) DVWithBackend(f func(backend.Backend)) {
	s.bemu.RLock()
	defer s.bemu.RUnlock()
	f(s.be)
}

// DVPeerClient returns a client for requests to peer URLs.
func (s *EtcdServer) DVPeerClient() *http.Client {
	return &http.Client{
		Transport:     s.peerRt,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// DVPeerHashKV asks the peer at url for the hash of its keys up to a revision.
func (s *EtcdServer) DVPeerHashKV(
	ctx context.Context, client *http.Client, url string, revision int64,
) (*pb.HashKVResponse, error) {
	return HashByRev(ctx, s.cluster.ID(), client, url, revision)
}
