package hooks

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/server/v3/auth"

	"github.com/raftdv/dv/raftdv/admin"
)

// HandleServices registers the admin API on s. The patched server calls it for every gRPC server
// that serves clients. With authentication enabled, reads require a user and changes require the
// root role.
func (m *Member) HandleServices(s *grpc.Server) {
	if m.isZero() {
		return
	}
	m.admin.Register(s, admin.Authorizer{Read: permitUsers(m.server), Write: permitRoot(m.server)})
}

// authServer is the part of etcd's server that authenticates requests.
type authServer interface {
	AuthStore() auth.AuthStore
	AuthInfoFromCtx(context.Context) (*auth.AuthInfo, error)
}

// permitUsers returns a check that admits any authenticated user, like etcd's Maintenance.Status.
func permitUsers(a authServer) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		if !a.AuthStore().IsAuthEnabled() {
			return "", nil
		}

		who, err := a.AuthInfoFromCtx(ctx)

		// etcd reports no error for a request without credentials.
		if err == nil && who == nil {
			err = auth.ErrUserEmpty
		}
		if err != nil {
			return "", status.Error(codes.Unauthenticated, err.Error()+": authentication is on, only users may read this")
		}
		return who.Username, nil
	}
}

// permitRoot returns a check that admits only the root role, like etcd's maintenance operations.
func permitRoot(a authServer) func(context.Context) error {
	return func(ctx context.Context) error {
		who, err := a.AuthInfoFromCtx(ctx)
		if err == nil {
			err = a.AuthStore().IsAdminPermitted(who)
		}
		if err != nil {
			return status.Error(codes.PermissionDenied, err.Error()+": only root may do this")
		}
		return nil
	}
}
