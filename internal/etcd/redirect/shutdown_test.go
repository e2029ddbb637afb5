package redirect

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

// A readyStream is a gRPC stream on which a request is always ready to be received.
type readyStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s readyStream) Context() context.Context { return s.ctx }
func (readyStream) SendMsg(any) error          { return nil }
func (readyStream) RecvMsg(any) error          { return nil }

func TestShutdownEndsTraceThatIsFollowed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Shutdown
		follow := func(_ any, ss grpc.ServerStream) error {
			<-ss.Context().Done()
			return ss.Context().Err()
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		time.AfterFunc(time.Second, func() { s.End(t.Context()) })
		info := &grpc.StreamServerInfo{FullMethod: adminpb.Admin_Trace_FullMethodName}
		if err := (Interceptor{Shutdown: &s}).Stream(nil, readyStream{ctx: ctx}, info, follow); !errors.Is(err, rpctypes.ErrGRPCStopped) {
			t.Errorf("the trace ended with %v, want %v", err, rpctypes.ErrGRPCStopped)
		}
	})
}

func TestShutdownEndsKeepAliveStreamAfterCurrentRenewal(t *testing.T) {
	const renewalTime = 2 * time.Second
	synctest.Test(t, func(t *testing.T) {
		var s Shutdown
		renewed := 0
		renew := func(_ any, ss grpc.ServerStream) error {
			for ss.RecvMsg(nil) == nil {
				select {
				case <-time.After(renewalTime):
					renewed++
					_ = ss.SendMsg(nil)
				case <-ss.Context().Done():
					return ss.Context().Err()
				}
			}
			return nil
		}
		info := &grpc.StreamServerInfo{FullMethod: pb.Lease_LeaseKeepAlive_FullMethodName}
		time.AfterFunc(renewalTime/2, func() { s.End(t.Context()) })
		// The first stream is open when End is called, and the second is opened afterwards.
		for i := range 2 {
			if err := (Interceptor{Shutdown: &s}).Stream(nil, readyStream{ctx: t.Context()}, info,
				renew); !errors.Is(err, rpctypes.ErrGRPCStopped) || renewed != 1 {
				t.Errorf("stream %d ended with %v after %d renewals, want %v after one", i, err, renewed, rpctypes.ErrGRPCStopped)
			}
		}
	})
}

// Without a quorum a call of Lock outlives the gRPC servers, and etcd closes its store meanwhile.
func TestLockCallDoesNotReadStoreAfterShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Shutdown
		s.End(t.Context())
		s.Close()
		_, err := s.serveLock(t.Context(), &v3lockpb.LockRequest{Name: []byte("l")}, func(context.Context, any) (any, error) {
			<-time.After(3 * lockGrace)
			return nil, rpctypes.ErrGRPCStopped
		}, func() mvcc.WatchableKV {
			t.Error("the store was used after Close")
			return nil
		})
		if !errors.Is(err, rpctypes.ErrGRPCStopped) {
			t.Errorf("got error %v, want etcd's own", err)
		}
	})
}

func TestCloseWaitsBrieflyForWithdrawalOfCanceledLock(t *testing.T) {
	for _, takes := range []time.Duration{maxWithdrawalWait / 2, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			var s Shutdown
			withdraw := func(context.Context, any) (any, error) {
				time.Sleep(takes)
				return nil, context.Canceled
			}
			go s.serveLock(t.Context(), &v3lockpb.LockRequest{}, withdraw, nil)
			synctest.Wait()

			began := time.Now()
			s.Close()
			if waited, want := time.Since(began), min(takes, maxWithdrawalWait); waited != want {
				t.Errorf("Close() waited for %v, want %v", waited, want)
			}
			time.Sleep(takes)
		})
	}
}
