package admin

import (
	"context"
	"fmt"
	"net"
	"net/http/httptest"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/transport"
	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

// fill recursively sets every field of v to a non-zero value. It increments n so that the values
// differ.
func fill(v reflect.Value, n *int) {
	*n++
	switch v.Kind() {
	case reflect.String:
		v.SetString(fmt.Sprintf("text %d", *n))
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int64:
		v.SetInt(int64(*n))
	case reflect.Uint64:
		v.SetUint(uint64(*n))
	case reflect.Float64:
		v.SetFloat(float64(*n) + 0.5)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), n)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 2, 2))
		for i := range 2 {
			fill(v.Index(i), n)
		}
	case reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(key, n)
		fill(value, n)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[time.Time]() {
			v.Set(reflect.ValueOf(time.Date(2026, 1, 1, 0, 0, *n, *n, time.UTC)))
			return
		}
		for _, field := range v.Fields() {
			fill(field, n)
		}
	default:
		panic("no value for " + v.Type().String())
	}
}

// This test fails if a field is added to raftdv.State but not to the conversion functions.
func TestStateRoundTripsThroughProto(t *testing.T) {
	var s raftdv.State
	fill(reflect.ValueOf(&s).Elem(), new(int))
	if got := StateFromProto(StateToProto(&s)); !reflect.DeepEqual(got, s) {
		t.Errorf("got\n%+v\nwant\n%+v", got, s)
	}
	m := StateToProto(&s)
	m.Peers[1].Links[1].Lanes[1].CreditBytes = 0 // simulate a field that is not converted
	if got := StateFromProto(m); reflect.DeepEqual(got, s) {
		t.Error("negative control: the comparison did not detect a dropped field")
	}
	empty := StateFromProto(StateToProto(&raftdv.State{}))
	if empty.Peers == nil || empty.Fabrics == nil || empty.ClusterFeatures == nil {
		t.Errorf("empty lists were converted to nil, which JSON encodes as null: %+v", empty)
	}
}

func TestEventRoundTripsThroughProto(t *testing.T) {
	for _, e := range []raftdv.Event{
		{Route: &raftdv.RouteEvent{}}, {Link: &raftdv.LinkEvent{}}, {Activity: &raftdv.ActivityEvent{}}, {Election: &raftdv.ElectionEvent{}},
		{Rollback: &raftdv.RollbackEvent{}},
	} {
		v := reflect.ValueOf(&e).Elem()
		for _, f := range v.Fields() {
			if f.Kind() != reflect.Pointer || !f.IsNil() {
				fill(f, new(int))
			}
		}
		if got := EventFromProto(EventToProto(&e)); !reflect.DeepEqual(got, e) {
			t.Errorf("got %+v, want %+v", got, e)
		}
	}
}

// serve serves the admin API, and returns a connection to it.
func serve(t *testing.T, auth Authorizer) *grpc.ClientConn {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer(grpc.WaitForHandlers(true))
	Register(s, auth)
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
	tr := &transport.Transport{ID: id, ClusterID: 7, Raft: noRaft{}, Config: transport.Config{RequireFabric: true, Fabrics: []string{transport.FabricStream}}}
	if err := tr.Start(); err != nil {
		t.Fatal(err)
	}
	s := httptest.NewServer(tr.Handler())
	t.Cleanup(func() { tr.Stop(); s.CloseClientConnections(); s.Close() })
	return tr, s.URL
}

func TestStatusListsAllTransports(t *testing.T) {
	conn := serve(t, Authorizer{})
	startMember(t, 0xb)
	startMember(t, 0xa)

	r, err := adminpb.NewAdminClient(conn).Status(t.Context(), &adminpb.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if len(r.GetMembers()) != 2 || r.GetMembers()[0].GetMember() != "a" || r.GetMembers()[1].GetCluster() != "7" {
		t.Errorf("Status() = %v, want members a and b of cluster 7", r)
	}
}

func TestWatchStreamsEventsInOrder(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
	defer cancel()
	client := adminpb.NewAdminClient(serve(t, Authorizer{}))
	a, urlOfA := startMember(t, 0xa)
	b, urlOfB := startMember(t, 0xb)
	before, err := client.Status(ctx, &adminpb.StatusRequest{})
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
		e := r.GetEvent()
		if r.GetMissed() > 0 || e.GetNumber() != before.GetLastEvent()+1 {
			t.Fatalf("Recv() = %v, want the event after number %d", r, before.GetLastEvent())
		}
		before.LastEvent++
		if e.GetMember() == "a" && e.GetPeer() == b.ID.String() && e.GetRoute().GetTo() == transport.FabricStream {
			break
		}
	}
	cancel()
	if _, err := drain(stream); status.Code(err) != codes.Canceled {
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
	client := adminpb.NewAdminClient(serve(t, Authorizer{}))
	stream, err := client.Watch(t.Context(), &adminpb.WatchRequest{After: raftdv.LastEvent() + 1000})
	if err == nil {
		_, err = stream.Recv()
	}
	if status.Code(err) != codes.OutOfRange || !strings.Contains(err.Error(), "was restarted") {
		t.Errorf("Watch from a future event = %v, want OutOfRange", err)
	}
}

// A client that has reached its own limit must not block other clients.
func TestWatchersAreLimitedPerClientAndInTotal(t *testing.T) {
	watch := func(client string) error {
		auth := Authorizer{Read: func(context.Context) (string, error) { return client, nil }}
		stream, err := adminpb.NewAdminClient(serve(t, auth)).Watch(t.Context(), &adminpb.WatchRequest{After: raftdv.LastEvent() + 1000})
		if err == nil {
			_, err = stream.Recv() // A watcher within the limits fails with OutOfRange.
		}
		return err
	}
	held := func(client string, n int) {
		for range n {
			if err := watchers.Acquire(client); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { watchers.Release(client) })
		}
	}
	// A server releases a watcher some time after its client has gone.
	poll.Until(t, "the watchers of earlier tests are released", func() bool {
		return watchers.InUse() == 0
	})
	held("127.0.0.1", maxWatchersPerClient)
	if err := watch(""); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("Watch over the limit of an address = %v, want ResourceExhausted", err)
	}
	held("user alice", maxWatchersPerClient)
	if err := watch("alice"); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("Watch over the limit of a user = %v, want ResourceExhausted", err)
	}
	if err := watch("bob"); status.Code(err) != codes.OutOfRange {
		t.Errorf("Watch by a user without watchers = %v, want OutOfRange", err)
	}
	for i := 2 * maxWatchersPerClient; i < maxWatchers; i++ {
		held(fmt.Sprint("client ", i), 1)
	}
	if err := watch("bob"); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("Watch over the total limit = %v, want ResourceExhausted", err)
	}
	if used := watchers.InUse(); used != maxWatchers {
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
	client := adminpb.NewAdminClient(serve(t, Authorizer{Read: func(context.Context) (string, error) {
		return "", status.Error(codes.Unauthenticated, "no credentials")
	}}))
	if _, err := client.Status(t.Context(), &adminpb.StatusRequest{}); status.Code(err) != codes.Unauthenticated {
		t.Errorf("Status() = %v, want Unauthenticated", err)
	}
	if _, err := client.Revisions(t.Context(), &adminpb.RevisionsRequest{}); status.Code(err) != codes.Unauthenticated {
		t.Errorf("Revisions() = %v, want Unauthenticated", err)
	}
	stream, err := client.Watch(t.Context(), &adminpb.WatchRequest{})
	if err == nil {
		_, err = stream.Recv()
	}
	if status.Code(err) != codes.Unauthenticated {
		t.Errorf("Watch() = %v, want Unauthenticated", err)
	}
}

