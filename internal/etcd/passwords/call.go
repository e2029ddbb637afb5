package passwords

import (
	"context"
	"time"

	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/auth"
)

// Server is the part of etcd's server that authenticates callers.
type Server interface {
	AuthStore() auth.AuthStore
	AuthInfoFromCtx(context.Context) (*auth.AuthInfo, error)
}

// A call is a request that hashes a password. It belongs to the goroutine that serves the request.
type call struct {
	isLogin  bool
	release  func()    // nil unless the call has a slot
	admitted time.Time // when the call got a slot, or zero
}

type callKey struct{}

// Hashes reports whether etcd may hash a password for the request.
func Hashes(req any) bool {
	switch r := req.(type) {
	case *pb.AuthenticateRequest:
		return true
	case *pb.AuthUserAddRequest:
		return !r.GetOptions().GetNoPassword()
	case *pb.AuthUserChangePasswordRequest:
		return r.GetPassword() != ""
	}
	return false
}

// Serve returns a handler for the requests for which Hashes is true. It fails by itself only if the
// request's context ends while it waits for a slot.
func Serve(s Server, handler grpc.UnaryHandler) grpc.UnaryHandler {
	return func(ctx context.Context, req any) (any, error) {
		_, isLogin := req.(*pb.AuthenticateRequest)
		if isLogin && !s.AuthStore().IsAuthEnabled() {
			return handler(ctx, req) // etcd hashes nothing, and the client continues without a token.
		}

		c := &call{isLogin: isLogin}
		defer c.end(ctx)

		// A login begins with a linearizable read, and takes its slot in AfterRead.
		if !isLogin {
			// Between the hash and the proposal, etcd waits until it has applied the index that the caller's
			// token names, which may be never. Wait for that without a slot. etcd reports any error later.
			_, _ = s.AuthInfoFromCtx(ctx)

			if err := c.beginHash(ctx); err != nil {
				return nil, err
			}
		}
		return handler(context.WithValue(ctx, callKey{}, c), req)
	}
}

// AfterRead must be called after each successful linearizable read. If ctx belongs to a login, it waits for
// a slot or returns the error of ctx.
func AfterRead(ctx context.Context) error {
	if c, ok := ctx.Value(callKey{}).(*call); ok {
		return c.beginHash(ctx)
	}
	return nil
}

// BeforePropose must be called before each proposal. It frees the request's slot, if it has one.
//
// etcd checks a password again if users or roles have changed during the login. That hash takes no slot.
func BeforePropose(ctx context.Context) {
	if c, ok := ctx.Value(callKey{}).(*call); ok {
		c.endHash()
	}
}

func (c *call) beginHash(ctx context.Context) error {
	if c.release != nil {
		return nil
	}

	release, err := process.acquire(ctx, c.isLogin)
	if err != nil {
		return err
	}
	c.release = release
	c.admitted = time.Now()
	return nil
}

func (c *call) end(ctx context.Context) {
	if !c.admitted.IsZero() {
		// A caller that cancels early says nothing about the load.
		deadline, hasDeadline := ctx.Deadline()
		tooLate := hasDeadline && !time.Now().Before(deadline)
		process.served(c.admitted, tooLate)
	}
	c.endHash()
}

func (c *call) endHash() {
	if c.release != nil {
		c.release()
		c.release = nil
	}
}
