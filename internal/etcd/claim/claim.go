package claim

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/raftdv/dv/internal/etcd/redirect"
)

// maxWithdrawals bounds the attempts of a withdrawal that fails because users or roles have changed meanwhile.
const maxWithdrawals = 3

var errWatchEnded = errors.New("the member stopped watching the current holder, probably to shut down: call again")

// A claim is the place in a queue that one call asks for.
type claim struct {
	client *clientv3.Client
	prefix string // of all keys in the queue
	key    string
	lease  clientv3.LeaseID

	created int64              // the revision that created key, which orders the queue
	written *pb.ResponseHeader // the header of the write with which this call joined the queue, or nil
	queued  bool               // whether older keys existed at that write
}

// newClaim returns a claim in the queue with the given name. As in etcd, it renews the lease, or grants one if lease
// is 0.
func newClaim(ctx context.Context, client *clientv3.Client, name []byte, lease int64) (*claim, error) {
	session, err := concurrency.NewSession(
		client, concurrency.WithLease(clientv3.LeaseID(lease)), concurrency.WithContext(ctx))
	if err != nil {
		return nil, err
	}
	session.Orphan()

	prefix := string(name) + "/"
	return &claim{
		client: client,
		prefix: prefix,
		key:    fmt.Sprintf("%s%x", prefix, session.Lease()),
		lease:  session.Lease(),
	}, nil
}

// lock waits until the claim holds a lock, and returns the header of the response that showed it.
func (c *claim) lock(ctx context.Context) (*pb.ResponseHeader, error) {
	// The holder may have stored a value in its key.
	header, err := c.acquire(ctx, "", false)

	// As in etcd, a client whose login has expired keeps its place. clientv3 logs in and repeats the call by itself.
	if err != nil && (ctx.Err() != nil || !needsLogin(err)) {
		c.withdraw()
	}
	return header, err
}

// campaign waits until the claim has won an election with the given value.
func (c *claim) campaign(ctx context.Context, value string) error {
	_, err := c.acquire(ctx, value, true)

	// As in etcd, a candidate keeps its place after any other error.
	if err != nil && (ctx.Err() != nil || isUnfit(err)) {
		c.withdraw()
	}
	return err
}

func needsLogin(err error) bool {
	return errors.Is(err, rpctypes.ErrInvalidAuthToken) || errors.Is(err, rpctypes.ErrAuthOldRevision)
}

// isUnfit reports whether err is redirect.ErrUnfit, of which etcd keeps only the message.
func isUnfit(err error) bool { return status.Convert(err).Message() == redirect.ErrUnfit.Error() }

// acquire waits until the key is first in the queue, and returns the header of the response that showed it. A new key
// gets value, and so does an existing one if replace is true.
func (c *claim) acquire(ctx context.Context, value string, replace bool) (*pb.ResponseHeader, error) {
	if err := c.join(ctx, value, replace); err != nil {
		return nil, err
	}
	if !c.queued {
		return c.written, nil
	}

	own, header, err := c.awaitTurn(ctx)
	if err != nil {
		return nil, err
	}

	switch {
	case own.GetCreateRevision() != c.created:
		// The client may have acquired and released the key with another call, and expects no more of this one.
		return nil, concurrency.ErrSessionExpired
	case own.GetModRevision() != c.written.Revision:
		return c.touch(ctx)
	}
	return header, nil
}

