package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/internal/base/chans"
)

// Availability is the workload name of the operations of a Cohort, the group of clients that
// measures availability during one fault. The Key of each operation is the number of its Cohort.
const Availability = "availability"

// These are the operations of the clients that measure availability. A session is recorded as a
// single operation, which is OK if the session did not expire.
const (
	OpWrite   = "write"
	OpRead    = "read"
	OpWatch   = "watch"
	OpSession = "session"
)

const (
	// ClientsPerMember is the number of clients that OrdinaryClients returns.
	ClientsPerMember = 3
	// PatientDeadline is longer than etcd's own request timeout of 7 s, so the server decides when a request fails.
	PatientDeadline = 10 * time.Second

	// requestPause is the time between two requests of a client.
	requestPause = 250 * time.Millisecond
	// setupTimeout bounds the time to connect the clients of a Cohort, and the time to revoke their
	// leases. maxGrants bounds a client's concurrent grants.
	setupTimeout = 15 * time.Second
	maxGrants    = 100
)

// An Endpoint is the address at which a member serves clients.
type Endpoint struct{ Member, URL string }

// An Application describes a client of a Cohort.
type Application struct {
	// Home is where the client opens its keep-alive stream. A pinned client knows no other endpoint, like a
	// Kubernetes API server.
	Home   Endpoint
	Pinned bool
	// Request is the operation that the client repeats.
	Request  string
	Sessions int
}

// OrdinaryClients returns a client of a member for each kind of request. The first has the given number of sessions,
// because etcd serves the renewals of a stream one at a time, so a slow renewal only harms a stream that carries many.
func OrdinaryClients(home Endpoint, sessions int) []Application {
	return []Application{
		{Home: home, Request: OpWrite, Sessions: sessions},
		{Home: home, Request: OpRead, Sessions: 1},
		{Home: home, Request: OpWatch, Sessions: 1},
	}
}

// A CohortConfig describes a Cohort. Only User, Password and Overlap are optional.
type CohortConfig struct {
	// Number identifies this group of clients in the history.
	Number       int
	Endpoints    []Endpoint
	Applications []Application

	User       string
	Password   string
	SessionTTL time.Duration
	Deadline   time.Duration
	// Overlap makes a client start requests without waiting for earlier ones, so that a short outage fails many.
	Overlap bool
}

// A Cohort is a set of ordinary clientv3 clients that runs for the duration of one fault. Each
// client holds sessions, and leaves load balancing, retries and reconnection to the library.
//
// Every fault gets a new cohort, whose keep-alive streams are spread evenly over the members and
// have just renewed their leases. Two clusters therefore enter a fault in the same state,
// regardless of which member leads and of how earlier faults affected earlier clients.
type Cohort struct {
	CohortConfig
	load    *Load
	clients []*cohortClient
	stop    chan struct{}
	running sync.WaitGroup
}

type cohortClient struct {
	Application
	*clientv3.Client
	sessions []session
}

type session struct {
	lease    clientv3.LeaseID
	renewals <-chan *clientv3.LeaseKeepAliveResponse
}

// StartCohort connects a new group of clients and starts their requests. The caller must call Finish.
func (l *Load) StartCohort(ctx context.Context, cfg CohortConfig) (*Cohort, error) {
	c := &Cohort{CohortConfig: cfg, load: l, stop: make(chan struct{})}
	var connecting errgroup.Group
	for _, a := range cfg.Applications {
		client := &cohortClient{Application: a}
		c.clients = append(c.clients, client)
		connecting.Go(func() error { return c.connect(ctx, client) })
	}
	if err := connecting.Wait(); err != nil {
		c.close(ctx)
		return nil, fmt.Errorf("start the clients that measure availability: %w", err)
	}

	for _, client := range c.clients {
		if !client.Pinned {
			c.unpin(client)
		}
		c.running.Go(func() { c.repeat(ctx, client) })
		for _, s := range client.sessions {
			c.running.Go(func() { c.hold(s) })
		}
	}
	return c, nil
}

// connect opens the client's keep-alive stream to its home, and creates its sessions.
func (c *Cohort) connect(ctx context.Context, client *cohortClient) (err error) {
	client.Client, err = clientv3.New(clientv3.Config{
		Context:     ctx,
		Endpoints:   []string{client.Home.URL},
		Username:    c.User,
		Password:    c.Password,
		DialTimeout: setupTimeout,
		Logger:      zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(c.recordMember)},
	})
	if err != nil {
		return err
	}

	setup, cancel := context.WithTimeout(ctx, setupTimeout)
	defer cancel()
	var grants errgroup.Group
	grants.SetLimit(maxGrants)
	client.sessions = make([]session, client.Sessions)
	for i := range client.sessions {
		s := &client.sessions[i]
		grants.Go(func() error {
			granted, err := client.Grant(setup, int64(c.SessionTTL.Seconds()))
			if err != nil {
				return err
			}
			s.lease = granted.ID
			s.renewals, err = client.KeepAlive(ctx, granted.ID)
			return err
		})
	}
	if err := grants.Wait(); err != nil {
		return fmt.Errorf("grant a lease through %s: %w", client.Home.Member, err)
	}

	for _, s := range client.sessions {
		if _, renewed := <-s.renewals; !renewed {
			return fmt.Errorf("%s did not renew a new lease", client.Home.Member)
		}
	}
	return nil
}

