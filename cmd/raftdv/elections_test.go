package main

import (
	"context"
	"net"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

// An authMember is a fake member. If requireAuth is set, it accepts SetElections only from a client
// that has logged in.
type authMember struct {
	adminpb.UnimplementedAdminServer
	etcdserverpb.UnimplementedAuthServer
	requireAuth bool
	member      string
	mode        string
}

func (m *authMember) Authenticate(_ context.Context, r *etcdserverpb.AuthenticateRequest) (*etcdserverpb.AuthenticateResponse, error) {
	if r.GetName() != "root" || r.GetPassword() != "a:b" {
		return nil, status.Error(codes.InvalidArgument, "authentication failed, invalid user ID or password")
	}
	return &etcdserverpb.AuthenticateResponse{Token: "let me in"}, nil
}

func (m *authMember) SetElections(ctx context.Context, r *adminpb.SetElectionsRequest) (*adminpb.SetElectionsResponse, error) {
	md, _ := metadata.FromIncomingContext(ctx)
	if token := md.Get("token"); m.requireAuth && (len(token) != 1 || token[0] != "let me in") {
		return nil, status.Error(codes.PermissionDenied, "user name is empty: only root may do this")
	}
	m.mode = r.GetMode()
	if m.member == "" {
		return nil, status.Error(codes.FailedPrecondition, "the membership is unknown")
	}
	return &adminpb.SetElectionsResponse{Member: m.member}, nil
}

func (m *authMember) State(ctx context.Context, _ *adminpb.StateRequest) (*adminpb.StateResponse, error) {
	if md, _ := metadata.FromIncomingContext(ctx); len(md.Get("token")) == 0 {
		return nil, status.Error(codes.Unauthenticated, "user name is empty")
	}
	state := healthy()
	return &adminpb.StateResponse{MemberJson: toJSON(state)}, nil
}

func (m *authMember) serve(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer()
	adminpb.RegisterAdminServer(s, m)
	etcdserverpb.RegisterAuthServer(s, m)
	go s.Serve(l)
	t.Cleanup(s.Stop)
	return l.Addr().String()
}

func runElectionsCmd(t *testing.T, args ...string) (string, error) {
	t.Helper()
	cmd := newRootCmd()
	var out strings.Builder
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	cmd.SetArgs(append([]string{"elections", patientFlag}, args...))
	err := cmd.ExecuteContext(t.Context())
	return out.String(), err
}

func TestElectionsCommandContinuesAfterFailedEndpoint(t *testing.T) {
	a, b, off := &authMember{member: "a"}, &authMember{member: "b", requireAuth: true}, &authMember{}
	stock := grpc.NewServer()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go stock.Serve(l)
	t.Cleanup(stock.Stop)
	endpoints := strings.Join([]string{b.serve(t), l.Addr().String(), off.serve(t), a.serve(t)}, ",")
	out, err := runElectionsCmd(t, "observe", "--endpoints", endpoints)
	for _, want := range []string{"root:PASSWORD", "stock etcd", "dv-mode=off", "the membership is unknown"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error does not contain %q: %v", want, err)
		}
	}
	if a.mode != "observe" || b.mode != "" || !strings.Contains(out, "set election mode observe on member 10") {
		t.Errorf("modes = %q and %q, want observe and unchanged; output:\n%s", a.mode, b.mode, out)
	}
	if out, err := runElectionsCmd(t, "on", "--user", "root:a:b", "--endpoints", b.serve(t)); err != nil || b.mode != "on" {
		t.Errorf("elections on as root: error %v, mode %q, want on; output:\n%s", err, b.mode, out)
	}
	for want, args := range map[string][]string{
		"log in as root":         {"on", "--user", "root:c", "--endpoints", b.serve(t)},
		"root:PASSWORD":          {"on", "--user", "root", "--endpoints", b.serve(t)},
		"expected one argument":  {},
		"use off, observe or on": {"perhaps"},
		"is the member running":  {"on", "--endpoints", "127.0.0.1:1"},
	} {
		if _, err := runElectionsCmd(t, args...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("elections %v: error does not contain %q: %v", args, want, err)
		}
	}
}

// With authentication enabled, status and status --watch accept --user and --password as etcdctl
// does.
func TestStatusLogsInWithUserFlag(t *testing.T) {
	endpoint := new(authMember).serve(t)
	for _, args := range [][]string{{"--user", "root:a:b"}, {"--user", "root", "--password", "a:b"}} {
		if out, err := runStatusCmd(t, append(args, "--endpoints", endpoint)...); err != nil ||
			!strings.Contains(out, "member 8e9e05c52164694d") {
			t.Errorf("%v: %v\n%s", args, err, out)
		}
	}
	for want, args := range map[string][]string{
		"log in as root": {"--user", "root:c"},
		"log in as anna": {"--user", "anna:c", "--watch"},
		"--password":     {"--user", "root"},
		"pass --user":    {"--watch"},
	} {
		if out, err := runStatusCmd(t, append(args, "--endpoints", endpoint)...); err == nil || !strings.Contains(out+err.Error(), want) {
			t.Errorf("status %v: output does not contain %q: %v\n%s", args, want, err, out)
		}
	}
}
