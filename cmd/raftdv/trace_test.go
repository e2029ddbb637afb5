package main

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/golden"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

func (f *fakeAdmin) Trace(r *adminpb.TraceRequest, s adminpb.Admin_TraceServer) error {
	return f.trace(r, s)
}

// sampleTrace returns entries of every kind.
func sampleTrace() []status.TraceEntry {
	const a, b = 0x8e9e05c52164694d, 0x1bc3c398fb3c146
	entries := []status.TraceEntry{
		{Kind: status.TraceView, Members: []fabric.MemberID{a, b}},
		{Kind: status.TraceMessage, From: b, To: a, Type: "MsgTimeoutNow", Term: 2},
		{Kind: status.TraceMessage, From: a, To: b, Type: "MsgVote", Term: 3, Index: 9},
		{Kind: status.TraceMessage, From: a, To: b, Type: "MsgApp", Term: 3, Index: 9, Count: 1, Commit: 9},
		{Kind: status.TraceMessage, From: a, To: b, Type: "MsgApp", Term: 3, Index: 10, Count: 3, Commit: 10},
		{Kind: status.TraceMessage, From: a, To: b, Type: "MsgApp", Term: 3, Index: 13, Commit: 13, Withheld: true},
		{Kind: status.TraceBypass, From: a, Count: 4},
		{Kind: "future"},
		{Kind: status.TraceLeft},
	}
	for i := range entries {
		entries[i].Time = now
		entries[i].Origin = 3
		entries[i].View = 2
		entries[i].Position = uint64(i)
	}
	return append(entries, status.TraceEntry{Kind: status.TraceMissed, Count: 500})
}

func sendSampleTrace(_ *adminpb.TraceRequest, s adminpb.Admin_TraceServer) error {
	for _, e := range sampleTrace() {
		if err := s.Send(&adminpb.TraceResponse{EntryJson: toJSON(e)}); err != nil {
			return err
		}
	}
	return nil
}

// runTraceCmd runs the command against a member that answers with the given handler.
func runTraceCmd(
	ctx context.Context, t *testing.T, handler func(*adminpb.TraceRequest, adminpb.Admin_TraceServer) error,
	args ...string,
) (string, error) {
	f := newFakeAdmin()
	f.trace = handler

	var out strings.Builder
	cmd := newRootCmd()
	cmd.SetOut(&out)
	cmd.SetArgs(append([]string{"trace", patientFlag, "--endpoints", f.serve(t, nil)}, args...))
	err := cmd.ExecuteContext(ctx)
	return out.String(), err
}

func TestTraceTextMatchesGoldenFile(t *testing.T) {
	out, err := runTraceCmd(t.Context(), t, sendSampleTrace)
	if err != nil {
		t.Fatal(err)
	}
	golden.Compare(t, "testdata/trace.txt", out)
}

func TestTracePrintsOneJSONObjectPerLine(t *testing.T) {
	var want strings.Builder
	for _, e := range sampleTrace() {
		want.WriteString(strings.TrimSpace(toJSON(e)) + "\n")
	}
	if got, err := runTraceCmd(t.Context(), t, sendSampleTrace, "--json"); err != nil || got != want.String() {
		t.Errorf("trace --json returned %v and printed\n%swant\n%s", err, got, &want)
	}
}

func TestTraceAddsLocalFieldsOnRequest(t *testing.T) {
	out, err := runTraceCmd(t.Context(), t, sendSampleTrace, "--local")
	hasTime := strings.HasPrefix(out, now.Local().Format(time.TimeOnly))
	if err != nil || !hasTime || strings.Count(out, "withheld") != 1 {
		t.Errorf("trace --local returned %v and printed\n%s", err, out)
	}
}

func TestTraceWithFollowSucceedsWhenInterrupted(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()

	_, err := runTraceCmd(ctx, t, func(r *adminpb.TraceRequest, s adminpb.Admin_TraceServer) error {
		if !r.GetFollow() || !r.GetElections() {
			return grpcstatus.Errorf(codes.InvalidArgument, "the request %v lacks an option", r)
		}
		interrupt()
		return grpcstatus.Error(codes.Canceled, "interrupted")
	}, "--follow", "--elections")
	if err != nil {
		t.Error(err)
	}
}

func TestTraceErrorsSayWhatToDo(t *testing.T) {
	for code, want := range map[codes.Code]string{
		codes.FailedPrecondition: "--dv-delivery=ordered",
		codes.Unauthenticated:    "pass --user",
		codes.Unimplemented:      "stock etcd",
		codes.Unavailable:        "is the member running",
	} {
		refuse := func(*adminpb.TraceRequest, adminpb.Admin_TraceServer) error { return grpcstatus.Error(code, "no") }
		if _, err := runTraceCmd(t.Context(), t, refuse); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", code, err, want)
		}
	}

	learner := func(*adminpb.TraceRequest, adminpb.Admin_TraceServer) error {
		return rpctypes.ErrGRPCNotSupportedForLearner
	}
	if _, err := runTraceCmd(t.Context(), t, learner); err == nil || !strings.Contains(err.Error(), "ask a voter") {
		t.Errorf("at a learner: got %v, want an error that asks for a voter", err)
	}

	_, err := runTraceCmd(t.Context(), t, sendSampleTrace, "--endpoints", "127.0.0.1:1")
	if err == nil || !strings.Contains(err.Error(), "pass one URL") {
		t.Errorf("with two endpoints: got %v, want an error that asks for one", err)
	}
}

func TestTraceWarnsIfLatestMessagesAreMissing(t *testing.T) {
	for _, tc := range []struct {
		order status.Order
		want  string
	}{
		{order: status.Order{Member: true}},
		{order: status.Order{Member: true, SuspendedReason: "voter 3 speaks rafthttp only"}, want: "voter 3"},
		{order: status.Order{Member: true, Bypassing: "stalled"}, want: status.ExplainBypass("stalled")},
		{order: status.Order{}, want: "not in the view"},
		{order: status.Order{Member: true, Outside: []fabric.MemberID{16}}, want: "from and to 16"},
	} {
		f := newFakeAdmin()
		f.trace = sendSampleTrace
		f.state.Order = &tc.order
		f.state.Order.Delivery = "ordered"

		var warnings strings.Builder
		cmd := newRootCmd()
		cmd.SetOut(io.Discard)
		cmd.SetErr(&warnings)
		cmd.SetArgs([]string{"trace", patientFlag, "--endpoints", f.serve(t, nil)})
		if err := cmd.ExecuteContext(t.Context()); err != nil {
			t.Fatal(err)
		}

		got := warnings.String()
		if !strings.Contains(got, tc.want) || (got == "") != (tc.want == "") {
			t.Errorf("%+v: the warning is %q, want one about %q", tc.order, got, tc.want)
		}
	}
}

func TestTraceTimesOutIfTheMemberDoesNotRespond(t *testing.T) {
	hang := func(_ *adminpb.TraceRequest, s adminpb.Admin_TraceServer) error {
		<-s.Context().Done()
		return nil
	}
	_, err := runTraceCmd(t.Context(), t, hang, "--follow", "--timeout=10ms")
	if err == nil || !strings.Contains(err.Error(), "request timed out") {
		t.Errorf("got %v, want a timeout", err)
	}
}
