package admin

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

// A ScrubFunc checks all records of a member, and passes its progress to report. It must return when
// report fails or ctx is done.
type ScrubFunc func(ctx context.Context, report func(*adminpb.ScrubResponse) error) error

// SetScrub sets the function that answers calls of Scrub, one at a time. While it is nil, as it is at
// first, those calls fail.
func (s *Server) SetScrub(scrub ScrubFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.scrub = scrub
}

func (s *service) Scrub(_ *adminpb.ScrubRequest, stream adminpb.Admin_ScrubServer) error {
	if err := s.auth.Write(stream.Context()); err != nil {
		return err
	}

	s.mu.Lock()
	scrub := s.scrub
	s.mu.Unlock()
	if scrub == nil {
		return status.Error(codes.FailedPrecondition, "this member cannot be scrubbed: enable its data check")
	}

	if !s.scrubbing.TryLock() {
		return status.Error(codes.ResourceExhausted, "this member is already being scrubbed: try again later")
	}
	defer s.scrubbing.Unlock()
	return scrub(stream.Context(), stream.Send)
}
