package admin

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/peer"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

// waitTimeout bounds what a test waits for; nothing is timed.
const waitTimeout = 30 * time.Second

// fill sets every field of v, however deep, to something that is not zero; n
// makes each value another one.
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

// Whatever a state holds arrives: a field that is added to it and forgotten here
// fails this test.
func TestStateRoundTripsThroughProto(t *testing.T) {
	var s raftdv.State
	fill(reflect.ValueOf(&s).Elem(), new(int))
	if got := StateFromProto(StateToProto(&s)); !reflect.DeepEqual(got, s) {
		t.Errorf("got\n%+v\nwant\n%+v", got, s)
	}
	m := StateToProto(&s)
	m.Peers[1].Links[1].Lanes[1].CreditBytes = 0 // as if it had been forgotten
	if got := StateFromProto(m); reflect.DeepEqual(got, s) {
		t.Error("negative control: a lost field is not noticed")
	}
	empty := StateFromProto(StateToProto(&raftdv.State{}))
	if empty.Peers == nil || empty.Fabrics == nil || empty.ClusterFeatures == nil {
		t.Errorf("empty lists are nil, JSON would say null: %+v", empty)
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

// serveHandler serves Handler as a listener of metrics does, and dials it.
func serveHandler(t *testing.T, useTLS bool) *grpc.ClientConn {
	t.Helper()
	return serve(t, Authorizer{}, useTLS)
}

func serve(t *testing.T, auth Authorizer, useTLS bool) *grpc.ClientConn {
	t.Helper()
	mux, api := http.NewServeMux(), Handler(auth)
	for _, p := range Paths() {
		mux.Handle(p, api)
	}
	s := httptest.NewUnstartedServer(mux)
	s.Config.Protocols = new(http.Protocols)
	s.Config.Protocols.SetHTTP1(true)
	s.Config.Protocols.SetHTTP2(true)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	creds := insecure.NewCredentials()
	if useTLS {
		s.EnableHTTP2 = true
		s.StartTLS()
		creds = credentials.NewTLS(&tls.Config{InsecureSkipVerify: true})
	} else {
		s.Start()
	}
	t.Cleanup(s.Close)
	conn, err := grpc.NewClient("passthrough:///"+s.Listener.Addr().String(), grpc.WithTransportCredentials(creds))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// startMember runs a transport without peers, and the server of its peer URL.
func startMember(t *testing.T, id types.ID) (*raftdv.Transport, string) {
	t.Helper()
	tr := &raftdv.Transport{ID: id, ClusterID: 7, Raft: noRaft{}, Config: raftdv.Config{RequireFabric: true, Fabrics: []string{raftdv.FabricStream}}}
	if err := tr.Start(); err != nil {
		t.Fatal(err)
	}
	s := httptest.NewServer(tr.Handler())
	t.Cleanup(func() { tr.Stop(); s.CloseClientConnections(); s.Close() })
	return tr, s.URL
}

func TestStatusListsAllTransports(t *testing.T) {
	for _, useTLS := range []bool{false, true} {
		t.Run(fmt.Sprintf("tls=%v", useTLS), func(t *testing.T) {
			conn := serveHandler(t, useTLS)
			startMember(t, 0xb)
			startMember(t, 0xa)
			r, err := adminpb.NewAdminClient(conn).Status(t.Context(), &adminpb.StatusRequest{})
			if err != nil {
				t.Fatal(err)
			}
			if len(r.GetMembers()) != 2 || r.GetMembers()[0].GetMember() != "a" || r.GetMembers()[1].GetCluster() != "7" {
				t.Errorf("got %v", r)
			}
			h, err := healthpb.NewHealthClient(conn).Check(t.Context(), &healthpb.HealthCheckRequest{Service: "raftdv.v1.Admin"})
			if err != nil || h.GetStatus() != healthpb.HealthCheckResponse_SERVING {
				t.Errorf("health: %v, %v", h, err)
			}
		})
	}
}

// Reflection lists the service, so that generic clients can call it.
func TestReflectionListsAdminService(t *testing.T) {
	stream, err := reflectionpb.NewServerReflectionClient(serveHandler(t, false)).ServerReflectionInfo(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	ask := &reflectionpb.ServerReflectionRequest{MessageRequest: &reflectionpb.ServerReflectionRequest_ListServices{}}
	if err := stream.Send(ask); err != nil {
		t.Fatal(err)
	}
	r, err := stream.Recv()
	if err != nil || !strings.Contains(r.String(), "raftdv.v1.Admin") {
		t.Errorf("got %v, %v", r, err)
	}
}

func TestWatchStreamsEventsInOrder(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	client := adminpb.NewAdminClient(serveHandler(t, false))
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
			t.Fatalf("got %v after event %d", r, before.GetLastEvent())
		}
		before.LastEvent++
		if e.GetMember() == "a" && e.GetPeer() == b.ID.String() && e.GetRoute().GetTo() == raftdv.FabricStream {
			break
		}
	}
	cancel()
	if _, err := drain(stream); status.Code(err) != codes.Canceled {
		t.Errorf("the end is %v", err)
	}
}

func drain(stream grpc.ServerStreamingClient[adminpb.WatchResponse]) (n int, err error) {
	for ; err == nil; n++ {
		_, err = stream.Recv()
	}
	return n, err
}

func TestWatchRejectsFutureEventNumber(t *testing.T) {
	client := adminpb.NewAdminClient(serveHandler(t, false))
	stream, err := client.Watch(t.Context(), &adminpb.WatchRequest{After: raftdv.LastEvent() + 1000})
	if err == nil {
		_, err = stream.Recv()
	}
	if status.Code(err) != codes.OutOfRange || !strings.Contains(err.Error(), "was restarted") {
		t.Errorf("an event of the future: %v", err)
	}
}

// TestWatchersAreLimitedPerClientAndInTotal: one client leaves room for others.
func TestWatchersAreLimitedPerClientAndInTotal(t *testing.T) {
	watch := func(client string) error {
		auth := Authorizer{Read: func(context.Context) (string, error) { return client, nil }}
		stream, err := adminpb.NewAdminClient(serve(t, auth, false)).Watch(t.Context(), &adminpb.WatchRequest{After: raftdv.LastEvent() + 1000})
		if err == nil {
			_, err = stream.Recv() // with room for it, it is told that there is no such event
		}
		return err
	}
	held := func(client string, n int) {
		for range n {
			if err := watchers.acquire(client); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { watchers.release(client) })
		}
	}
	held("127.0.0.1", maxWatchersPerClient)
	if err := watch(""); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("one watcher too many of an address: %v", err)
	}
	held("user alice", maxWatchersPerClient)
	if err := watch("alice"); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("one watcher too many of a user: %v", err)
	}
	if err := watch("bob"); status.Code(err) != codes.OutOfRange {
		t.Errorf("a user who has none: %v", err)
	}
	for i := 2 * maxWatchersPerClient; i < maxWatchers; i++ {
		held(fmt.Sprint("somebody ", i), 1)
	}
	if err := watch("bob"); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("one watcher too many in all: %v", err)
	}
	if watchers.total != maxWatchers || watchers.perClient["user bob"] != 0 {
		t.Errorf("%d watchers are counted, want %d; %v", watchers.total, maxWatchers, watchers.perClient)
	}
}

