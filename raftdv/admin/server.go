package admin

import (
	"context"
	"strconv"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/raftdv/dv/internal/etcd/revindex"
	"github.com/raftdv/dv/internal/transport"
	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

// An Authorizer decides which callers may use the API. An error from one of its functions is
// returned to the caller unchanged, so it should be a gRPC status error.
type Authorizer struct {
	// Read authorizes Status, Watch and Revisions. It returns the caller's user name, or "" if
	// authentication is disabled. If Read is nil, all callers may read.
	Read func(context.Context) (user string, err error)
	// Write authorizes SetElections. If Write is nil, all changes are denied.
	Write func(context.Context) error
}

// server implements the admin service on one listener, for all transports in the process.
type server struct {
	adminpb.UnimplementedAdminServer
	auth Authorizer
}

// Register adds the admin service to a gRPC server. It must be called before the server starts
// serving.
func Register(r grpc.ServiceRegistrar, auth Authorizer) {
	if auth.Read == nil {
		auth.Read = func(context.Context) (string, error) { return "", nil }
	}
	if auth.Write == nil {
		auth.Write = func(context.Context) error {
			return status.Error(codes.PermissionDenied, "this listener is read-only: send the request to one of --listen-client-urls")
		}
	}
	adminpb.RegisterAdminServer(r, &server{auth: auth})
}

// Status implements adminpb.AdminServer.
func (s *server) Status(ctx context.Context, _ *adminpb.StatusRequest) (*adminpb.StatusResponse, error) {
	_, release, err := s.admit(ctx, &queries)
	if err != nil {
		return nil, err
	}
	defer release()

	// Read the event number before the states, so that a watch from this number may repeat a change
	// but cannot miss one.
	r := &adminpb.StatusResponse{LastEvent: raftdv.LastEvent()}
	for _, m := range raftdv.States() {
		r.Members = append(r.Members, StateToProto(&m))
	}
	return r, nil
}

// Watch implements adminpb.AdminServer.
func (s *server) Watch(r *adminpb.WatchRequest, stream grpc.ServerStreamingServer[adminpb.WatchResponse]) error {
	user, release, err := s.admit(stream.Context(), &watchers)
	if err != nil {
		return err
	}
	defer release()

	after := r.GetAfter()
	if last := raftdv.LastEvent(); after > last {
		return status.Errorf(codes.OutOfRange, "cannot watch from event %d because the latest event is %d: the process was restarted; call Status again", after, last)
	}
	for {
		events, missed, changed := raftdv.EventsAfter(after)

		// An anonymous watch ends once authentication has been enabled.
		if user == "" {
			if _, err := s.auth.Read(stream.Context()); err != nil {
				return err
			}
		}

		if missed > 0 {
			after += missed
			if err := stream.Send(&adminpb.WatchResponse{What: &adminpb.WatchResponse_Missed{Missed: missed}}); err != nil {
				return err
			}
		}
		for i := range events {
			if err := stream.Send(&adminpb.WatchResponse{What: &adminpb.WatchResponse_Event{Event: EventToProto(&events[i])}}); err != nil {
				return err
			}
			after = events[i].Number
		}
		select {
		case <-changed:
		case <-stream.Context().Done():
			return status.FromContextError(stream.Context().Err()).Err()
		}
	}
}

// SetElections implements adminpb.AdminServer.
func (s *server) SetElections(ctx context.Context, r *adminpb.SetElectionsRequest) (*adminpb.SetElectionsResponse, error) {
	if err := s.auth.Write(ctx); err != nil {
		return nil, err
	}
	mode, err := transport.ParseElectionMode(r.GetMode())
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	members, err := transport.SetAllElections(mode)
	if err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	return &adminpb.SetElectionsResponse{Members: members}, nil
}

// Revisions implements adminpb.AdminServer.
func (s *server) Revisions(ctx context.Context, _ *adminpb.RevisionsRequest) (*adminpb.RevisionsResponse, error) {
	_, release, err := s.admit(ctx, &queries)
	if err != nil {
		return nil, err
	}
	defer release()

	r := new(adminpb.RevisionsResponse)
	for _, x := range revindex.Snapshots() {
		m := &adminpb.RevisionIndex{
			Member: strconv.FormatUint(x.Member, 16), Cluster: strconv.FormatUint(x.Cluster, 16),
			NowUnixNanos: x.Now, Compacted: x.Compacted,
		}
		for _, e := range x.Entries {
			m.Entries = append(m.Entries, &adminpb.RevisionEntry{Revision: e.Revision, FromUnixNanos: e.From, UntilUnixNanos: e.Until})
		}
		r.Members = append(r.Members, m)
	}
	return r, nil
}
