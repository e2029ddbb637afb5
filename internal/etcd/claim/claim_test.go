package claim_test

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3client"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
	"go.etcd.io/etcd/server/v3/proxy/grpcproxy/adapter"

	"github.com/raftdv/dv/internal/etcd/claim"
	"github.com/raftdv/dv/internal/etcd/redirect"
)

// A service makes one call of Lock or Campaign with the given client.
type service func(ctx context.Context, c *clientv3.Client, name string, lease int64) error

func lockWith(server func(*clientv3.Client) v3lockpb.LockServer) service {
	return func(ctx context.Context, c *clientv3.Client, name string, lease int64) error {
		_, err := server(c).Lock(ctx, &v3lockpb.LockRequest{Name: []byte(name), Lease: lease})
		return err
	}
}

func campaignWith(server func(*clientv3.Client) v3electionpb.ElectionServer) service {
	return func(ctx context.Context, c *clientv3.Client, name string, lease int64) error {
		_, err := server(c).Campaign(ctx, &v3electionpb.CampaignRequest{Name: []byte(name), Lease: lease})
		return err
	}
}

var (
	services = map[string]service{
		"Lock": lockWith(func(c *clientv3.Client) v3lockpb.LockServer { return claim.LockServer{Client: c} }),
		"Campaign": campaignWith(func(c *clientv3.Client) v3electionpb.ElectionServer {
			return claim.ElectionServer{Client: c}
		}),
	}
	stockServices = map[string]service{
		"Lock":     lockWith(v3lock.NewLockServer),
		"Campaign": campaignWith(v3election.NewElectionServer),
	}
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// A member is an etcd server in this process.
type member struct {
	*clientv3.Client
	kv pb.KVClient
}

func startMember(t *testing.T) member {
	t.Chdir(t.TempDir())
	cfg := embed.NewConfig()
	cfg.Dir = "data"
	cfg.UnsafeNoFsync = true
	cfg.ListenPeerUrls = []url.URL{{Scheme: "unix", Host: "peer:0"}}
	cfg.ListenClientUrls = []url.URL{{Scheme: "unix", Host: "client:0"}}
	cfg.ZapLoggerBuilder = embed.NewZapLoggerBuilder(zap.NewNop())

	etcd := must(embed.StartEtcd(cfg))
	t.Cleanup(etcd.Close)
	<-etcd.Server.ReadyNotify()

	client := v3client.New(etcd.Server)
	t.Cleanup(func() { client.Close() })
	return member{Client: client, kv: adapter.KvServerToKvClient(v3rpc.NewKVServer(etcd.Server))}
}

// A queue is the state of one lock or election, which another client holds at first.
type queue struct {
	member
	t     *testing.T
	name  string
	lease int64

	cancelsAtWrite bool // whether new calls are canceled before the response to their write arrives
}

func (m member) newQueue(t *testing.T) queue {
	lease := int64(must(m.Grant(t.Context(), 600)).ID)
	q := queue{member: m, t: t, name: fmt.Sprint("queue", lease), lease: lease}
	q.join("holder")
	return q
}

func (q queue) key() string      { return fmt.Sprintf("%s/%x", q.name, q.lease) }
func (q queue) join(who string)  { must(q.Put(q.t.Context(), q.name+"/"+who, "")) }
func (q queue) leave(who string) { must(q.Delete(q.t.Context(), q.name+"/"+who)) }
func (q queue) removeKey()       { must(q.Delete(q.t.Context(), q.key())) }

func (q queue) own() *mvccpb.KeyValue {
	if kvs := must(q.Get(q.t.Context(), q.key())).Kvs; len(kvs) > 0 {
		return kvs[0]
	}
	return nil
}

// A call is a call of a service whose progress the test controls. Its cleanup waits until it is finished.
type call struct {
	pb.KVClient
	clientv3.Watcher

	cancelsAtWrite bool
	refusal        atomic.Pointer[error] // if set, the result of every request but the cleanup
	usersChange    atomic.Bool           // whether users change before the cleanup's first request is applied

	cancel   context.CancelFunc
	watching chan struct{} // receives when the call begins to wait for a key
	cleanup  chan struct{} // closed when the cleanup may proceed
	once     sync.Once
	done     chan struct{} // closed when err is set
	err      error
}

type callKey struct{}

// call returns when a new call of s waits for another key, or has ended.
func (q queue) call(s service) *call {
	ctx, cancel := context.WithCancel(context.WithValue(q.t.Context(), callKey{}, true))
	c := &call{
		KVClient:       q.kv,
		Watcher:        q.Watcher,
		cancelsAtWrite: q.cancelsAtWrite,
		cancel:         cancel,
		watching:       make(chan struct{}, 10),
		cleanup:        make(chan struct{}),
		done:           make(chan struct{}),
	}

	client := clientv3.NewCtxClient(context.Background())
	client.KV = clientv3.NewKVFromKVClient(c, client)
	client.Lease = q.Lease
	client.Watcher = c
	go func() {
		c.err = s(ctx, client, q.name, q.lease)
		close(c.done)
	}()

	q.t.Cleanup(func() { _ = c.finish() })
	if !c.cancelsAtWrite {
		c.waits()
	}
	return c
}

// waits returns true when the call begins to wait for a key, or false when it ends.
func (c *call) waits() bool {
	select {
	case <-c.watching:
		return true
	case <-c.done:
		return false
	}
}

func (c *call) finish() error {
	c.once.Do(func() { close(c.cleanup) })
	<-c.done
	return c.err
}

func (c *call) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	defer func() { c.watching <- struct{}{} }()
	return c.Watcher.Watch(ctx, key, opts...)
}

