package admin

import (
	"context"
	"errors"
	"io"
	"iter"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

// A tracedMember has a trace of the given number of entries. It omits them all for elections.
type tracedMember struct {
	Member
	entries uint64
}

func (m tracedMember) Trace(ctx context.Context, opts status.TraceOptions) iter.Seq2[status.TraceEntry, error] {
	return func(yield func(status.TraceEntry, error) bool) {
		for i := range m.entries {
			if !opts.Elections && !yield(status.TraceEntry{Number: i + 1}, nil) {
				return
			}
		}
		if opts.Follow {
			<-ctx.Done()
			yield(status.TraceEntry{}, ctx.Err())
		}
	}
}

// readTrace returns the entries that the server sends without Follow, and the call's error.
func readTrace(t *testing.T, server *Server, auth Authorizer) (entries []string, err error) {
	stream, err := adminpb.NewAdminClient(serve(t, server, auth)).Trace(t.Context(), &adminpb.TraceRequest{})
	if err != nil {
		return nil, err
	}
	for {
		r, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return entries, nil
		}
		if err != nil {
			return entries, err
		}
		entries = append(entries, r.GetEntryJson())
	}
}

func TestTraceSendsTheKeptEntriesAndEnds(t *testing.T) {
	got, err := readTrace(t, NewServer(tracedMember{entries: 2}), Authorizer{})
	if err != nil || len(got) != 2 || !strings.Contains(got[1], `"number":2`) {
		t.Errorf("Trace() = %q, %v, want two entries", got, err)
	}
}

func TestTraceFailsWithoutOrderedDelivery(t *testing.T) {
	if _, err := readTrace(t, startServer(t, 0xa), Authorizer{}); grpcstatus.Code(err) != codes.FailedPrecondition {
		t.Errorf("Trace() = %v, want FailedPrecondition", err)
	}
}

// The first check admits the call, and each later one an entry.
func TestAnonymousTraceEndsWhenAuthenticationIsEnabled(t *testing.T) {
	for allowed, want := range map[int32]int{0: 0, 2: 1} {
		var checks atomic.Int32
		auth := Authorizer{Read: func(context.Context) (string, error) {
			if checks.Add(1) > allowed {
				return "", grpcstatus.Error(codes.Unauthenticated, "no credentials")
			}
			return "", nil
		}}

		got, err := readTrace(t, NewServer(tracedMember{entries: 3}), auth)
		if grpcstatus.Code(err) != codes.Unauthenticated || len(got) != want {
			t.Errorf("Trace() = %q, %v, want %d entries and Unauthenticated", got, err, want)
		}
	}
}

func TestTraceCountsAsWatcherUntilItIsCanceled(t *testing.T) {
	server := NewServer(tracedMember{entries: 1})
	client := adminpb.NewAdminClient(serve(t, server, Authorizer{}))
	ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
	defer cancel()

	// These calls get no entries, but they do get headers.
	for range maxWatchersPerClient {
		stream, err := client.Trace(ctx, &adminpb.TraceRequest{Follow: true, Elections: true})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := stream.Header(); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := readTrace(t, server, Authorizer{}); grpcstatus.Code(err) != codes.ResourceExhausted {
		t.Errorf("Trace() over the limit = %v, want ResourceExhausted", err)
	}

	cancel()
	poll.Until(t, "the calls have been released", func() bool { return server.watchers.InUse() == 0 })
}
