package claim

import (
	"context"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

var errWatchEnded = errors.New("the member stopped watching the current holder, probably to shut down: call again")

// A claim is the place in a queue that one call asks for.
type claim struct {
	client *clientv3.Client
	prefix string // of all keys in the queue
	key    string
	lease  clientv3.LeaseID

	created int64              // the revision that created key, which orders the queue
	written *pb.ResponseHeader // the header of this call's last write of key
	queued  bool               // whether older keys existed at that write
	inDoubt bool               // whether the call was canceled during a later write, which may still commit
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

// acquire waits until the key is first in the queue, and returns the header of the response that showed it. A new key
// gets value. An existing one is written with the option existing, if that is given.
func (c *claim) acquire(ctx context.Context, value string, existing ...clientv3.OpOption) (*pb.ResponseHeader, error) {
	// The loop repeats only after somebody else has written or deleted the key.
	for {
		err := c.write(ctx, value, existing)
		switch {
		case errors.Is(err, rpctypes.ErrLeaseNotFound) && c.written != nil:
			return nil, concurrency.ErrSessionExpired
		case err != nil:
			return nil, err
		case !c.queued:
			return c.written, nil
		}

		own, header, err := c.awaitTurn(ctx)
		if err != nil {
			return nil, err
		}
		if own.GetModRevision() == c.written.Revision {
			return header, nil
		}
	}
}

// write creates the key, or writes it again without changing its place in the queue.
func (c *claim) write(ctx context.Context, value string, existing []clientv3.OpOption) error {
	if err := ctx.Err(); err != nil {
		return err
	}

	withLease := clientv3.WithLease(c.lease)
	create := clientv3.OpPut(c.key, value, withLease)
	rewrite := clientv3.OpPut(c.key, value, append(existing, withLease)...)
	first := clientv3.OpGet(c.prefix, clientv3.WithFirstCreate()...)

	resp, err := c.client.Txn(ctx).
		If(clientv3.Compare(clientv3.CreateRevision(c.key), "=", 0)).
		Then(create, first).
		Else(rewrite, first, clientv3.OpGet(c.key)).
		Commit()
	if err != nil {
		c.inDoubt = ctx.Err() != nil
		return err
	}

	c.written = resp.Header
	c.created = resp.Header.Revision
	if !resp.Succeeded {
		c.created = found(resp, 2).GetCreateRevision()
	}
	c.queued = found(resp, 1).GetCreateRevision() < c.created
	return nil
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

// withdraw removes the key from the queue after acquire has failed, unless another call has written it since. If
// that fails too, the key ends with its lease.
func (c *claim) withdraw() {
	// The call's own context is usually canceled.
	ctx := c.client.Ctx()
	if c.inDoubt {
		c.resolveDoubt(ctx)
	}

	if c.queued {
		_, _ = c.client.Txn(ctx).
			If(clientv3.Compare(clientv3.ModRevision(c.key), "=", c.written.Revision)).
			Then(clientv3.OpDelete(c.key)).
			Commit()
	}
}

// resolveDoubt writes an existing key once more, to learn a revision. The write in doubt may have kept an earlier
// call from deleting the key, which would then become the holder although all its calls have failed.
func (c *claim) resolveDoubt(ctx context.Context) {
	touch := clientv3.OpPut(c.key, "", clientv3.WithIgnoreValue(), clientv3.WithIgnoreLease())
	resp, err := c.client.Txn(ctx).
		If(clientv3.Compare(clientv3.CreateRevision(c.key), ">", 0)).
		Then(touch, clientv3.OpGet(c.prefix, clientv3.WithFirstCreate()...)).
		Commit()
	if err == nil && resp.Succeeded {
		c.written = resp.Header
		c.queued = string(found(resp, 1).GetKey()) != c.key
	}
}

// found returns the first key that operation i of a transaction has read, or nil.
func found(resp *clientv3.TxnResponse, i int) *mvccpb.KeyValue {
	if kvs := resp.Responses[i].GetResponseRange().GetKvs(); len(kvs) > 0 {
		return kvs[0]
	}
	return nil
}
