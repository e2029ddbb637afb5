package survey

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/ops/adminclient"
)

// An authServer answers logins with err, or else with a token. If hangs is set, it first waits for that to close.
type authServer struct {
	pb.UnimplementedAuthServer
	err   error
	hangs chan struct{}

	began, completed atomic.Int32
}

func (s *authServer) Authenticate(ctx context.Context, _ *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	s.began.Add(1)
	if s.hangs != nil {
		select {
		case <-s.hangs:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	s.completed.Add(1)
	return &pb.AuthenticateResponse{Token: "token"}, s.err
}

// loginAtServers logs in with the given head start for each server.
func loginAtServers(t *testing.T, headStart time.Duration, servers ...*authServer) (token string, err error) {
	var endpoints []string
	for _, s := range servers {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		server := grpc.NewServer()
		pb.RegisterAuthServer(server, s)
		go server.Serve(l)
		t.Cleanup(server.Stop)
		endpoints = append(endpoints, "http://"+l.Addr().String())
	}

	c := newCollector(t, endpoints...)
	c.client.User = "root:secret"
	c.loginHeadStart = headStart
	return c.loginAtAny(endpoints)
}

func TestLoginGoesToNoMoreMembersThanNecessary(t *testing.T) {
	last := new(authServer)
	if token, err := loginAtServers(t, time.Hour, &authServer{err: rpctypes.ErrGRPCNoLeader}, new(authServer), last); token == "" {
		t.Errorf("there is no token after a member without a leader: %v", err)
	}
	if _, err := loginAtServers(t, time.Hour, &authServer{err: rpctypes.ErrGRPCAuthFailed}, last); !errors.Is(err, adminclient.ErrLogin) {
		t.Errorf("a wrong password gives the error %v, want %v", err, adminclient.ErrLogin)
	}
	if n := last.began.Load(); n > 0 {
		t.Errorf("the last member has had %d logins, want none", n)
	}
}

// etcd counts a canceled login as a failed proposal.
func TestLoginNeitherWaitsForNorCancelsSlowAttempt(t *testing.T) {
	slow := &authServer{hangs: make(chan struct{})}
	if token, err := loginAtServers(t, time.Millisecond, slow, new(authServer)); token == "" {
		t.Fatalf("there is no token: %v", err)
	}

	close(slow.hangs)
	poll.Until(t, "the slow login completes", func() bool { return slow.completed.Load() == 1 })
}

func TestRejectedPasswordStaysTheCauseWhileItIsTriedAgain(t *testing.T) {
	c := newCollector(t, "http://127.0.0.1:1")
	c.client.User = "root:old"
	c.session.err = adminclient.ErrLogin

	answers := []Answer{{Err: errLoginRequired}}
	if len(c.beginLogin(answers)) == 0 {
		t.Fatal("no login has begun")
	}
	c.explainRefusals(answers)

	const want = "the members reject the user name or password"
	if got := Assess(Evidence{Answers: answers}).Problems[0].Title; got != want {
		t.Errorf("the problem is %q, want %q", got, want)
	}
}
