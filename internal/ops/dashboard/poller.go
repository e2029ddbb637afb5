package dashboard

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

// A report is the result of polling an endpoint once. Either err or status is set. The fields after
// status are optional.
type report struct {
	endpoint string
	at       time.Time
	err      error
	status   *etcdserverpb.StatusResponse
	members  []*etcdserverpb.Member // empty if the endpoint is a learner
	// server is the kind of server at the endpoint, or empty if unknown. The transport state is
	// available only for serverDV, which is etcd-dv.
	server  string
	state   *status.Member
	metrics *metrics
	writes  *writes // writes of the last round; set in only one report per round
}

const (
	serverDV    = "etcd-dv"
	serverOff   = "etcd-dv, transport off"
	serverStock = "stock etcd"
)

var errLoginRequired = errors.New("authentication is required")

// A poller polls one endpoint each time it is woken. Dashboard.run starts and stops it.
type poller struct {
	*Dashboard
	endpoint string
	wake     chan int // carries the round number; metrics are read once per round
	stop     context.CancelFunc
}

// A session is a poller's connection to an endpoint. It ends at the first failure, so that no state
// carries over to a new connection or a restarted member.
type session struct {
	*poller
	conn     *grpc.ClientConn
	watching atomic.Bool
	watcher  sync.WaitGroup
	round    int
	metrics  *metrics
}

func (d *Dashboard) startPoller(ctx context.Context, endpoint string) *poller {
	ctx, stop := context.WithCancel(ctx)
	s := &poller{Dashboard: d, endpoint: endpoint, wake: make(chan int, 1), stop: stop}
	d.running.Go(func() {
		for ctx.Err() == nil {
			// A session first waits to be woken, so a failing endpoint does not make this loop spin.
			err := s.session(ctx)
			if ctx.Err() == nil {
				s.submit(&report{err: err})
			}
		}
	})
	return s
}

func (s *poller) submit(r *report) {
	s.mu.Lock()
	defer s.mu.Unlock()

	r.endpoint = s.endpoint
	r.at = time.Now()
	s.model.report(r)
}

func (s *poller) session(ctx context.Context) error {
	c := &session{poller: s, round: -1}
	defer c.watcher.Wait()
	for {
		var round int
		select {
		case round = <-s.wake:
		case <-ctx.Done():
			return ctx.Err()
		}

		if c.conn == nil {
			conn, err := s.client.Dial(s.endpoint)
			if err != nil {
				return err
			}
			c.conn = conn
			defer c.conn.Close() // also stops the event watcher
		}

		r, err := c.poll(ctx, round)
		if err != nil {
			return err
		}
		s.submit(r)
	}
}

func (c *session) poll(ctx context.Context, round int) (r *report, err error) {
	c.mu.Lock()
	ctx = adminclient.WithToken(ctx, c.token)
	c.mu.Unlock()
	call, cancel := context.WithTimeout(ctx, c.client.Timeout)
	defer cancel()

	r = &report{}
	r.status, err = etcdserverpb.NewMaintenanceClient(c.conn).Status(call, &etcdserverpb.StatusRequest{})
	if err != nil {
		return nil, c.explain(call, err)
	}

	// A learner refuses this call, and its report then has no members.
	list, _ := etcdserverpb.NewClusterClient(c.conn).MemberList(call, &etcdserverpb.MemberListRequest{})
	r.members = list.GetMembers()

	// The watch outlives this poll, so it does not get the poll's deadline.
	if canWatch := c.pollTransport(call, r); canWatch {
		c.startWatch(ctx)
	}

	if round != c.round {
		c.round = round
		r.writes = c.pollMetrics(call)
	}
	r.metrics = c.metrics
	return r, call.Err()
}

// startWatch starts to watch the member's events, unless a watch is running.
func (c *session) startWatch(ctx context.Context) {
	if running := c.watching.Swap(true); running {
		return
	}

	c.watcher.Go(func() {
		defer c.watching.Store(false)
		c.watch(ctx)
	})
}

