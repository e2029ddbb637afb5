package dashboard

import (
	"context"
	"errors"
	"fmt"
	"strconv"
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
}

const (
	serverDV    = "etcd-dv"
	serverOff   = "etcd-dv, transport off"
	serverStock = "stock etcd"
)

// statusTimeout is how long a poll waits for etcd's own calls once the member has reported its health.
const statusTimeout = PollInterval / 2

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
	conn       *grpc.ClientConn
	round      int
	lastStatus *etcdserverpb.StatusResponse

	// The watch and the scrape run in the background, at most one of each at a time.
	background sync.WaitGroup
	watching   atomic.Bool
	scraping   atomic.Bool
	metrics    atomic.Pointer[metrics]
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
	defer c.background.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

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
			defer c.conn.Close()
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
	r.state, err = c.adminState(call)
	canWatch := err == nil
	isStock := grpcstatus.Code(err) == codes.Unimplemented

	if err := c.pollEtcd(call, r); err != nil {
		return nil, c.explain(call, err)
	}

	switch {
	case isStock:
		r.server = serverStock
	case canWatch:
		r.setState(*r.state)
	default:
		// Fall back to HTTP, because learners refuse gRPC calls.
		if states, err := c.client.DebugStatus(call, c.endpoint); err == nil {
			r.setState(states...)
		}
	}

	// The watch and the scrape outlive this poll, so they do not get its deadline.
	if canWatch && r.state != nil {
		c.startOnce(&c.watching, func() { c.watch(ctx) })
	}
	if round != c.round {
		c.round = round
		c.startOnce(&c.scraping, func() { c.scrape(ctx) })
	}

	r.metrics = c.metrics.Load()
	return r, call.Err()
}

// startOnce runs f in the background, unless running says that an earlier call has not returned.
func (c *session) startOnce(running *atomic.Bool, f func()) {
	if running.Swap(true) {
		return
	}

	c.background.Go(func() {
		defer running.Store(false)
		f()
	})
}

func (c *session) adminState(ctx context.Context) (*status.Member, error) {
	answer, err := adminpb.NewAdminClient(c.conn).State(ctx, &adminpb.StateRequest{})
	if err != nil {
		return nil, err
	}

	state, err := adminclient.DecodeState(answer)
	if err != nil {
		return nil, err
	}
	return &state, nil
}

// setState keeps the state that belongs to the reporting member, and notes the kind of its server.
func (r *report) setState(states ...status.Member) {
	r.server = serverOff
	r.state = nil
	for i := range states {
		if states[i].Member.String() == r.id() {
			r.server = serverDV
			r.state = &states[i]
		}
	}
}

// pollEtcd adds etcd's member list and status to r. etcd's Status call blocks while the member's disk
// hangs or it defragments. If r includes the member's health, that takes the place of a late answer.
func (c *session) pollEtcd(ctx context.Context, r *report) (err error) {
	if r.hasHealth() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, statusTimeout)
		defer cancel()
	}

	// A learner refuses this call, and its report then has no members.
	list, _ := etcdserverpb.NewClusterClient(c.conn).MemberList(ctx, &etcdserverpb.MemberListRequest{})
	r.members = list.GetMembers()

	r.status, err = etcdserverpb.NewMaintenanceClient(c.conn).Status(ctx, &etcdserverpb.StatusRequest{})
	if r.hasHealth() && grpcstatus.Code(err) == codes.DeadlineExceeded {
		r.status, err = statusFromHealth(r.state, c.lastStatus)
	}
	c.lastStatus = r.status
	return err
}

// statusFromHealth derives etcd's status from a state that includes health. What the state lacks is taken
// from the last status, which may be nil.
func statusFromHealth(state *status.Member, last *etcdserverpb.StatusResponse) (*etcdserverpb.StatusResponse, error) {
	cluster, err := strconv.ParseUint(state.Cluster, 16, 64)
	if err != nil {
		return nil, fmt.Errorf("invalid cluster ID: %w", err)
	}

	return &etcdserverpb.StatusResponse{
		Header:           &etcdserverpb.ResponseHeader{ClusterId: cluster, MemberId: uint64(state.Member)},
		Leader:           uint64(state.Health.Leader),
		RaftTerm:         max(state.Health.Term, last.GetRaftTerm()),
		RaftAppliedIndex: last.GetRaftAppliedIndex(),
		Version:          last.GetVersion(),
		DbSize:           last.GetDbSize(),
		Errors:           last.GetErrors(),
	}, nil
}

// scrape replaces c.metrics, and passes the writes since the previous reading to the model. It runs in
// the background because etcd's collectors block under the same conditions as its Status call.
func (c *session) scrape(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, reportTTL)
	defer cancel()

	var current *metrics
	if page, err := c.client.Get(ctx, c.endpoint, "/metrics"); err == nil {
		current = parseMetrics(page)
	}

	if before := c.metrics.Load(); before != nil && current != nil {
		w := current.compareWith(before)
		c.mu.Lock()
		c.model.addWrites(c.endpoint, w)
		c.mu.Unlock()
	}
	c.metrics.Store(current)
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