func TestClientIsIdentifiedByUserOrAddress(t *testing.T) {
	for addr, want := range map[string]string{
		"10.1.2.3:77": "10.1.2.3", "[::ffff:10.1.2.3]:77": "10.1.2.3", "[2001:db8:1:2:3::4]:77": "2001:db8:1:2::/64", "@": "local",
	} {
		ctx := peer.NewContext(t.Context(), &peer.Peer{Addr: stringAddr(addr)})
		if got := clientOf(ctx, ""); got != want {
			t.Errorf("%s is client %s, want %s", addr, got, want)
		}
		if got := clientOf(ctx, "alice"); got != "user alice" {
			t.Errorf("alice at %s is client %s", addr, got)
		}
	}
}

// stringAddr is an address.
type stringAddr string

func (stringAddr) Network() string  { return "tcp" }
func (a stringAddr) String() string { return string(a) }

// TestStatusAndWatchRequireReadPermission: who may not read learns nothing, by Status or Watch.
func TestStatusAndWatchRequireReadPermission(t *testing.T) {
	client := adminpb.NewAdminClient(serve(t, Authorizer{Read: func(context.Context) (string, error) {
		return "", status.Error(codes.Unauthenticated, "who are you?")
	}}, false))
	if _, err := client.Status(t.Context(), &adminpb.StatusRequest{}); status.Code(err) != codes.Unauthenticated {
		t.Errorf("Status: %v", err)
	}
	stream, err := client.Watch(t.Context(), &adminpb.WatchRequest{})
	if err == nil {
		_, err = stream.Recv()
	}
	if status.Code(err) != codes.Unauthenticated {
		t.Errorf("Watch: %v", err)
	}
}

// A caller that speaks HTTP/1.1 is told what is wrong.
func TestHTTP1IsRefused(t *testing.T) {
	s := httptest.NewServer(Handler(Authorizer{}))
	t.Cleanup(s.Close)
	r, err := http.Post(s.URL+Paths()[0]+"Status", "application/grpc", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	if text, _ := io.ReadAll(r.Body); r.StatusCode == http.StatusOK || !strings.Contains(string(text), "HTTP/2") {
		t.Errorf("got %s %q", r.Status, text)
	}
}

// SetElections needs somebody who permits it, a mode that exists, and members
// that know their voters; otherwise it changes nothing.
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
	tr := &raftdv.Transport{ID: 0xc, ClusterID: 7, Raft: noRaft{}, Config: raftdv.Config{
		RequireFabric: true, Fabrics: []string{raftdv.FabricStream}, Elections: raftdv.ElectionsObserve,
		Members: func() raftdv.Members { return raftdv.Members{Voters: []fabric.MemberID{0xc}} },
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
		t.Errorf("nobody permits it: %v", err)
	}
	if _, err := set(served(func(context.Context) error { return status.Error(codes.PermissionDenied, "not you") }), "on"); status.Code(err) != codes.PermissionDenied {
		t.Errorf("somebody forbids it: %v", err)
	}
	if _, err := set(free, "perhaps"); status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "off, observe or on") {
		t.Errorf("a mode that is none: %v", err)
	}
	if got := tr.State().Elections.ConfiguredMode; got != "observe" {
		t.Errorf("a refused call has set %s", got)
	}
	if r, err := set(free, "on"); err != nil || len(r.GetMembers()) != 1 || r.GetMembers()[0] != "c" || tr.State().Elections.ConfiguredMode != "on" {
		t.Errorf("%v, %v, %+v", r, err, tr.State().Elections)
	}
	startMember(t, 0xa)
	if _, err := set(free, "observe"); status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "member a") {
		t.Errorf("a member that does not know its voters: %v", err)
	}
	if got := tr.State().Elections.ConfiguredMode; got != "on" {
		t.Errorf("a call that failed has set %s at another member", got)
	}
}