// pollMetrics replaces c.metrics. It returns the writes since the previous reading, or nil if either
// reading failed.
func (c *session) pollMetrics(ctx context.Context) *writes {
	before := c.metrics
	c.metrics = nil
	if page, err := c.client.Get(ctx, c.endpoint, "/metrics"); err == nil {
		c.metrics = parseMetrics(page)
	}

	if before == nil || c.metrics == nil {
		return nil
	}
	return c.metrics.compareWith(before)
}

// pollTransport adds the kind of server and its transport state to r. It reports whether the
// endpoint can stream events.
func (c *session) pollTransport(ctx context.Context, r *report) (events bool) {
	var states []status.Member
	answer, err := adminpb.NewAdminClient(c.conn).State(ctx, &adminpb.StateRequest{})
	if err == nil {
		var m status.Member
		m, err = adminclient.DecodeState(answer)
		states = append(states, m)
	}
	if grpcstatus.Code(err) == codes.Unimplemented {
		r.server = serverStock
		return false
	}

	events = err == nil
	if !events {
		// Fall back to HTTP, because learners refuse gRPC calls.
		states, err = c.client.DebugStatus(ctx, c.endpoint)
		if err != nil {
			return false
		}
	}

	r.server = serverOff
	for i := range states {
		if states[i].Member.String() == r.id() {
			r.server = serverDV
			r.state = &states[i]
		}
	}
	return events && r.state != nil
}

var errNotClientURL = errors.New(
	"the endpoint does not serve the etcd client API: use one of the member's --listen-client-urls")

// explain converts an error from etcd's Status call into one that suggests a fix.
func (c *session) explain(ctx context.Context, err error) error {
	switch code := grpcstatus.Code(err); {
	case code == codes.Unauthenticated, errors.Is(rpctypes.Error(err), rpctypes.ErrUserEmpty):
		if c.client.User == "" {
			return fmt.Errorf("%w: pass --user", errLoginRequired)
		}
		trySend(c.needLogin, struct{}{})
		return errLoginRequired
	case code == codes.DeadlineExceeded:
		return adminclient.WithHint(context.DeadlineExceeded)
	case code == codes.Unimplemented:
		return errNotClientURL
	case code == codes.Unavailable:
		// An HTTP request yields a more specific error than gRPC does.
		if _, why := c.client.Get(ctx, c.endpoint, "/version"); why != nil && !errors.Is(why, adminclient.ErrNotFound) {
			return why
		}

		// The endpoint serves HTTP but not gRPC, as a peer URL does.
		if strings.Contains(err.Error(), "server preface") {
			return errNotClientURL
		}
	}
	return errors.New(grpcstatus.Convert(err).Message())
}

// watch passes the member's buffered events and all later ones to the model, which ignores
// duplicates. It returns at the first error, and the next poll starts it again.
func (c *session) watch(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := adminpb.NewAdminClient(c.conn).Watch(ctx, &adminpb.WatchRequest{})
	if err != nil {
		return
	}

	tracker := new(electionTracker)
	for {
		r, err := stream.Recv()
		if err != nil {
			return
		}
		e, err := adminclient.DecodeEvent(r)
		if err != nil {
			return
		}

		if e != nil {
			c.mu.Lock()
			c.model.event(tracker, e)
			c.mu.Unlock()
		}
	}
}

// login tries each endpoint until one returns a token or rejects the credentials.
func (d *Dashboard) login(ctx context.Context) {
	d.mu.Lock()
	endpoints := d.model.endpoints()
	d.mu.Unlock()

	for _, endpoint := range endpoints {
		conn, err := d.client.Dial(endpoint)
		if err != nil {
			continue
		}
		call, cancel := context.WithTimeout(ctx, d.client.Timeout)
		token, err := d.client.Login(call, conn)
		cancel()
		conn.Close()

		if token != "" || errors.Is(err, adminclient.ErrLogin) {
			d.mu.Lock()
			defer d.mu.Unlock()
			d.token = token
			d.model.loginError = err
			d.model.pollNow = true
			return
		}
	}
}