// join creates the key, or writes it again without changing its place in the queue.
//
// An existing key is written only by a second transaction. Otherwise the write of an abandoned call could arrive after
// that of the client's next call, and the abandoned call would then withdraw the key for which the next one waits.
func (c *claim) join(ctx context.Context, value string, replace bool) error {
	first := clientv3.OpGet(c.prefix, clientv3.WithFirstCreate()...)

	// A third transaction is needed only if the key is deleted just before the second.
	var existing *mvccpb.KeyValue
	for ctx.Err() == nil {
		put := clientv3.OpPut(c.key, value, clientv3.WithLease(c.lease))
		if existing != nil && (!replace || string(existing.Value) == value) {
			put = clientv3.OpPut(c.key, "", clientv3.WithLease(c.lease), clientv3.WithIgnoreValue())
		}

		write, release := awaitingResult(ctx)
		resp, err := c.client.Txn(write).
			If(clientv3.Compare(clientv3.CreateRevision(c.key), "=", existing.GetCreateRevision())).
			Then(put, first).
			Else(clientv3.OpGet(c.key)).
			Commit()
		release()
		if err != nil {
			return cmp.Or(ctx.Err(), err)
		}

		if resp.Succeeded {
			c.written = resp.Header
			c.created = cmp.Or(existing.GetCreateRevision(), resp.Header.Revision)
			c.queued = found(resp, 1).GetCreateRevision() < c.created
			return nil
		}
		existing = found(resp, 0)
	}
	return ctx.Err()
}

// awaitTurn waits until the keys that are older than the claim are gone. It returns the claim's key as it was then,
// or nil if that is gone too.
func (c *claim) awaitTurn(ctx context.Context) (*mvccpb.KeyValue, *pb.ResponseHeader, error) {
	// Watching only the closest key wakes one waiter at each release.
	closest := append(clientv3.WithLastCreate(), clientv3.WithMaxCreateRev(c.created-1))
	for {
		resp, err := c.client.Txn(ctx).Then(clientv3.OpGet(c.prefix, closest...), clientv3.OpGet(c.key)).Commit()
		if err != nil {
			return nil, nil, err
		}

		ahead := found(resp, 0)
		if ahead == nil {
			return found(resp, 1), resp.Header, nil
		}
		if err := c.awaitDeletion(ctx, string(ahead.Key), resp.Header.Revision); err != nil {
			return nil, nil, err
		}
	}
}

// awaitDeletion waits until key is deleted after the given revision.
func (c *claim) awaitDeletion(ctx context.Context, key string, revision int64) error {
	watching, stop := context.WithCancel(ctx)
	defer stop()

	for resp := range c.client.Watch(watching, key, clientv3.WithRev(revision+1), clientv3.WithFilterPut()) {
		if err := resp.Err(); err != nil || len(resp.Events) > 0 {
			return err
		}
	}

	if err := ctx.Err(); err != nil {
		return err
	}
	return errWatchEnded
}

// touch writes the key once more without changing it, so that the call that has written it meanwhile cannot withdraw
// it.
func (c *claim) touch(ctx context.Context) (*pb.ResponseHeader, error) {
	resp, err := c.client.Txn(ctx).
		If(clientv3.Compare(clientv3.CreateRevision(c.key), "=", c.created)).
		Then(clientv3.OpPut(c.key, "", clientv3.WithIgnoreValue(), clientv3.WithIgnoreLease())).
		Commit()
	if err != nil {
		return nil, err
	}
	if !resp.Succeeded {
		return nil, concurrency.ErrSessionExpired
	}
	return resp.Header, nil
}

// withdraw removes the key from the queue after acquire has failed, unless another call has written it since. If
// that fails too, the key ends with its lease.
func (c *claim) withdraw() {
	if !c.queued {
		return
	}

	// The call's own context is usually canceled.
	ctx := withdrawing(c.client.Ctx())
	for range maxWithdrawals {
		_, err := c.client.Txn(ctx).
			If(clientv3.Compare(clientv3.ModRevision(c.key), "=", c.written.Revision)).
			Then(clientv3.OpDelete(c.key)).
			Commit()
		if !errors.Is(err, rpctypes.ErrAuthOldRevision) {
			return
		}
	}
}

// found returns the first key that operation i of a transaction has read, or nil.
func found(resp *clientv3.TxnResponse, i int) *mvccpb.KeyValue {
	if kvs := resp.Responses[i].GetResponseRange().GetKvs(); len(kvs) > 0 {
		return kvs[0]
	}
	return nil
}
