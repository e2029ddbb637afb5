package claim

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/auth"
)

// This file holds what the server must do differently for a claim's transactions, which their contexts identify.

// maxResultWait bounds how long a canceled call waits for the result of a write that it has proposed. Without the
// result, it cannot withdraw its key.
const maxResultWait = time.Second

// rootUser exists, and may write every key, whenever authentication is enabled.
const rootUser = "root"

type (
	callKey       struct{}
	withdrawalKey struct{}
)

// awaitingResult returns the context for a write of the given call. It ends maxResultWait after the call.
func awaitingResult(call context.Context) (write context.Context, release func()) {
	write, cancel := context.WithCancel(context.WithValue(context.WithoutCancel(call), callKey{}, call))
	stop := context.AfterFunc(call, func() { time.AfterFunc(maxResultWait, cancel) })
	return write, func() {
		stop()
		cancel()
	}
}

func withdrawing(ctx context.Context) context.Context {
	return context.WithValue(ctx, withdrawalKey{}, true)
}

// IsWithdrawal reports whether ctx belongs to the transaction with which a failed call deletes its key.
func IsWithdrawal(ctx context.Context) bool { return ctx.Value(withdrawalKey{}) != nil }

// A Server is the part of etcd's server that knows the users.
type Server interface {
	AuthStore() auth.AuthStore
}

// BeforePropose returns the context and the data with which s must propose the request r, whose encoding is data. It
// changes only those of a claim's transactions.
func BeforePropose(
	ctx context.Context, s Server, r *pb.InternalRaftRequest, data []byte,
) (context.Context, []byte, error) {
	if r.Txn == nil {
		return ctx, data, nil
	}

	// The wait for a write's result outlasts the call, but the attempts to commit it must not. They could create the key
	// after the client has acquired and released it elsewhere.
	if call, ok := ctx.Value(callKey{}).(context.Context); ok {
		attempts, cancel := context.WithCancel(ctx)
		context.AfterFunc(call, cancel)
		return attempts, data, call.Err()
	}

	// The client's credentials may have expired. The server therefore withdraws the key as root, as etcd revokes an
	// expired lease. That deletes nothing but the revision of the key that the client was allowed to write.
	if IsWithdrawal(ctx) && s.AuthStore().IsAuthEnabled() {
		r.Header.Username = rootUser
		r.Header.AuthRevision = s.AuthStore().Revision()
		data, err := proto.Marshal(r)
		return ctx, data, err
	}
	return ctx, data, nil
}
