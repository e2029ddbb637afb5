package admin

import (
	"context"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

func TestOverruleNeedsPermission(t *testing.T) {
	server := NewServer(nil)
	writer := Authorizer{Write: func(context.Context) error { return nil }}
	expect := func(what string, auth Authorizer, want codes.Code, wantFaults ...string) {
		t.Helper()
		r, err := adminpb.NewAdminClient(serve(t, server, auth)).Overrule(t.Context(), &adminpb.OverruleRequest{})
		if grpcstatus.Code(err) != want || !slices.Equal(r.GetFaults(), wantFaults) {
			t.Errorf("%s returned %v and %v, want %v and %v", what, r, err, wantFaults, want)
		}
	}

	expect("a call without a data check", writer, codes.FailedPrecondition)

	server.SetOverrule(func() ([]status.DataCheckFault, error) { return []status.DataCheckFault{status.DataDiverged}, nil })
	expect("a reader's call", Authorizer{}, codes.PermissionDenied)
	expect("a writer's call", writer, codes.OK, "diverged")
}
