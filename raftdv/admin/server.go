package admin

import (
	"context"
	"encoding/json"
	"iter"
	"strconv"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/base/limit"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

// A Member is the subject of the API. *raftdv.Node implements it and documents the methods, which must
// be safe for concurrent use.
type Member interface {
	State() status.Member
	LastEvent() uint64
	EventsAfter(number uint64) (events []status.Event, missed uint64, changed <-chan struct{})
	SetElections(mode string) error
	Trace(ctx context.Context, opts status.TraceOptions) iter.Seq2[status.TraceEntry, error]
}

// A connectionChecker is a Member that tries new connections to its peers on request, as etcd-dv does.
type connectionChecker interface {
	CheckConnections()
}

// An Authorizer decides which callers may use the API. An error from one of its functions is
// returned to the caller unchanged, so it should be a gRPC status error.
type Authorizer struct {
	// Read authorizes State, Watch, Trace and Revisions. It returns the caller's user name, or "" if
	// authentication is disabled. If Read is nil, all callers may read.
	Read func(context.Context) (user string, err error)
	// Write authorizes SetElections, Scrub and Overrule. If Write is nil, all changes are denied.
	Write func(context.Context) error
}

// A Server serves the API of one member on any number of gRPC servers, which share its limits on
// concurrent calls. It is safe for concurrent use.
type Server struct {
	member    Member
	watchers  limit.Counter
	queries   limit.Counter
	scrubbing sync.Mutex // held during a call of Scrub

	mu        sync.Mutex // guards the fields below
	revisions func() *adminpb.RevisionIndex
	scrub     ScrubFunc
	overrule  OverruleFunc
}

// NewServer returns a Server for m.
func NewServer(m Member) *Server {
	return &Server{
		member:   m,
		watchers: limit.Counter{Name: "watchers", Total: maxWatchers, PerClient: maxWatchersPerClient},
		queries:  limit.Counter{Name: "queries", Total: maxQueries, PerClient: maxQueriesPerClient},
	}
}

// Register adds the admin service to a gRPC server, which must not be serving yet.
func (s *Server) Register(r grpc.ServiceRegistrar, auth Authorizer) {
	if auth.Read == nil {
		auth.Read = allowReads
	}
	if auth.Write == nil {
		auth.Write = denyWrites
	}
	adminpb.RegisterAdminServer(r, &service{Server: s, auth: auth})
}

func allowReads(context.Context) (user string, err error) { return "", nil }

func denyWrites(context.Context) error {
	return grpcstatus.Error(codes.PermissionDenied,
		"this listener is read-only: send the request to one of --listen-client-urls")
}

// SetRevisions sets the function that answers calls of Revisions. While it is nil, as it is at first,
// the member reports that it keeps no revision index.
func (s *Server) SetRevisions(index func() *adminpb.RevisionIndex) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.revisions = index
}

// A service implements adminpb.AdminServer on one gRPC server.
type service struct {
	adminpb.UnimplementedAdminServer
	*Server
	auth Authorizer
}

func (s *service) State(ctx context.Context, r *adminpb.StateRequest) (*adminpb.StateResponse, error) {
	_, release, err := s.admit(ctx, &s.queries)
	if err != nil {
		return nil, err
	}
	defer release()

	if checker, ok := s.member.(connectionChecker); ok && r.GetCheckConnections() {
		checker.CheckConnections()
	}

	// Read the event number before the state, so that a watch from this number may repeat a change
	// but cannot miss one.
	last := s.member.LastEvent()
	state, err := json.Marshal(s.member.State())
	if err != nil {
		return nil, grpcstatus.Errorf(codes.Internal, "encode the state: %v", err)
	}
	return &adminpb.StateResponse{MemberJson: string(state), LastEvent: last}, nil
}

func (s *service) Watch(r *adminpb.WatchRequest, stream adminpb.Admin_WatchServer) error {
	ctx := stream.Context()
	user, release, err := s.admit(ctx, &s.watchers)
	if err != nil {
		return err
	}
	defer release()

	after := r.GetAfter()
	if last := s.member.LastEvent(); after > last {
		return grpcstatus.Errorf(codes.OutOfRange,
			"cannot watch from event %d because the latest event is %d: the process was restarted; call State again",
			after, last)
	}

	for {
		events, missed, changed := s.member.EventsAfter(after)

		// An anonymous watch ends once authentication has been enabled.
		if user == "" {
			if _, err := s.auth.Read(ctx); err != nil {
				return err
			}
		}

		// A slow watcher blocks only this call. What the member discards meanwhile counts as missed.
		if err := sendEvents(stream, missed, events); err != nil {
			return err
		}
		after += missed + uint64(len(events))

		if !chans.Await(ctx, changed) {
			return grpcstatus.FromContextError(ctx.Err()).Err()
		}
	}
}

// sendEvents sends the number of missed events, unless it is 0, and then the events that follow them.
func sendEvents(stream adminpb.Admin_WatchServer, missed uint64, events []status.Event) error {
	if missed > 0 {
		r := &adminpb.WatchResponse{What: &adminpb.WatchResponse_Missed{Missed: missed}}
		if err := stream.Send(r); err != nil {
			return err
		}
	}

	for _, e := range events {
		text, err := json.Marshal(e)
		if err != nil {
			return grpcstatus.Errorf(codes.Internal, "encode event %d: %v", e.Number, err)
		}

		r := &adminpb.WatchResponse{What: &adminpb.WatchResponse_EventJson{EventJson: string(text)}}
		if err := stream.Send(r); err != nil {
			return err
		}
	}
	return nil
}

func (s *service) SetElections(
	ctx context.Context, r *adminpb.SetElectionsRequest,
) (*adminpb.SetElectionsResponse, error) {
	if err := s.auth.Write(ctx); err != nil {
		return nil, err
	}

	// The member would reject an unknown mode too, but the caller's mistake has a code of its own.
	if _, err := election.ParseMode(r.GetMode()); err != nil {
		return nil, grpcstatus.Error(codes.InvalidArgument, err.Error())
	}

	id := s.member.State().Member
	if err := s.member.SetElections(r.GetMode()); err != nil {
		return nil, grpcstatus.Errorf(codes.FailedPrecondition, "member %s: %v", id, err)
	}
	return &adminpb.SetElectionsResponse{Member: strconv.FormatUint(uint64(id), 16)}, nil
}

func (s *service) Revisions(ctx context.Context, _ *adminpb.RevisionsRequest) (*adminpb.RevisionsResponse, error) {
	_, release, err := s.admit(ctx, &s.queries)
	if err != nil {
		return nil, err
	}
	defer release()

	s.mu.Lock()
	index := s.revisions
	s.mu.Unlock()

	if index == nil {
		return &adminpb.RevisionsResponse{}, nil
	}
	return &adminpb.RevisionsResponse{Index: index()}, nil
}
