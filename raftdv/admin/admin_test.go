package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/peer"
	grpcstatus "google.golang.org/grpc/status"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/transport"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

// serve serves the admin API, and returns a connection to it.
func serve(t *testing.T, server *Server, auth Authorizer) *grpc.ClientConn {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer(grpc.WaitForHandlers(true))
	server.Register(s, auth)
	go s.Serve(l)
	t.Cleanup(s.Stop)

	conn, err := grpc.NewClient("passthrough:///"+l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// startMember starts a transport without peers and returns it together with its peer URL.
func startMember(t *testing.T, id types.ID) (*transport.Transport, string) {
	t.Helper()
	tr := &transport.Transport{
		ID:        id,
		ClusterID: 7,
		Raft:      noRaft{},
		Config:    transport.Config{Network: mesh.Config{Fabrics: []string{mesh.FabricStream}}, RequireFabric: true},
	}
	if err := tr.Start(); err != nil {
		t.Fatal(err)
	}
	s := httptest.NewServer(tr.Handler())
	t.Cleanup(func() { tr.Stop(); s.CloseClientConnections(); s.Close() })
	return tr, s.URL
}

func startServer(t *testing.T, id types.ID) *Server {
	t.Helper()
	tr, _ := startMember(t, id)
	return NewServer(tr)
}

func TestEachServerReportsItsOwnMember(t *testing.T) {
	for id, server := range map[fabric.MemberID]*Server{0xa: startServer(t, 0xa), 0xb: startServer(t, 0xb)} {
		r, err := adminpb.NewAdminClient(serve(t, server, Authorizer{})).State(t.Context(), &adminpb.StateRequest{})
		if err != nil {
			t.Fatal(err)
		}
		var got status.Member
		if err := json.Unmarshal([]byte(r.GetMemberJson()), &got); err != nil || got.Member != id || got.Cluster != "7" {
			t.Errorf("State() = %v, %v, want member %s of cluster 7", r, err, id)
		}
	}
}

func TestWatchStreamsEventsInOrder(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
	defer cancel()
	a, urlOfA := startMember(t, 0xa)
	client := adminpb.NewAdminClient(serve(t, NewServer(a), Authorizer{}))
	b, urlOfB := startMember(t, 0xb)
	before, err := client.State(ctx, &adminpb.StateRequest{})
	if err != nil {
		t.Fatal(err)
	}
	stream, err := client.Watch(ctx, &adminpb.WatchRequest{After: before.GetLastEvent()})
	if err != nil {
		t.Fatal(err)
	}
	a.AddPeer(b.ID, []string{urlOfB})
	b.AddPeer(a.ID, []string{urlOfA})
	for {
		r, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		var e status.Event
		if err := json.Unmarshal([]byte(r.GetEventJson()), &e); err != nil || e.Member != 0xa {
			t.Fatalf("Recv() = %v, %v, want an event of member a", r, err)
		}
		if r.GetMissed() > 0 || e.Number != before.GetLastEvent()+1 {
			t.Fatalf("Recv() = %v, want the event after number %d", r, before.GetLastEvent())
		}
		before.LastEvent++
		if e.Peer == fabric.MemberID(b.ID) && e.Route != nil && e.Route.To == mesh.FabricStream {
			break
		}
	}
	cancel()
	if _, err := drain(stream); grpcstatus.Code(err) != codes.Canceled {
		t.Errorf("Recv() after cancel = %v, want Canceled", err)
	}
}

func drain(stream grpc.ServerStreamingClient[adminpb.WatchResponse]) (n int, err error) {
	for ; err == nil; n++ {
		_, err = stream.Recv()
	}
	return n, err
}

func TestWatchRejectsFutureEventNumber(t *testing.T) {
	client := adminpb.NewAdminClient(serve(t, startServer(t, 0xa), Authorizer{}))
	stream, err := client.Watch(t.Context(), &adminpb.WatchRequest{After: 1000})
	if err == nil {
		_, err = stream.Recv()
	}
	if grpcstatus.Code(err) != codes.OutOfRange || !strings.Contains(err.Error(), "was restarted") {
		t.Errorf("Watch from a future event = %v, want OutOfRange", err)
	}
}

// A client that has reached its own limit must not block other clients.
func TestWatchersAreLimitedPerClientAndInTotal(t *testing.T) {
	server := startServer(t, 0xa)
	watch := func(client string) error {
		auth := Authorizer{Read: func(context.Context) (string, error) { return client, nil }}
		stream, err := adminpb.NewAdminClient(serve(t, server, auth)).Watch(t.Context(), &adminpb.WatchRequest{After: 1000})
		if err == nil {
			_, err = stream.Recv() // A watcher within the limits fails with OutOfRange.
		}
		return err
	}
	held := func(client string, n int) {
		for range n {
			if err := server.watchers.Acquire(client); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { server.watchers.Release(client) })
		}
	}
	held("127.0.0.1", maxWatchersPerClient)
	if err := watch(""); grpcstatus.Code(err) != codes.ResourceExhausted {
		t.Errorf("Watch over the limit of an address = %v, want ResourceExhausted", err)
	}
	held("user alice", maxWatchersPerClient)
	if err := watch("alice"); grpcstatus.Code(err) != codes.ResourceExhausted {
		t.Errorf("Watch over the limit of a user = %v, want ResourceExhausted", err)
	}
	if err := watch("bob"); grpcstatus.Code(err) != codes.OutOfRange {
		t.Errorf("Watch by a user without watchers = %v, want OutOfRange", err)
	}
	for i := 2 * maxWatchersPerClient; i < maxWatchers; i++ {
		held(fmt.Sprint("client ", i), 1)
	}
	if err := watch("bob"); grpcstatus.Code(err) != codes.ResourceExhausted {
		t.Errorf("Watch over the total limit = %v, want ResourceExhausted", err)
	}
	if used := server.watchers.InUse(); used != maxWatchers {
		t.Errorf("watcher count = %d, want %d", used, maxWatchers)
	}
}

func TestClientIsIdentifiedByUserOrAddress(t *testing.T) {
	for addr, want := range map[string]string{
		"10.1.2.3:77": "10.1.2.3", "[::ffff:10.1.2.3]:77": "10.1.2.3", "[2001:db8:1:2:3::4]:77": "2001:db8:1:2::/64", "@": "local",
	} {
		ctx := peer.NewContext(t.Context(), &peer.Peer{Addr: stringAddr(addr)})
		if got := clientOf(ctx, ""); got != want {
			t.Errorf("clientOf(%s) = %s, want %s", addr, got, want)
		}
		if got := clientOf(ctx, "alice"); got != "user alice" {
			t.Errorf("clientOf(%s, alice) = %s, want user alice", addr, got)
		}
	}
}

// stringAddr is a net.Addr with a fixed string form.
type stringAddr string

func (stringAddr) Network() string  { return "tcp" }
func (a stringAddr) String() string { return string(a) }

func TestQueriesRequireReadPermission(t *testing.T) {
	client := adminpb.NewAdminClient(serve(t, startServer(t, 0xa), Authorizer{Read: func(context.Context) (string, error) {
		return "", grpcstatus.Error(codes.Unauthenticated, "no credentials")
	}}))
	if _, err := client.State(t.Context(), &adminpb.StateRequest{}); grpcstatus.Code(err) != codes.Unauthenticated {
		t.Errorf("State() = %v, want Unauthenticated", err)
	}
	if _, err := client.Revisions(t.Context(), &adminpb.RevisionsRequest{}); grpcstatus.Code(err) != codes.Unauthenticated {
		t.Errorf("Revisions() = %v, want Unauthenticated", err)
	}
	stream, err := client.Watch(t.Context(), &adminpb.WatchRequest{})
	if err == nil {
		_, err = stream.Recv()
	}
	if grpcstatus.Code(err) != codes.Unauthenticated {
		t.Errorf("Watch() = %v, want Unauthenticated", err)
	}
}

// SetElections requires write permission, a valid mode, and Config.Members. If
// any of these is missing, no transport changes its mode.
func TestSetElectionsChangesNothingOnError(t *testing.T) {
	tr := &transport.Transport{ID: 0xc, ClusterID: 7, Raft: noRaft{}, Config: transport.Config{
		Network:       mesh.Config{Fabrics: []string{mesh.FabricStream}},
		RequireFabric: true, Elections: transport.ElectionsObserve,
		Members: func() transport.Members { return transport.Members{Voters: []fabric.MemberID{0xc}} },
	}}
	if err := tr.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(tr.Stop)
	served := func(auth func(context.Context) error) adminpb.AdminClient {
		return adminpb.NewAdminClient(serve(t, NewServer(tr), Authorizer{Write: auth}))
	}
	set := func(c adminpb.AdminClient, mode string) (*adminpb.SetElectionsResponse, error) {
		return c.SetElections(t.Context(), &adminpb.SetElectionsRequest{Mode: mode})
	}
	free := served(func(context.Context) error { return nil })
	if _, err := set(served(nil), "on"); grpcstatus.Code(err) != codes.PermissionDenied ||
		!strings.Contains(err.Error(), "listen-client-urls") {
		t.Errorf("SetElections without Authorizer.Write = %v, want PermissionDenied", err)
	}
	if _, err := set(served(func(context.Context) error { return grpcstatus.Error(codes.PermissionDenied, "access denied") }),
		"on"); grpcstatus.Code(err) != codes.PermissionDenied {
		t.Errorf("SetElections denied by Authorizer.Write = %v, want PermissionDenied", err)
	}
	if _, err := set(free, "perhaps"); grpcstatus.Code(err) != codes.InvalidArgument ||
		!strings.Contains(err.Error(), "off, observe or on") {
		t.Errorf("SetElections with an unknown mode = %v, want InvalidArgument", err)
	}
	if got := tr.State().Elections.ConfiguredMode; got != "observe" {
		t.Errorf("mode after rejected calls = %s, want observe", got)
	}
	if r, err := set(free, "on"); err != nil || r.GetMember() != "c" || tr.State().Elections.ConfiguredMode != "on" {
		t.Errorf("%v, %v, %+v", r, err, tr.State().Elections)
	}
	other := serve(t, startServer(t, 0xa), Authorizer{Write: func(context.Context) error { return nil }})
	if _, err := set(adminpb.NewAdminClient(other), "observe"); grpcstatus.Code(err) != codes.FailedPrecondition ||
		!strings.Contains(err.Error(), "member 10") {
		t.Errorf("SetElections with a transport without Config.Members = %v, want FailedPrecondition", err)
	}
	if got := tr.State().Elections.ConfiguredMode; got != "on" {
		t.Errorf("mode of the other member after the failed call = %s, want on", got)
	}
}

func TestConcurrentQueriesAreLimited(t *testing.T) {
	server := startServer(t, 0xa)
	client := adminpb.NewAdminClient(serve(t, server, Authorizer{}))
	for range maxQueriesPerClient {
		if err := server.queries.Acquire("127.0.0.1"); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { server.queries.Release("127.0.0.1") })
	}

	if _, err := client.State(t.Context(), &adminpb.StateRequest{}); grpcstatus.Code(err) != codes.ResourceExhausted {
		t.Errorf("State() = %v, want ResourceExhausted", err)
	}
}

func TestAnonymousWatchEndsWhenAuthenticationIsEnabled(t *testing.T) {
	var enabled atomic.Bool
	client := adminpb.NewAdminClient(serve(t, startServer(t, 0xa), Authorizer{Read: func(context.Context) (string, error) {
		if enabled.Swap(true) {
			return "", grpcstatus.Error(codes.Unauthenticated, "no credentials")
		}
		return "", nil
	}}))

	ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
	defer cancel()
	stream, err := client.Watch(ctx, &adminpb.WatchRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Recv(); grpcstatus.Code(err) != codes.Unauthenticated {
		t.Errorf("Watch() = %v, want Unauthenticated", err)
	}
}

// A client that calls Status expects the state as protobuf, and would take any other answer for a
// member without a transport.
func TestNoCallIsNamedStatus(t *testing.T) {
	for _, m := range adminpb.Admin_ServiceDesc.Methods {
		if m.MethodName == "Status" {
			t.Error("the service has a call named Status")
		}
	}
}
