package admin

import (
	"context"
	"encoding/json"
	"errors"

	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/raftdv/dv/internal/transport"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

func (s *service) Trace(r *adminpb.TraceRequest, stream adminpb.Admin_TraceServer) error {
	ctx := stream.Context()
	user, release, err := s.admit(ctx, &s.watchers)
	if err != nil {
		return err
	}
	defer release()

	// The headers let the caller tell an idle cluster from a member that does not respond.
	if err := stream.SendHeader(nil); err != nil {
		return err
	}

	opts := status.TraceOptions{Follow: r.GetFollow(), Elections: r.GetElections()}
	for e, err := range s.member.Trace(ctx, opts) {
		if err != nil {
			return traceError(ctx, err)
		}

		// An anonymous trace ends once authentication has been enabled.
		if user == "" {
			if _, err := s.auth.Read(ctx); err != nil {
				return err
			}
		}

		text, err := json.Marshal(e)
		if err != nil {
			return grpcstatus.Errorf(codes.Internal, "encode entry %d: %v", e.Number, err)
		}
		if err := stream.Send(&adminpb.TraceResponse{EntryJson: string(text)}); err != nil {
			return err
		}
	}
	return nil
}

// traceError converts an error of Member.Trace to a gRPC status.
func traceError(ctx context.Context, err error) error {
	switch {
	case errors.Is(err, transport.ErrNotOrdered):
		return grpcstatus.Error(codes.FailedPrecondition, err.Error())
	case ctx.Err() != nil:
		return grpcstatus.FromContextError(ctx.Err()).Err()
	}
	return grpcstatus.Error(codes.Unavailable, err.Error())
}
