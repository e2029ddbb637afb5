package existing

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/internal/ops/adminclient"
)

// minLoginInterval is the least time between two logins at one member, each of which costs it a password hash.
const minLoginInterval = time.Second

// A login holds the token for the requests to one member, and replaces it when the member rejects it. clientv3
// would log in again for each stream, and so for every renewal and watch. It is safe for concurrent use.
type login struct {
	admin    *adminclient.Client
	endpoint string

	mu    sync.Mutex
	token string // empty without a user

	renewing sync.Mutex // held during a login; guards renewsAt
	renewsAt time.Time
}

// dialOptions returns the options with which a connection sends the token.
func (l *login) dialOptions() []grpc.DialOption {
	return []grpc.DialOption{grpc.WithChainUnaryInterceptor(l.call), grpc.WithChainStreamInterceptor(l.stream)}
}

func (l *login) attach(ctx context.Context) context.Context {
	l.mu.Lock()
	defer l.mu.Unlock()
	return adminclient.WithToken(ctx, l.token)
}

// call is a grpc.UnaryClientInterceptor. It repeats a request once if the token has expired, which etcd checks
// before it proposes anything.
func (l *login) call(
	ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker,
	opts ...grpc.CallOption,
) error {
	err := invoke(l.attach(ctx), method, req, reply, cc, opts...)

	cause := rpctypes.Error(err)
	if errors.Is(cause, rpctypes.ErrInvalidAuthToken) || errors.Is(cause, rpctypes.ErrAuthOldRevision) {
		// A login that fails is repeated after a later request.
		_ = l.renew(context.WithoutCancel(ctx))
	}
	if errors.Is(cause, rpctypes.ErrInvalidAuthToken) {
		return invoke(l.attach(ctx), method, req, reply, cc, opts...)
	}
	return err
}

// stream is a grpc.StreamClientInterceptor. It leaves the renewal of the token to calls.
func (l *login) stream(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer,
	opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	return open(l.attach(ctx), desc, cc, method, opts...)
}

// renew logs in, unless another call has tried to within minLoginInterval.
func (l *login) renew(ctx context.Context) error {
	l.renewing.Lock()
	defer l.renewing.Unlock()
	if time.Now().Before(l.renewsAt) {
		return nil
	}
	defer func() { l.renewsAt = time.Now().Add(minLoginInterval) }()

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	conn, err := l.admin.Dial(l.endpoint)
	if err != nil {
		return err
	}
	defer conn.Close()
	token, err := l.admin.Login(ctx, conn)
	if err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.token = token
	return nil
}
