package forward

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	servererrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/etcd/server/v3/lease/leasehttp"

	"github.com/raftdv/dv/internal/base/chans"
)

// promotePrefix is the path to which etcd forwards the promotion of a learner.
const promotePrefix = "/members/promote/"

// Server is the part of etcd's server that is needed to forward requests to the leader. Leader and LeaderChanged
// may be those of a [Tracker].
type Server interface {
	Cluster() api.Cluster
	Leader() types.ID
	// LeaderChanged returns a channel that is closed when the server learns of a new leader.
	LeaderChanged() <-chan struct{}
	// StoppingNotify returns a channel that is closed when the server begins to stop.
	StoppingNotify() <-chan struct{}
}

// RoundTripper wraps the round tripper for requests to other members. A request for the leader
// fails as soon as the leader changes, so that the server retries it at the new leader, and every
// request fails when the server stops.
func RoundTripper(s Server, next http.RoundTripper) http.RoundTripper {
	return leaderRoundTripper{server: s, next: stoppingRoundTripper{server: s, next: next}}
}

// A leaderRoundTripper cancels the requests for the leader when the leader changes.
type leaderRoundTripper struct {
	server Server
	next   http.RoundTripper
}

func (l leaderRoundTripper) RoundTrip(req *http.Request) (*http.Response, error) {
	if !isForLeader(req.URL.Path) {
		return l.next.RoundTrip(req)
	}
	ctx, cancel := untilLeaderChanges(req.Context(), l.server)

	// The leader may also have changed since the server chose the URL.
	leader := l.server.Cluster().Member(l.server.Leader())
	if leader != nil && !isAddressedTo(req, leader) {
		cancel()
		// A RoundTripper must close the body even if it fails.
		if req.Body != nil {
			req.Body.Close()
		}
		return nil, servererrors.ErrLeaderChanged
	}

	return roundTripWith(ctx, cancel, l.next, req)
}

// isForLeader reports whether only the leader can serve a request for path.
func isForLeader(path string) bool {
	// The beginning is not compared, because the URL of a unix socket has a path of its own.
	return strings.HasSuffix(path, leasehttp.LeasePrefix) ||
		strings.HasSuffix(path, leasehttp.LeaseInternalPrefix) ||
		strings.Contains(path, promotePrefix)
}

func isAddressedTo(req *http.Request, m *membership.Member) bool {
	target := req.URL.String()
	return slices.ContainsFunc(m.PeerURLs, func(u string) bool { return strings.HasPrefix(target, u) })
}

// A stoppingRoundTripper cancels its requests when the server stops. Otherwise etcd would wait for
// them to time out before it exits, and a leader polls the version of every member, including
// unresponsive ones.
type stoppingRoundTripper struct {
	server Server
	next   http.RoundTripper
}

func (s stoppingRoundTripper) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, cancel := untilClosed(req.Context(), s.server.StoppingNotify(), servererrors.ErrStopped)
	return roundTripWith(ctx, cancel, s.next, req)
}

// roundTripWith sends req with the context ctx. It calls cancel when the request fails or the
// response body is closed.
func roundTripWith(
	ctx context.Context, cancel func(), rt http.RoundTripper, req *http.Request,
) (*http.Response, error) {
	resp, err := rt.RoundTrip(req.WithContext(ctx))
	if err != nil {
		cancel()
		return nil, err
	}

	resp.Body = cancelOnClose{ReadCloser: resp.Body, cancel: cancel}
	return resp, nil
}

// cancelOnClose releases the context of a request when the body of its response is closed.
type cancelOnClose struct {
	io.ReadCloser
	cancel func()
}

func (c cancelOnClose) Close() error {
	defer c.cancel()
	return c.ReadCloser.Close()
}

// untilLeaderChanges returns a context that is canceled with the cause ErrLeaderChanged when s
// learns of a new leader.
func untilLeaderChanges(parent context.Context, s Server) (context.Context, func()) {
	return untilClosed(parent, s.LeaderChanged(), servererrors.ErrLeaderChanged)
}

// untilClosed returns a context that is canceled with the given cause when done is closed.
func untilClosed(parent context.Context, done <-chan struct{}, cause error) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(parent)
	go func() {
		if chans.Await(ctx, done) {
			cancel(cause)
		}
	}()
	return ctx, func() { cancel(nil) }
}

// WaitLeader returns the leader as soon as one is elected. wait is etcd's own implementation, which
// polls only once per election timeout, and knows only the leader that the raft loop has published.
func WaitLeader(
	ctx context.Context, s Server, wait func(context.Context) (*membership.Member, error),
) (*membership.Member, error) {
	for {
		// The channel is taken before the leader is read, so that no election falls between them.
		changed := s.LeaderChanged()
		if leader := s.Cluster().Member(s.Leader()); leader != nil && len(leader.PeerURLs) > 0 {
			return leader, nil
		}

		attempt, cancel := untilClosed(ctx, changed, servererrors.ErrLeaderChanged)
		leader, err := wait(attempt)
		cancel()

		// An election interrupts the wait, and the next attempt finds its winner at once.
		interrupted := errors.Is(context.Cause(attempt), servererrors.ErrLeaderChanged)
		if err == nil || !interrupted {
			return leader, err
		}
	}
}

// Promotion calls forward, which makes one attempt to have the leader promote the learner
// id. read waits until a linearizable read may be served.
//
// An attempt that ends without the leader's verdict may still have been committed. The server would
// retry it and report that the member is not a learner. Promotion therefore looks up the
// outcome, and reports success if the member has become a voter. The read also delays the retry
// until a new leader has committed the entries of its predecessor; before that, raft would silently
// drop the configuration change.
func Promotion(
	ctx context.Context, s Server, id types.ID,
	read func(context.Context) error, forward func() ([]*membership.Member, error),
) ([]*membership.Member, error) {
	isVoter := func() bool {
		m := s.Cluster().Member(id)
		return m != nil && !m.IsLearner
	}

	// If the member is a voter already, its role afterwards says nothing about this attempt.
	wasVoter := isVoter()
	members, err := forward()
	if err == nil || wasVoter || isRefusal(err) {
		return members, err
	}

	// A read fails if the leader changes again, so retry until ctx is done.
	for {
		readErr := read(ctx)
		if !errors.Is(readErr, servererrors.ErrLeaderChanged) || ctx.Err() != nil {
			break
		}
	}

	if isVoter() {
		return s.Cluster().Members(), nil
	}
	return nil, err
}

// isRefusal reports whether err is the leader's verdict against a promotion.
func isRefusal(err error) bool {
	return errors.Is(err, servererrors.ErrLearnerNotReady) ||
		errors.Is(err, membership.ErrIDNotFound) ||
		errors.Is(err, membership.ErrMemberNotLearner)
}
