package adminclient

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// ErrLogin: the member does not know the user, or not with this password.
var ErrLogin = errors.New("log in")

// credentials are those of --user and --password, which etcdctl has as well.
func (c *Config) credentials() (name, password string, err error) {
	name, password = c.User, c.Password
	if name != "" && password == "" {
		var ok bool
		if name, password, ok = strings.Cut(c.User, ":"); !ok {
			return "", "", errors.New("--user: write it like root:PASSWORD, or give --password")
		}
	}
	return name, password, nil
}

// Login gets a token from etcd, as its own clients do. There is none where authentication is off, and where
// only metrics are served. A login is an entry in raft's log, and needs a leader.
func (c *Client) Login(ctx context.Context, conn *grpc.ClientConn) (token string, err error) {
	name, password, err := c.credentials()
	if err != nil || name == "" {
		return "", err
	}
	r, err := etcdserverpb.NewAuthClient(conn).Authenticate(ctx, &etcdserverpb.AuthenticateRequest{Name: name, Password: password})
	switch status.Code(err) {
	case codes.OK:
		return r.GetToken(), nil
	case codes.FailedPrecondition, codes.Unimplemented:
		return "", nil
	case codes.InvalidArgument:
		return "", fmt.Errorf("%w as %s: %s", ErrLogin, name, status.Convert(err).Message())
	}
	return "", err
}

// WithToken returns the context for calls of the user who got the token, which may be empty.
func WithToken(ctx context.Context, token string) context.Context {
	if token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token)
}
