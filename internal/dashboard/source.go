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
	"google.golang.org/grpc/status"

	"github.com/raftdv/dv/internal/adminclient"
	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/admin"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

// A report is what an endpoint has answered. It has an err or a status; the rest may be missing.
type report struct {
	endpoint string
	at       time.Time
	err      error
	status   *etcdserverpb.StatusResponse
	members  []*etcdserverpb.Member // a learner does not tell them
	// program is what runs there, "" if that is not known. Only programDV has a state.
	program string
	state   *raftdv.State
	metrics *metrics
	writes  *writes // of the last round, once
}

const (
	programDV    = "etcd-dv"
	programOff   = "etcd-dv, transport off"
	programStock = "stock etcd"
)

var errNoLogin = errors.New("authentication is on, and the member wants a login")

// A source asks one endpoint whenever it is woken. The goroutine of run owns it.
type source struct {
	*Dashboard
	endpoint string
	wake     chan int // the round: metrics are read once in each
	stop     context.CancelFunc
}

// A session lasts until the endpoint fails to answer, so that nothing of a connection or process before is trusted.
type session struct {
	*source
	conn     *grpc.ClientConn
	watching atomic.Bool
	watcher  sync.WaitGroup
	round    int
	metrics  *metrics
}

func (d *Dashboard) startSource(ctx context.Context, endpoint string) *source {
	ctx, stop := context.WithCancel(ctx)
	s := &source{Dashboard: d, endpoint: endpoint, wake: make(chan int, 1), stop: stop}
	d.running.Go(func() {
		for ctx.Err() == nil {
			if err := s.session(ctx); ctx.Err() == nil {
				s.tell(&report{err: err})
			}
		}
	})
	return s
}

func (s *source) tell(r *report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r.endpoint, r.at = s.endpoint, time.Now()
	s.model.report(r)
}

func (s *source) session(ctx context.Context) error {
	c := &session{source: s, round: -1}
	defer c.watcher.Wait()
	for {
		var round int
		select {
		case round = <-s.wake:
		case <-ctx.Done():
			return ctx.Err()
		}
		if c.conn == nil {
			var err error
			if c.conn, err = s.asker.Dial(s.endpoint); err != nil {
				return err
			}
			defer c.conn.Close() // ends the watcher
		}
		r, err := c.poll(ctx, round)
		if err != nil {
			return err
		}
		s.tell(r)
	}
}

func (c *session) poll(ctx context.Context, round int) (r *report, err error) {
	c.mu.Lock()
	ctx = adminclient.WithToken(ctx, c.token)
	c.mu.Unlock()
	call, cancel := context.WithTimeout(ctx, c.asker.Timeout)
	defer cancel()
	r = &report{}
	if r.status, err = etcdserverpb.NewMaintenanceClient(c.conn).Status(call, &etcdserverpb.StatusRequest{}); err != nil {
		return nil, c.explain(call, err)
	}
	list, _ := etcdserverpb.NewClusterClient(c.conn).MemberList(call, &etcdserverpb.MemberListRequest{})
	r.members = list.GetMembers()
	if c.askTransport(call, r) && c.watching.CompareAndSwap(false, true) {
		c.watcher.Go(func() { c.watch(ctx); c.watching.Store(false) })
	}
	if round != c.round {
		before := c.metrics
		c.round, c.metrics = round, nil
		if page, err := c.asker.Get(call, c.endpoint, "/metrics"); err == nil {
			c.metrics = parseMetrics(page)
		}
		if before != nil && c.metrics != nil {
			r.writes = c.metrics.follow(before)
		}
	}
	r.metrics = c.metrics
	return r, call.Err()
}

// askTransport adds what runs there and what its transport knows, and reports whether there are events to watch.
func (c *session) askTransport(ctx context.Context, r *report) (events bool) {
	var states []raftdv.State
	answer, err := adminpb.NewAdminClient(c.conn).Status(ctx, &adminpb.StatusRequest{})
	for _, m := range answer.GetMembers() {
		states = append(states, admin.StateFromProto(m))
	}
	if status.Code(err) == codes.Unimplemented {
		r.program = programStock
		return false
	}
	if events = err == nil; !events { // a learner
		if states, err = c.asker.DebugStatus(ctx, c.endpoint); err != nil {
			return false
		}
	}
	r.program = programOff
	for i := range states {
		if states[i].Member == idText(r.status.GetHeader().GetMemberId()) {
			r.program, r.state = programDV, &states[i]
		}
	}
	return events && r.state != nil
}

var errNoClients = errors.New("it does not serve etcd's clients: give one of --listen-client-urls")

// explain says why etcd's Status has failed.
func (c *session) explain(ctx context.Context, err error) error {
	switch code := status.Code(err); {
	case code == codes.Unauthenticated, errors.Is(rpctypes.Error(err), rpctypes.ErrUserEmpty):
		if c.asker.User == "" {
			return fmt.Errorf("%w: give --user", errNoLogin)
		}
		offer(c.refused, struct{}{})
		return errNoLogin
	case code == codes.DeadlineExceeded:
		return adminclient.WithHint(context.DeadlineExceeded)
	case code == codes.Unimplemented:
		return errNoClients
	case code == codes.Unavailable: // gRPC tells less of why
		if _, why := c.asker.Get(ctx, c.endpoint, "/version"); why != nil && !errors.Is(why, adminclient.ErrNotFound) {
			return why
		}
		if strings.Contains(err.Error(), "server preface") { // HTTP without gRPC, as at a peer URL
			return errNoClients
		}
	}
	return errors.New(status.Convert(err).Message())
}

// watch hands over all events that the member still has, and those to come. The model takes none twice.
func (c *session) watch(ctx context.Context) {
	stream, err := adminpb.NewAdminClient(c.conn).Watch(ctx, &adminpb.WatchRequest{})
	for w := new(witness); err == nil; {
		var r *adminpb.WatchResponse
		if r, err = stream.Recv(); r.GetEvent() != nil {
			e := admin.EventFromProto(r.GetEvent())
			c.mu.Lock()
			c.model.event(w, &e)
			c.mu.Unlock()
		}
	}
}

// login tries the endpoints, until one gives a token or refuses the user.
func (d *Dashboard) login(ctx context.Context) {
	d.mu.Lock()
	endpoints := d.model.endpoints()
	d.mu.Unlock()
	for _, endpoint := range endpoints {
		conn, err := d.asker.Dial(endpoint)
		if err != nil {
			continue
		}
		call, cancel := context.WithTimeout(ctx, d.asker.Timeout)
		token, err := d.asker.Login(call, conn)
		cancel()
		conn.Close()
		if token != "" || errors.Is(err, adminclient.ErrLogin) {
			d.mu.Lock()
			defer d.mu.Unlock()
			d.token, d.model.loginError, d.model.news = token, err, true
			return
		}
	}
}