func (c *call) Txn(ctx context.Context, r *pb.TxnRequest, _ ...grpc.CallOption) (*pb.TxnResponse, error) {
	if err := c.admit(ctx); err != nil {
		return nil, err
	}

	resp, err := c.KVClient.Txn(ctx, r)
	if c.cancelsAtWrite && resp.GetSucceeded() {
		c.cancel()
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return resp, err
}

func (c *call) Range(ctx context.Context, r *pb.RangeRequest, _ ...grpc.CallOption) (*pb.RangeResponse, error) {
	if err := c.admit(ctx); err != nil {
		return nil, err
	}
	return c.KVClient.Range(ctx, r)
}

func (c *call) DeleteRange(
	ctx context.Context, r *pb.DeleteRangeRequest, _ ...grpc.CallOption,
) (*pb.DeleteRangeResponse, error) {
	if err := c.admit(ctx); err != nil {
		return nil, err
	}
	return c.KVClient.DeleteRange(ctx, r)
}

// admit holds back a cleanup, which does not have the call's context, and fails the requests of a canceled call.
func (c *call) admit(ctx context.Context) error {
	if ctx.Value(callKey{}) == nil {
		<-c.cleanup
		if c.usersChange.Swap(false) {
			return rpctypes.ErrGRPCAuthOldRevision
		}
	} else if err := c.refusal.Load(); err != nil {
		return *err
	}
	return ctx.Err()
}

// races let a canceled call clean up at a bad time. Each returns the result of the call that must prevail.
var races = map[string]func(queue, service) error{
	"after the next call has succeeded at once": func(q queue, s service) error {
		canceled := q.call(s)
		canceled.cancel()
		q.leave("holder")
		err := q.call(s).finish()
		_ = canceled.finish()
		return err
	},
	"while the next call waits": func(q queue, s service) error {
		canceled := q.call(s)
		canceled.cancel()
		next := q.call(s)
		_ = canceled.finish()
		q.leave("holder")
		return next.finish()
	},
	"after it was overtaken by the next call": func(q queue, s service) error {
		next := q.call(s)
		canceled := q.call(s)
		canceled.cancel()
		q.leave("holder")
		err := next.finish()
		_ = canceled.finish()
		return err
	},
}

func TestCanceledCallDoesNotReleaseAnother(t *testing.T) {
	m := startMember(t)
	for method := range services {
		for when, race := range races {
			t.Run(method+" cleans up "+when, func(t *testing.T) {
				q := m.newQueue(t)
				if err := race(q, services[method]); err != nil || q.own() == nil {
					t.Errorf("got the error %v and the key %v, want the key to be held", err, q.own())
				}

				q = m.newQueue(t)
				if _ = race(q, stockServices[method]); q.own() != nil {
					t.Error("etcd's own call keeps the key too: the test misses the race, or the hook is obsolete")
				}
			})
		}
	}
}

// forEachService runs test with a new queue for Lock, and for Campaign.
func forEachService(t *testing.T, test func(*testing.T, queue, service)) {
	m := startMember(t)
	for method, s := range services {
		t.Run(method, func(t *testing.T) { test(t, m.newQueue(t), s) })
	}
}

func TestCanceledCallsLeaveNoKeyBehind(t *testing.T) {
	forEachService(t, func(t *testing.T, q queue, s service) {
		for _, c := range []*call{q.call(s), q.call(s)} {
			c.cancel()
			if err := c.finish(); !errors.Is(err, context.Canceled) {
				t.Errorf("got %v, want context.Canceled", err)
			}
		}
		if q.own() != nil {
			t.Error("the key is left behind")
		}
	})
}

func TestRepeatedCallKeepsItsPlace(t *testing.T) {
	forEachService(t, func(t *testing.T, q queue, s service) {
		first := q.call(s)
		q.join("latecomer")
		second := q.call(s)
		q.leave("holder")

		if err := errors.Join(first.finish(), second.finish()); err != nil {
			t.Error(err)
		}
	})
}

func TestCallThatIsCanceledDuringItsWriteLeavesNoKeyBehind(t *testing.T) {
	forEachService(t, func(t *testing.T, q queue, s service) {
		first := q.call(s)
		first.cancel()

		// This call's write keeps the first from deleting the key.
		q.cancelsAtWrite = true
		_ = q.call(s).finish()
		_ = first.finish()
		if q.own() != nil {
			t.Error("the key that the call has taken over is left behind")
		}

		_ = q.call(s).finish()
		if q.own() != nil {
			t.Error("the key that the call has created is left behind")
		}
	})
}

func TestCallThatIsCanceledDuringItsWriteDoesNotReleaseTheHolder(t *testing.T) {
	forEachService(t, func(t *testing.T, q queue, s service) {
		q.leave("holder")
		err := q.call(s).finish()
		q.cancelsAtWrite = true
		_ = q.call(s).finish()
		if err != nil || q.own() == nil {
			t.Errorf("got the error %v and the key %v, want the key to be held", err, q.own())
		}
	})
}

func TestCallFailsIfItsLeaseEnds(t *testing.T) {
	forEachService(t, func(t *testing.T, q queue, s service) {
		c := q.call(s)
		must(q.Revoke(t.Context(), clientv3.LeaseID(q.lease)))
		q.leave("holder")

		if err := c.finish(); !errors.Is(err, concurrency.ErrSessionExpired) {
			t.Errorf("got %v, want ErrSessionExpired", err)
		}
	})
}

func TestCallFailsIfItsKeyIsDeleted(t *testing.T) {
	forEachService(t, func(t *testing.T, q queue, s service) {
		c := q.call(s)
		q.removeKey()
		q.leave("holder")

		if err := c.finish(); !errors.Is(err, concurrency.ErrSessionExpired) || q.own() != nil {
			t.Errorf("got the error %v and the key %v, want ErrSessionExpired and no key", err, q.own())
		}
	})
}

func TestCallWhoseKeyWasRecreatedLeavesItToTheNextCall(t *testing.T) {
	forEachService(t, func(t *testing.T, q queue, s service) {
		first := q.call(s)
		q.removeKey()
		q.join("latecomer")
		second := q.call(s)
		q.leave("holder")

		if err := first.finish(); !errors.Is(err, concurrency.ErrSessionExpired) {
			t.Errorf("the first call returned %v while another client holds the lock", err)
		}
		q.leave("latecomer")
		if err := second.finish(); err != nil {
			t.Error(err)
		}
	})
}

func TestCallThatFindsItsKeyRewrittenKeepsTheValue(t *testing.T) {
	forEachService(t, func(t *testing.T, q queue, s service) {
		c := q.call(s)
		must(q.Put(t.Context(), q.key(), "news", clientv3.WithIgnoreLease()))
		q.leave("holder")

		if err := c.finish(); err != nil || string(q.own().GetValue()) != "news" || q.own().Lease != q.lease {
			t.Errorf("got the error %v and the key %v, want the value news under the same lease", err, q.own())
		}
	})
}

// clientv3 repeats such a call after a login. It would never get its turn if every wait outlasted its token.
func TestCallThatFailsForItsExpiredTokenKeepsItsPlace(t *testing.T) {
	forEachService(t, func(t *testing.T, q queue, s service) {
		c := q.call(s)
		c.refusal.Store(&rpctypes.ErrGRPCInvalidAuthToken)
		q.leave("holder")

		if err := c.finish(); !errors.Is(err, rpctypes.ErrInvalidAuthToken) || q.own() == nil {
			t.Errorf("got the error %v and the key %v, want ErrInvalidAuthToken and the key", err, q.own())
		}
	})
}

func TestWithdrawalIsRepeatedAfterAChangeOfUsers(t *testing.T) {
	forEachService(t, func(t *testing.T, q queue, s service) {
		c := q.call(s)
		c.usersChange.Store(true)
		c.cancel()
		if _ = c.finish(); q.own() != nil {
			t.Error("the key is left behind")
		}
	})
}

func TestCallThatAnUnfitMemberRefusesLeavesNoKeyBehind(t *testing.T) {
	forEachService(t, func(t *testing.T, q queue, s service) {
		c := q.call(s)
		c.refusal.Store(new(status.Error(codes.Unknown, redirect.ErrUnfit.Error())))
		q.leave("holder")

		if err := c.finish(); err == nil || q.own() != nil {
			t.Errorf("got the error %v and the key %v, want an error and no key", err, q.own())
		}
	})
}

func TestLockGrantsALeaseIfItHasNoneAndKeepsTheHoldersValue(t *testing.T) {
	m := startMember(t)
	server := claim.LockServer{Client: m.Client}
	key := string(must(server.Lock(t.Context(), &v3lockpb.LockRequest{Name: []byte("lock")})).Key)
	must(m.Put(t.Context(), key, "note", clientv3.WithIgnoreLease()))

	lease := must(m.Get(t.Context(), key)).Kvs[0].Lease
	again := must(server.Lock(t.Context(), &v3lockpb.LockRequest{Name: []byte("lock"), Lease: lease}))
	kv := must(m.Get(t.Context(), key)).Kvs[0]
	if lease == 0 || string(again.Key) != key || kv.Lease != lease || string(kv.Value) != "note" {
		t.Errorf("locking %s again with lease %x returned %s, and left %v", key, lease, again.Key, kv)
	}
}

func TestEtcdsElectionServiceAcceptsTheResultOfCampaign(t *testing.T) {
	m := startMember(t)
	server := claim.ElectionServer{ElectionServer: v3election.NewElectionServer(m.Client), Client: m.Client}
	request := &v3electionpb.CampaignRequest{Name: []byte("election"), Lease: int64(must(m.Grant(t.Context(), 600)).ID)}
	value := func() string {
		return string(must(server.Leader(t.Context(), &v3electionpb.LeaderRequest{Name: request.Name})).Kv.Value)
	}

	for _, want := range []string{"first", "second"} {
		request.Value = []byte(want)
		leader := must(server.Campaign(t.Context(), request)).Leader
		if got := value(); got != want {
			t.Errorf("the leader's value is %q, want %q", got, want)
		}

		must(server.Proclaim(t.Context(), &v3electionpb.ProclaimRequest{Leader: leader, Value: []byte("news")}))
		if got := value(); got != "news" {
			t.Errorf("the leader's value is %q after Proclaim, want news", got)
		}
	}
}
