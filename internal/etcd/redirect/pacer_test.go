package redirect

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/raftdv/status"
)

// clientBackoff is the longest pause of clientv3 before it reopens a stream.
const clientBackoff = 100 * time.Millisecond

// createWatch reopens a stream like clientv3's Watcher, until a member has created the watch or ctx is done. The
// client's own interceptor logs in each time. The Watcher itself has a global channel, which would stop virtual time.
func createWatch(ctx context.Context, cli *clientv3.Client, key string, revision int64) (took time.Duration) {
	began := time.Now()
	create := &pb.WatchCreateRequest{Key: []byte(key), StartRevision: revision}

	for {
		stream, err := pb.NewWatchClient(cli.ActiveConnection()).Watch(ctx)
		if err == nil {
			_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
			_, err = stream.Recv() // It also reports the failure of Send.
		}
		if err == nil || !chans.Await(ctx, time.After(clientBackoff)) {
			return time.Since(began)
		}
	}
}

func TestWatcherThatIsStuckAtUnfitMemberRarelyLogsIn(t *testing.T) {
	for _, endpoints := range [][]string{{"unfit"}, {"unfit", "fit1"}} {
		for _, cause := range []status.Cause{"", status.DamagedData} {
			synctest.Test(t, func(t *testing.T) {
				c := startFakeCluster(t, newDrain(cause))
				cli := c.client(t, endpoints...)
				synctest.Wait()

				// With two endpoints, either the first watch is stuck, or the one after a further request.
				go func() {
					createWatch(t.Context(), cli, "first", 0)
					_, _ = cli.Authenticate(t.Context(), "user", "password")
					createWatch(t.Context(), cli, "second", 0)
				}()

				time.Sleep(2 * maxRefusalInterval)
				before := c.logins.Load()
				time.Sleep(3 * maxRefusalInterval)
				if got := c.logins.Load() - before; got != 3 {
					t.Errorf("%v, cause %q: %d logins in three intervals, want 3", endpoints, cause, got)
				}
			})
		}
	}
}

func TestNewWatchesWithThreeEndpointsDoNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cli := startFakeCluster(t, nil).client(t, "unfit", "fit1", "fit2")
		synctest.Wait()

		// The calls of Lock watch different keys, or one key from different revisions.
		for i := range 12 {
			for _, took := range []time.Duration{
				createWatch(t.Context(), cli, fmt.Sprint(i), 0),
				createWatch(t.Context(), cli, "key", int64(i)),
			} {
				if took > clientBackoff {
					t.Fatalf("a watch of round %d took %v", i, took)
				}
			}
		}
	})
}

func TestDelayedWatchIsServedSoonAfterRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startFakeCluster(t, nil)
		const repair = 2 * maxRefusalInterval
		time.AfterFunc(repair, func() { c.repaired.Store(true) })

		if late := createWatch(t.Context(), c.client(t, "unfit"), "key", 0) - repair; late > fitnessPoll+clientBackoff {
			t.Errorf("the watch was created %v after the repair", late)
		}
	})
}

// An unfitWatcher opens one watch after another at an unfit member.
type unfitWatcher struct{ Interceptor }

func newUnfitWatcher(t *testing.T) unfitWatcher {
	m := newFakeMember(t)
	m.fail()
	return unfitWatcher{Interceptor{Shutdown: new(Shutdown), Fitness: m, Pacer: new(Pacer)}}
}

// open returns how long a stream with a token has lasted, and its status.
func (w unfitWatcher) open(ctx context.Context) (time.Duration, error) {
	ctx = metadata.NewIncomingContext(ctx,
		metadata.Pairs(rpctypes.MetadataClientAPIVersionKey, "3.7", rpctypes.TokenFieldNameGRPC, "token"))
	began := time.Now()
	err := w.Stream(nil, readyStream{ctx: ctx}, &grpc.StreamServerInfo{FullMethod: pb.Watch_Watch_FullMethodName}, nil)
	return time.Since(began), err
}

// insist reopens the watch until its refusals are delayed the most.
func (w unfitWatcher) insist(t *testing.T) {
	for range 10 {
		if took, _ := w.open(t.Context()); took == maxRefusalInterval {
			return
		}
	}
	t.Fatal("the delay does not reach its maximum")
}

func TestWatchIsNewAfterItWasCanceledOrAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newUnfitWatcher(t)
		expectNew := func(after string) {
			for _, want := range []time.Duration{0, minRefusalInterval} {
				if took, err := w.open(t.Context()); took != want || !errors.Is(err, unavailable(ErrUnfit)) {
					t.Errorf("after %s: got %v in %v, want a refusal in %v", after, err, took, want)
				}
			}
		}

		w.insist(t)
		time.Sleep(maxRefusalInterval + 1)
		expectNew("an absence")

		w.insist(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, _ = w.open(ctx) // The client has left.
		expectNew("a cancellation")
	})
}

func TestDelayedWatchDoesNotDelayShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newUnfitWatcher(t)
		w.insist(t)

		go w.Shutdown.End(t.Context())
		if took, err := w.open(t.Context()); took > streamGrace || !errors.Is(err, rpctypes.ErrGRPCStopped) {
			t.Errorf("got %v after %v", err, took)
		}
	})
}

func TestPacerRemembersBoundedNumberOfWatches(t *testing.T) {
	var p Pacer
	now := time.Now()
	for id := range watchID(maxPacedWatches + 1) {
		p.record(id, streak{}, now)
	}
	if len(p.streaks) != maxPacedWatches {
		t.Errorf("%d watches are remembered, want %d", len(p.streaks), maxPacedWatches)
	}

	p.record(0, streak{}, now.Add(2*maxRefusalInterval))
	if len(p.streaks) != 1 {
		t.Errorf("%d watches are remembered after all but one have left", len(p.streaks))
	}
}
