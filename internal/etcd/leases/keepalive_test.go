package leases

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/lease"
)

// A renewingClient has sent renewals of the leases 1 to total, and has closed its side of the stream.
type renewingClient struct {
	pb.Lease_LeaseKeepAliveServer
	ctx   context.Context
	total int64
	read  atomic.Int64
}

func (c *renewingClient) Context() context.Context { return c.ctx }

func (c *renewingClient) Recv() (*pb.LeaseKeepAliveRequest, error) {
	if c.read.Load() == c.total {
		return nil, io.EOF
	}
	return &pb.LeaseKeepAliveRequest{ID: c.read.Add(1)}, nil
}

// A countingRenewer answers with each lease's ID as its TTL. Its revision is the number of its calls.
type countingRenewer struct {
	blocked          lease.LeaseID // a batch ends before this lease
	err              error         // the error of every batch
	leads            bool
	batches, singles int64
}

func (r *countingRenewer) DVRevision() int64 { return r.batches + r.singles }

func (r *countingRenewer) PrefersBatches() bool { return r.leads }

func (r *countingRenewer) LeaseRenew(_ context.Context, id lease.LeaseID) (int64, error) {
	r.singles++
	return int64(id), nil
}

func (r *countingRenewer) RenewBatch(_ context.Context, ids []lease.LeaseID) ([]int64, error) {
	r.batches++
	synctest.Wait()

	var ttls []int64
	for _, id := range ids {
		if id == r.blocked || r.err != nil {
			break
		}
		ttls = append(ttls, int64(id))
	}
	return ttls, r.err
}

// serveRenewal serves the next request as etcd's loop does, and expects it to be for the lease want.
func serveRenewal(t *testing.T, s *KeepAliveStream, want int64) {
	t.Helper()
	request, err := s.Recv()
	if err != nil || request.GetID() != want {
		t.Fatalf("Recv() = %v, %v, want lease %d", request, err, want)
	}

	revision := s.Revision()
	ttl, err := s.LeaseRenew(t.Context(), lease.LeaseID(want))
	if err != nil || ttl != want {
		t.Fatalf("LeaseRenew(%d) = %d, %v, want the result of that lease", want, ttl, err)
	}
	if revision >= s.server.DVRevision() {
		t.Fatalf("the revision for lease %d was read after its renewal", want)
	}
}

func TestKeepAliveStreamAnswersInOrderWithFewWaits(t *testing.T) {
	for name, tc := range map[string]struct {
		leases           int64
		server           countingRenewer
		batches, singles int64
	}{
		"one lease":          {leases: 1, singles: 1},
		"one at the leader":  {leases: 1, server: countingRenewer{leads: true}, batches: 1},
		"many leases":        {leases: 1000, batches: 1},
		"more than a batch":  {leases: 2*maxBatchLeases + 2, batches: 3},
		"a batch ends early": {leases: 1000, server: countingRenewer{blocked: 500}, batches: 3, singles: 1},
		"stock leader":       {leases: 1000, server: countingRenewer{err: errNoBatches}, batches: 1, singles: 1000},
	} {
		synctest.Test(t, func(t *testing.T) {
			stream := NewKeepAliveStream(&renewingClient{ctx: t.Context(), total: tc.leases}, &tc.server, RequestOrder, time.Hour)
			synctest.Wait()

			for i := range tc.leases {
				serveRenewal(t, stream, i+1)
			}
			if _, err := stream.Recv(); !errors.Is(err, io.EOF) {
				t.Errorf("%s: Recv() after the last request = %v, want io.EOF", name, err)
			}
			if tc.server.batches != tc.batches || tc.server.singles != tc.singles {
				t.Errorf("%s: got %+v, want %d batches and %d singles", name, tc.server, tc.batches, tc.singles)
			}
		})
	}
}

func TestKeepAliveStreamReadsAheadByAtMostOneBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := &renewingClient{ctx: t.Context(), total: 10 * maxBatchLeases}
		NewKeepAliveStream(client, &countingRenewer{}, RequestOrder, time.Hour)
		synctest.Wait()

		if got := client.read.Load(); got != maxBatchLeases {
			t.Errorf("%d requests were read, want %d", got, maxBatchLeases)
		}
	})
}

func TestKeepAliveStreamRepeatsRenewalsThatClientWasSlowToRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var server countingRenewer
		stream := NewKeepAliveStream(&renewingClient{ctx: t.Context(), total: 10}, &server, RequestOrder, time.Hour)
		synctest.Wait()

		serveRenewal(t, stream, 1)
		time.Sleep(2 * maxRenewalAge)
		serveRenewal(t, stream, 2)

		if server.batches != 2 {
			t.Errorf("got %d batches, want the old results to be replaced by a second batch", server.batches)
		}
	})
}
