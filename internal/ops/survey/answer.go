package survey

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/sidecar"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

var (
	// ErrOtherCluster is wrapped by the error of an endpoint that belongs to another cluster than the rest.
	ErrOtherCluster = errors.New("pass the endpoints of one cluster, or look for a member that has lost its flags")

	errLoginRequired = errors.New("authentication is required: pass --user, or --cert and --key")
	errDenied        = errors.New("the user may not read the member's status: pass one with the role root")
	errLoginStalled  = errors.New("the login did not complete: it needs a quorum and the client URL of a working " +
		"voter, whereas --cert without --user does not")
	errNotEtcd = errors.New("the URL is not one of a member's --listen-client-urls or --listen-metrics-urls")
)

// An Answer is what one endpoint has said. Any part may be missing: stock etcd has no States, a learner
// refuses to give a List, a metrics URL serves no gRPC, and a disk that hangs can block Status and Metrics.
type Answer struct {
	Endpoint string
	// Discovered is set if a member has advertised the endpoint, and the user has not given it.
	Discovered bool
	// Err is set if the endpoint has said nothing useful. The fields below are then empty.
	Err error

	States  []status.Member
	Sidecar *sidecar.State
	Status  *pb.StatusResponse
	List    *pb.MemberListResponse
	Metrics Metrics

	// wait is what the endpoint's metrics have shown of a withheld vote, even if Err is set.
	wait *wait
	// twin is the state of an empty twin whose answer was discarded with ErrOtherCluster.
	twin *status.Member
}

// header returns the header of one of etcd's responses, or nil if there is none.
func (a *Answer) header() *pb.ResponseHeader {
	return cmp.Or(a.Status.GetHeader(), a.List.GetHeader())
}

// cluster returns the ID of the endpoint's etcd cluster, or "" if the answer does not say.
func (a *Answer) cluster() string {
	if h := a.header(); h != nil {
		return strconv.FormatUint(h.GetClusterId(), 16)
	}
	if s := a.state(); s != nil {
		return s.Cluster
	}
	return ""
}

// state returns the state of an etcd-dv member that knows its cluster, or nil.
func (a *Answer) state() *status.Member {
	for i, s := range a.States {
		if s.Health != nil && len(s.Health.Members) > 0 {
			return &a.States[i]
		}
	}
	return nil
}

// roster returns the IDs, names, client URLs and kinds of the members that the endpoint knows.
func (a *Answer) roster() (members []status.MemberHealth) {
	add := func(id fabric.MemberID, name string, urls []string, learner bool) {
		var shown []string
		for _, url := range urls[:min(len(urls), maxURLs)] {
			shown = append(shown, adminclient.WithoutUser(url))
		}

		members = append(members, status.MemberHealth{
			Member:     id,
			Name:       Clip(name, MaxName),
			ClientURLs: shown,
			Learner:    learner,
		})
	}

	// etcd's gRPC proxy lists proxies instead of members, and gives them no ID.
	for _, m := range a.List.GetMembers() {
		if m.GetID() != 0 {
			add(fabric.MemberID(m.GetID()), m.GetName(), m.GetClientURLs(), m.GetIsLearner())
		}
	}
	if s := a.state(); s != nil && len(members) == 0 {
		for _, m := range s.Health.Members {
			add(m.Member, m.Name, m.ClientURLs, m.Learner)
		}
	}

	// A part of the list would give a wrong majority.
	if len(members) > maxMembers {
		return nil
	}
	return members
}

// applied returns the applied index of the endpoint's member, or 0 if the answer does not say.
func (a *Answer) applied() uint64 {
	var own status.MemberHealth
	if s := a.state(); s != nil {
		own, _ = accountOf(s, s.Member)
	}
	return max(own.Applied, a.Status.GetRaftAppliedIndex())
}

// accountOf returns what a state says about the member with the given ID. The state may be nil.
func accountOf(s *status.Member, id fabric.MemberID) (_ status.MemberHealth, ok bool) {
	if s != nil {
		for _, m := range s.Health.Members {
			if m.Member == id {
				return m, true
			}
		}
	}
	return status.MemberHealth{}, false
}

