package admin

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/raftdv/dv/internal/base/limit"
)

// Limits on concurrent calls, for the member and for each client. A watcher is a call of Watch or
// Trace, and a query is a call of State or Revisions.
const (
	maxWatchers          = 128
	maxWatchersPerClient = 16
	maxQueries           = 128
	maxQueriesPerClient  = 32
)

// admit authorizes a call that reads, and counts it in calls until release is called.
func (s *service) admit(ctx context.Context, calls *limit.Counter) (user string, release func(), err error) {
	user, err = s.auth.Read(ctx)
	if err != nil {
		return "", nil, err
	}

	client := clientOf(ctx, user)
	if err := calls.Acquire(client); err != nil {
		return "", nil, status.Error(codes.ResourceExhausted, err.Error())
	}
	return user, func() { calls.Release(client) }, nil
}

// clientOf returns the name under which a call is counted: the user name if there is one, and
// otherwise the caller's address.
func clientOf(ctx context.Context, user string) string {
	if user != "" {
		return "user " + user
	}
	p, ok := peer.FromContext(ctx)
	if !ok {
		return "unknown"
	}
	return limit.Client(p.Addr.String())
}
