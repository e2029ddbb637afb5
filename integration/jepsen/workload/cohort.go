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
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/rig/load"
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
	// ClientsPerMember is the number of clients in a Cohort that open their keep-alive stream to
	// each member.
	ClientsPerMember = len(cohortRequests)
	// sharedSessions is the number of sessions of each member's first client; the other clients have one. etcd serves
	// the renewals of a stream one at a time, so a slow renewal only harms a stream that carries many.
	sharedSessions = 40
	// requestDeadline is longer than etcd's own request timeout of 7 s, so the server decides when a request fails.
	requestDeadline = 10 * time.Second
	// requestPause is the time between the end of a client's request and the start of its next one.
	requestPause = 250 * time.Millisecond
	// setupTimeout bounds the time to connect the clients of a Cohort, and the time to revoke their
	// leases.
	setupTimeout = 15 * time.Second
)

// cohortRequests lists the request that each of a member's clients repeats.
var cohortRequests = [...]string{OpWrite, OpRead, OpWatch}

// An Endpoint is the address at which a member serves clients.
type Endpoint struct{ Member, URL string }

// A CohortConfig describes a Cohort. Every field must be set.
type CohortConfig struct {
	// Number identifies this group of clients in the history.
	Number         int
	Endpoints      []Endpoint
	User, Password string
	SessionTTL     time.Duration
}

// A Cohort is a set of ordinary clientv3 clients that runs for the duration of one fault. Each
// client knows all endpoints, logs in with a password, holds sessions, and leaves load balancing,
// retries and reconnection to the library.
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
	*clientv3.Client
	sessions []session
}

type session struct {
	*concurrency.Session
	renewals <-chan *clientv3.LeaseKeepAliveResponse
}

// StartCohort connects a new group of clients to a healthy cluster and starts their requests. The
// caller must call Finish.
func (l *Load) StartCohort(ctx context.Context, cfg CohortConfig) (*Cohort, error) {
	c := &Cohort{CohortConfig: cfg, load: l, stop: make(chan struct{})}
	c.clients = make([]*cohortClient, len(cfg.Endpoints)*ClientsPerMember)
	var connecting errgroup.Group
	for i := range c.clients {
		sessions := 1
		if i%ClientsPerMember == 0 {
			sessions = sharedSessions
		}
		c.clients[i] = new(cohortClient)
		connecting.Go(func() error { return c.connect(ctx, c.clients[i], cfg.Endpoints[i/ClientsPerMember], sessions) })
	}
	if err := connecting.Wait(); err != nil {
		c.close(ctx)
		return nil, fmt.Errorf("start the clients that measure availability: %w", err)
	}
	for i, client := range c.clients {
		c.running.Go(func() { c.repeat(ctx, client, cohortRequests[i%ClientsPerMember]) })
		for _, s := range client.sessions {
			c.running.Go(func() { c.hold(s) })
		}
	}
	return c, nil
}

// connect opens the client's keep-alive stream to the given endpoint and creates its sessions. It
// then configures the client with all endpoints.
func (c *Cohort) connect(ctx context.Context, client *cohortClient, first Endpoint, sessions int) (err error) {
	client.Client, err = clientv3.New(clientv3.Config{
		Context:     ctx,
		Endpoints:   []string{first.URL},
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
	leases := make([]clientv3.LeaseID, sessions)
	var grants errgroup.Group
	for i := range leases {
		grants.Go(func() error {
			granted, err := client.Grant(setup, int64(c.SessionTTL.Seconds()))
			if err == nil {
				leases[i] = granted.ID
			}
			return err
		})
	}
	if err := grants.Wait(); err != nil {
		return fmt.Errorf("grant a lease through %s: %w", first.Member, err)
	}
	for _, id := range leases {
		// A concurrency.Session does not expose its renewals. A second keep-alive channel for the
		// same lease receives them without additional traffic.
		var s session
		if s.renewals, err = client.KeepAlive(ctx, id); err != nil {
			return err
		}
		if s.Session, err = concurrency.NewSession(client.Client, concurrency.WithLease(id)); err != nil {
			return err
		}
		client.sessions = append(client.sessions, s)
	}
	for _, s := range client.sessions {
		if _, renewed := <-s.renewals; !renewed {
			return fmt.Errorf("%s did not renew a new lease", first.Member)
		}
	}
	var urls []string
	for _, e := range c.Endpoints {
		urls = append(urls, e.URL)
	}
	client.SetEndpoints(urls...)
	return nil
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

// repeat sends requests of the kind f, one at a time, until Finish is called.
func (c *Cohort) repeat(ctx context.Context, client *cohortClient, f string) {
	for p := c.load.newProcess(); !closed(c.stop) && ctx.Err() == nil; load.Sleep(ctx, requestPause) {
		op := history.Op{Process: p.number, Workload: Availability, F: f, Value: history.Value{Key: c.Number}}
		p.history.Do(&op, func() history.Type {
			ctx, cancel := context.WithTimeout(ctx, requestDeadline)
			defer cancel()
			return p.outcome(&op, client.send(ctx, &op))
		})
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

// hold waits until a session has survived or expired, and records the outcome. The session has
// survived if it is renewed once more after Finish was called, which proves that both the client
// and the cluster still have the lease.
func (c *Cohort) hold(s session) {
	op := history.Op{
		Process:  c.load.newProcess().number,
		Workload: Availability,
		F:        OpSession,
		Value:    history.Value{Key: c.Number, Lease: int64(s.Lease())},
	}
	c.load.history.Do(&op, func() history.Type {
		for range s.renewals {
			if closed(c.stop) {
				return history.OK
			}
		}
		<-s.Done()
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
			wg.Go(func() { _, _ = client.Revoke(ctx, s.Lease()) })
		}
	}
	wg.Wait()
	for _, client := range c.clients {
		if client.Client != nil {
			client.Close()
		}
	}
}
