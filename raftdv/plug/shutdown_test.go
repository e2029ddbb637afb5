package plug

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// A readyStream always has a request.
type readyStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s readyStream) Context() context.Context { return s.ctx }
func (readyStream) RecvMsg(any) error          { return nil }

func TestDrainEndsAKeepAliveStreamAfterTheRunningRenewal(t *testing.T) {
	const renewalTime = 2 * time.Second
	synctest.Test(t, func(t *testing.T) {
		var d Drain
		d.init()
		renewed := 0
		renew := func(_ any, ss grpc.ServerStream) error {
			for ss.RecvMsg(nil) == nil {
				select {
				case <-time.After(renewalTime):
					renewed++
				case <-ss.Context().Done():
					return ss.Context().Err()
				}
			}
			return nil
		}
		info := &grpc.StreamServerInfo{FullMethod: pb.Lease_LeaseKeepAlive_FullMethodName}
		time.AfterFunc(renewalTime/2, func() { d.End(t.Context()) })
		// The second stream is opened after End.
		for i := range 2 {
			if err := d.serveStream(nil, readyStream{ctx: t.Context()}, info, renew); !errors.Is(err, rpctypes.ErrGRPCStopped) || renewed != 1 {
				t.Errorf("stream %d ended with %v after %d renewals, want %v after one", i, err, renewed, rpctypes.ErrGRPCStopped)
			}
		}
	})
}