// ask requests all parts of an answer at once, because some of them may block until the round ends. It calls
// found with each roster as soon as that has arrived.
func (r *round) ask(endpoint string, found func([]status.MemberHealth)) Answer {
	s, conn, err := r.connect(endpoint)
	if err != nil {
		return Answer{Endpoint: endpoint, Err: err}
	}

	a := Answer{Endpoint: endpoint}
	var stateErr, statusErr error
	var calls sync.WaitGroup
	calls.Go(func() {
		a.States, stateErr = s.state.get(r, func(ctx context.Context) ([]status.Member, error) {
			return r.askState(ctx, conn, endpoint)
		})
		found((&Answer{States: a.States}).roster())
	})
	calls.Go(func() {
		a.List, _ = s.list.get(r, func(ctx context.Context) (*pb.MemberListResponse, error) {
			return pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{})
		})
		found((&Answer{List: a.List}).roster())
	})
	calls.Go(func() {
		a.Status, statusErr = s.status.get(r, func(ctx context.Context) (*pb.StatusResponse, error) {
			return pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
		})
	})
	calls.Go(func() {
		a.Metrics, _ = s.metrics.get(r, func(ctx context.Context) (Metrics, error) { return r.askMetrics(ctx, endpoint) })
	})
	calls.Wait()

	wait := a.Metrics.wait()
	a = r.conclude(a, stateErr, statusErr)
	a.wait = wait
	return a
}

// conclude returns the parts of an answer if they are of any use, and otherwise the most telling error.
func (r *round) conclude(a Answer, stateErr, statusErr error) Answer {
	endpoint := a.Endpoint
	switch {
	case needsLogin(statusErr):
		// Older versions of etcd list their members to anybody, but want a login for their status.
		return Answer{Endpoint: endpoint, Err: errLoginRequired}
	case grpcstatus.Code(statusErr) == codes.PermissionDenied:
		return Answer{Endpoint: endpoint, Err: errDenied}
	case a.header() != nil, stateErr == nil:
		return a
	case errors.Is(stateErr, adminclient.ErrUnauthorized):
		return Answer{Endpoint: endpoint, Err: errLoginRequired}
	case errors.Is(stateErr, adminclient.ErrNotFound) && a.Metrics != nil:
		return a
	case r.ctx.Err() != nil:
		return Answer{Endpoint: endpoint, Err: context.Cause(r.ctx)}
	case errors.Is(stateErr, adminclient.ErrNotFound):
		a.Sidecar, a.Err = r.askSidecar(r.ctx, endpoint)
		return a
	}
	return Answer{Endpoint: endpoint, Err: stateErr}
}

// askState falls back to HTTP, which learners and --listen-client-http-urls serve, and whose errors say more.
func (c *Collector) askState(ctx context.Context, conn *grpc.ClientConn, endpoint string) ([]status.Member, error) {
	// A member that waits for its first leader leaves gRPC's connections waiting, but may serve its state.
	if c.keepsConnecting(ctx, conn) {
		states, err := c.client.DebugStatus(ctx, endpoint, c.CheckConnections)
		if err == nil || errors.Is(err, adminclient.ErrUnauthorized) {
			return states, err
		}
	}

	request := &adminpb.StateRequest{CheckConnections: c.CheckConnections}
	response, err := adminpb.NewAdminClient(conn).State(ctx, request)
	if needsLogin(err) {
		return nil, adminclient.ErrUnauthorized
	}
	if err != nil {
		return c.client.DebugStatus(ctx, endpoint, c.CheckConnections)
	}

	state, err := adminclient.DecodeState(response)
	if err != nil {
		return nil, err
	}
	return []status.Member{state}, nil
}

// keepsConnecting reports whether an attempt to connect neither succeeds nor fails within maxConnectWait.
func (c *Collector) keepsConnecting(ctx context.Context, conn *grpc.ClientConn) bool {
	ctx, cancel := context.WithTimeout(ctx, min(c.grace/2, maxConnectWait))
	defer cancel()

	conn.Connect()
	for s := conn.GetState(); s == connectivity.Idle || s == connectivity.Connecting; s = conn.GetState() {
		if !conn.WaitForStateChange(ctx, s) {
			return true
		}
	}
	return false
}

// askMetrics returns nil if the endpoint's metrics are not those of etcd.
func (c *Collector) askMetrics(ctx context.Context, endpoint string) (Metrics, error) {
	page, err := c.client.Get(ctx, endpoint, "/metrics")
	if err != nil {
		return nil, err
	}

	metrics, err := ParseMetrics(page)
	if err != nil || metrics[serverIDMetric] == nil {
		return nil, err
	}
	return metrics, nil
}

func (c *Collector) askSidecar(ctx context.Context, endpoint string) (*sidecar.State, error) {
	page, err := c.client.Get(ctx, endpoint, sidecar.StatePath)
	if errors.Is(err, adminclient.ErrNotFound) {
		return nil, errNotEtcd
	}
	if err != nil {
		return nil, err
	}

	s := new(sidecar.State)
	if err := json.Unmarshal(page, s); err != nil {
		return nil, fmt.Errorf("decode sidecar state: %w: use the same raftdv version as the sidecar", err)
	}
	return s, nil
}

func needsLogin(err error) bool {
	if grpcstatus.Code(err) == codes.Unauthenticated {
		return true
	}

	err = rpctypes.Error(err)
	return errors.Is(err, rpctypes.ErrUserEmpty) || errors.Is(err, rpctypes.ErrAuthOldRevision)
}