// Unpin gives all endpoints to the clients of a member that is about to stop.
func (c *Cohort) Unpin(member string) {
	for _, client := range c.clients {
		if client.Pinned && client.Home.Member == member {
			c.unpin(client)
		}
	}
}

func (c *Cohort) unpin(client *cohortClient) {
	var urls []string
	for _, e := range c.Endpoints {
		urls = append(urls, e.URL)
	}
	client.SetEndpoints(urls...)
}

// opKey is the context key of the operation that a request belongs to.
type opKey struct{}

// recordMember is a gRPC interceptor that records in an operation which member the balancer chose for its last attempt.
func (c *Cohort) recordMember(
	ctx context.Context,
	method string,
	req, reply any,
	cc *grpc.ClientConn,
	invoke grpc.UnaryInvoker,
	opts ...grpc.CallOption,
) error {
	var p peer.Peer
	err := invoke(ctx, method, req, reply, cc, append(opts, grpc.Peer(&p))...)
	if op, ok := ctx.Value(opKey{}).(*history.Op); ok && p.Addr != nil {
		for _, e := range c.Endpoints {
			if strings.HasSuffix(e.URL, "://"+p.Addr.String()) {
				op.Member = e.Member
			}
		}
	}
	return err
}

// repeat sends the client's requests until Finish is called.
func (c *Cohort) repeat(ctx context.Context, client *cohortClient) {
	request := func(p *process) {
		op := history.Op{Process: p.number, Workload: Availability, F: client.Request, Value: history.Value{Key: c.Number}}
		p.history.Do(&op, func() history.Type {
			ctx, cancel := context.WithTimeout(ctx, c.Deadline)
			defer cancel()
			return p.outcome(&op, client.send(ctx, &op))
		})
	}

	for p := c.load.newProcess(); !chans.IsClosed(c.stop) && ctx.Err() == nil; task.Sleep(ctx, requestPause) {
		if c.Overlap {
			c.running.Go(func() { request(c.load.newProcess()) })
		} else {
			request(p)
		}
	}
}

func (c *cohortClient) send(ctx context.Context, op *history.Op) error {
	if op.F == OpWatch {
		// The library logs in again for every new stream.
		created, open := <-c.Watch(ctx, Availability, clientv3.WithCreatedNotify())
		if err := created.Err(); err != nil {
			return definiteError{err}
		} else if !open {
			return definiteError{cmp.Or(ctx.Err(), errors.New("the watch was closed"))}
		}
		return nil
	}
	req := clientv3.OpGet(Availability)
	if op.F == OpWrite {
		req = clientv3.OpPut(Availability, "")
	}
	_, err := (&Client{Client: c.Client}).request(context.WithValue(ctx, opKey{}, op), op, req)
	return err
}

// hold waits until a session has survived or expired, and records the outcome. As for a concurrency.Session, it has
// expired when the library closes its channel. It has survived if it is renewed once more after Finish was called,
// which proves that both the client and the cluster still have the lease.
func (c *Cohort) hold(s session) {
	op := history.Op{
		Process:  c.load.newProcess().number,
		Workload: Availability,
		F:        OpSession,
		Value:    history.Value{Key: c.Number, Lease: int64(s.lease)},
	}
	c.load.history.Do(&op, func() history.Type {
		for range s.renewals {
			if chans.IsClosed(c.stop) {
				return history.OK
			}
		}
		op.Error = "the session has expired"
		return history.Fail
	})
}

// Finish waits until every request has completed and every session is known to have survived or
// expired, and then closes the clients. The library's deadlines bound the wait.
func (c *Cohort) Finish(ctx context.Context) {
	close(c.stop)
	c.running.Wait()
	c.close(ctx)
}

// close revokes the leases, so that their expiry does not load the cluster during a later fault.
func (c *Cohort) close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, setupTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, client := range c.clients {
		for _, s := range client.sessions {
			// If the revocation fails, the lease expires on its own.
			wg.Go(func() { _, _ = client.Revoke(ctx, s.lease) })
		}
	}
	wg.Wait()
	for _, client := range c.clients {
		if client.Client != nil {
			client.Close()
		}
	}
}
