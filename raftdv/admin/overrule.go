package admin

import (
	"context"

	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

// An OverruleFunc makes a member serve its data despite the data check's present findings, and returns the
// faults that are then overruled.
type OverruleFunc func() ([]status.DataCheckFault, error)

// SetOverrule sets the function that answers calls of Overrule. While it is nil, as it is at first, those
// calls fail.
func (s *Server) SetOverrule(overrule OverruleFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.overrule = overrule
}

func (s *service) Overrule(ctx context.Context, _ *adminpb.OverruleRequest) (*adminpb.OverruleResponse, error) {
	if err := s.auth.Write(ctx); err != nil {
		return nil, err
	}

	s.mu.Lock()
	overrule := s.overrule
	s.mu.Unlock()
	if overrule == nil {
		return nil, grpcstatus.Error(codes.FailedPrecondition, "this member has no data check to overrule")
	}

	faults, err := overrule()
	if err != nil {
		return nil, grpcstatus.Error(codes.FailedPrecondition, err.Error())
	}

	r := new(adminpb.OverruleResponse)
	for _, fault := range faults {
		r.Faults = append(r.Faults, string(fault))
	}
	return r, nil
}
