package admin

import (
	"context"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

func TestScrubNeedsPermissionAndRunsOnceAtATime(t *testing.T) {
	server := NewServer(nil)
	writer := Authorizer{Write: func(context.Context) error { return nil }}
	expect := func(what string, auth Authorizer, want codes.Code) {
		t.Helper()
		stream, err := adminpb.NewAdminClient(serve(t, server, auth)).Scrub(t.Context(), &adminpb.ScrubRequest{})
		if err == nil {
			_, err = stream.Recv()
		}
		if status.Code(err) != want {
			t.Errorf("%s returned %v, want %v", what, err, want)
		}
	}

	expect("a call without a data check", writer, codes.FailedPrecondition)

	server.SetScrub(func(ctx context.Context, report func(*adminpb.ScrubResponse) error) error {
		err := report(&adminpb.ScrubResponse{})
		<-ctx.Done()
		return err
	})
	expect("a reader's call", Authorizer{}, codes.PermissionDenied)
	expect("the first call", writer, codes.OK)
	expect("a concurrent call", writer, codes.ResourceExhausted)
}
