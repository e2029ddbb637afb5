package survey

import (
	"context"
	"net"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/raftdv/dv/internal/dev/poll"
)

// A trustingMember is the only member of a cluster. It demands no login, as if the client had a certificate.
type trustingMember struct {
	pb.UnimplementedClusterServer
	pb.UnimplementedMaintenanceServer
	leader uint64
}

var trustingHeader = &pb.ResponseHeader{ClusterId: 1, MemberId: 1}

func (*trustingMember) MemberList(context.Context, *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	return &pb.MemberListResponse{Header: trustingHeader, Members: []*pb.Member{{ID: 1, Name: "m1"}}}, nil
}

func (m *trustingMember) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{Header: trustingHeader, Leader: m.leader, RaftTerm: 2}, nil
}

func (*trustingMember) Alarm(context.Context, *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	return &pb.AlarmResponse{Header: trustingHeader}, nil
}

func collectorWithPassword(t *testing.T, member *trustingMember, auth *authServer) *Collector {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	pb.RegisterAuthServer(server, auth)
	pb.RegisterClusterServer(server, member)
	pb.RegisterMaintenanceServer(server, member)
	go server.Serve(l)
	t.Cleanup(server.Stop)

	c := newCollector(t, "http://"+l.Addr().String())
	c.client.User = "root:secret"
	return c
}

func remarksOnPassword(a *Assessment) bool {
	return len(a.Problems) == 1 && strings.Contains(a.Problems[0].Title, "password")
}

func TestPasswordThatNoMemberDemandsIsTriedOnce(t *testing.T) {
	for name, tc := range map[string]struct {
		err     error
		remarks bool
	}{
		"wrong":             {err: rpctypes.ErrGRPCAuthFailed, remarks: true},
		"right":             {},
		"no authentication": {err: rpctypes.ErrGRPCAuthNotEnabled},
		"the login fails":   {err: rpctypes.ErrGRPCTimeout},
	} {
		auth := &authServer{err: tc.err}
		c := collectorWithPassword(t, &trustingMember{leader: 1}, auth)
		for range 2 {
			if a := c.Inspect(t.Context()); a.Verdict != Healthy || remarksOnPassword(a) != tc.remarks {
				t.Errorf("%s: the cluster is %s, with the problems %+v", name, a.Verdict, a.Problems)
			}
		}
		if n := auth.began.Load(); n != 1 || c.session.token != "" {
			t.Errorf("%s: there were %d logins, and the token %q is in use; want one login and no token", name, n, c.session.token)
		}
	}
}

func TestPollDoesNotWaitForTheCheckOfThePassword(t *testing.T) {
	auth := &authServer{err: rpctypes.ErrGRPCAuthFailed, hangs: make(chan struct{})}
	c := collectorWithPassword(t, &trustingMember{leader: 1}, auth)
	if a := c.Observe(t.Context()); len(a.Problems) > 0 {
		t.Errorf("the problems are %+v before the login has ended", a.Problems)
	}

	close(auth.hangs)
	poll.Until(t, "a poll remarks on the password", func() bool { return remarksOnPassword(c.Observe(t.Context())) })
}

func TestPasswordIsNotTriedWithoutALeader(t *testing.T) {
	auth := new(authServer)
	c := collectorWithPassword(t, new(trustingMember), auth)
	c.Observe(t.Context())
	c.Inspect(t.Context())

	c.background.Wait()
	if n := auth.began.Load(); n > 0 {
		t.Errorf("there were %d logins, which would hang", n)
	}
}