// SetElections requires write permission, a valid mode, and Config.Members at every transport. If
// any of these is missing, no transport changes its mode.
func TestSetElectionsChangesNothingOnError(t *testing.T) {
	served := func(auth func(context.Context) error) adminpb.AdminClient {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		s := grpc.NewServer()
		Register(s, Authorizer{Write: auth})
		go s.Serve(l)
		t.Cleanup(s.Stop)
		conn, err := grpc.NewClient("passthrough:///"+l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return adminpb.NewAdminClient(conn)
	}
	tr := &transport.Transport{ID: 0xc, ClusterID: 7, Raft: noRaft{}, Config: transport.Config{
		RequireFabric: true, Fabrics: []string{transport.FabricStream}, Elections: transport.ElectionsObserve,
		Members: func() transport.Members { return transport.Members{Voters: []fabric.MemberID{0xc}} },
	}}
	if err := tr.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(tr.Stop)
	set := func(c adminpb.AdminClient, mode string) (*adminpb.SetElectionsResponse, error) {
		return c.SetElections(t.Context(), &adminpb.SetElectionsRequest{Mode: mode})
	}
	free := served(func(context.Context) error { return nil })
	if _, err := set(served(nil), "on"); status.Code(err) != codes.PermissionDenied || !strings.Contains(err.Error(), "listen-client-urls") {
		t.Errorf("SetElections without Authorizer.Write = %v, want PermissionDenied", err)
	}
	if _, err := set(served(func(context.Context) error { return status.Error(codes.PermissionDenied, "access denied") }), "on"); status.Code(err) != codes.PermissionDenied {
		t.Errorf("SetElections denied by Authorizer.Write = %v, want PermissionDenied", err)
	}
	if _, err := set(free, "perhaps"); status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "off, observe or on") {
		t.Errorf("SetElections with an unknown mode = %v, want InvalidArgument", err)
	}
	if got := tr.State().Elections.ConfiguredMode; got != "observe" {
		t.Errorf("mode after rejected calls = %s, want observe", got)
	}
	if r, err := set(free, "on"); err != nil || len(r.GetMembers()) != 1 || r.GetMembers()[0] != "c" || tr.State().Elections.ConfiguredMode != "on" {
		t.Errorf("%v, %v, %+v", r, err, tr.State().Elections)
	}
	startMember(t, 0xa)
	if _, err := set(free, "observe"); status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "member a") {
		t.Errorf("SetElections with a transport without Config.Members = %v, want FailedPrecondition", err)
	}
	if got := tr.State().Elections.ConfiguredMode; got != "on" {
		t.Errorf("mode of the other member after the failed call = %s, want on", got)
	}
}

func TestConcurrentQueriesAreLimited(t *testing.T) {
	client := adminpb.NewAdminClient(serve(t, Authorizer{}))
	for range maxQueriesPerClient {
		if err := queries.Acquire("127.0.0.1"); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { queries.Release("127.0.0.1") })
	}

	if _, err := client.Status(t.Context(), &adminpb.StatusRequest{}); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("Status() = %v, want ResourceExhausted", err)
	}
}

func TestAnonymousWatchEndsWhenAuthenticationIsEnabled(t *testing.T) {
	var enabled atomic.Bool
	client := adminpb.NewAdminClient(serve(t, Authorizer{Read: func(context.Context) (string, error) {
		if enabled.Swap(true) {
			return "", status.Error(codes.Unauthenticated, "no credentials")
		}
		return "", nil
	}}))

	ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
	defer cancel()
	stream, err := client.Watch(ctx, &adminpb.WatchRequest{After: raftdv.LastEvent()})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Recv(); status.Code(err) != codes.Unauthenticated {
		t.Errorf("Watch() = %v, want Unauthenticated", err)
	}
}
