package admin

import (
	"context"
	"net/http"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/status"

	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

// Authorizer decides who may use the API. An error is the answer.
type Authorizer struct {
	// Read is asked before anything is told, and names the user; "": there are none.
	// Nil: everybody may read.
	Read func(context.Context) (user string, err error)
	// Write is asked before anything is changed. Nil: nobody may change anything.
	Write func(context.Context) error
}

// server answers for all transports of the process, on one listener.
type server struct {
	adminpb.UnimplementedAdminServer
	auth Authorizer
}

// Register adds the service to a gRPC server that is not serving yet.
func Register(r grpc.ServiceRegistrar, auth Authorizer) {
	if auth.Read == nil {
		auth.Read = func(context.Context) (string, error) { return "", nil }
	}
	if auth.Write == nil {
		auth.Write = func(context.Context) error {
			return status.Error(codes.PermissionDenied, "nothing can be changed through this listener: ask at one of --listen-client-urls")
		}
	}
	adminpb.RegisterAdminServer(r, &server{auth: auth})
}

// Paths are the patterns under which Handler belongs in an http.ServeMux.
func Paths() []string {
	paths := []string{"/" + adminpb.Admin_ServiceDesc.ServiceName + "/", "/" + healthpb.Health_ServiceDesc.ServiceName + "/"}
	return append(paths, "/grpc.reflection.v1.ServerReflection/", "/grpc.reflection.v1alpha.ServerReflection/")
}

// Handler serves the API, health and reflection over HTTP/2.
func Handler(auth Authorizer) http.Handler {
	s := grpc.NewServer()
	Register(s, auth)
	h := health.NewServer() // serving, by default
	h.SetServingStatus(adminpb.Admin_ServiceDesc.ServiceName, healthpb.HealthCheckResponse_SERVING)
	healthpb.RegisterHealthServer(s, h)
	reflection.Register(s)
	return s
}

func (s *server) Status(ctx context.Context, _ *adminpb.StatusRequest) (*adminpb.StatusResponse, error) {
	if _, err := s.auth.Read(ctx); err != nil {
		return nil, err
	}
	r := &adminpb.StatusResponse{LastEvent: raftdv.LastEvent()} // before: what a watcher then hears may be known, never unknown
	for _, m := range raftdv.States() {
		r.Members = append(r.Members, StateToProto(&m))
	}
	return r, nil
}

func (s *server) Watch(r *adminpb.WatchRequest, stream grpc.ServerStreamingServer[adminpb.WatchResponse]) error {
	user, err := s.auth.Read(stream.Context())
	if err != nil {
		return err
	}
	client := clientOf(stream.Context(), user)
	if err := watchers.acquire(client); err != nil {
		return err
	}
	defer watchers.release(client)
	after := r.GetAfter()
	if last := raftdv.LastEvent(); after > last {
		return status.Errorf(codes.OutOfRange, "event %d has not happened, the last one is %d: the process was restarted; ask for its Status anew", after, last)
	}
	for {
		events, missed, changed := raftdv.EventsAfter(after)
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

func (s *server) SetElections(ctx context.Context, r *adminpb.SetElectionsRequest) (*adminpb.SetElectionsResponse, error) {
	if err := s.auth.Write(ctx); err != nil {
		return nil, err
	}
	mode, err := raftdv.ParseElectionMode(r.GetMode())
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	members, err := raftdv.SetAllElections(mode)
	if err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	return &adminpb.SetElectionsResponse{Members: members}, nil
}
