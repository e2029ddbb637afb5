package pairs

import (
	"context"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/load"
)

const (
	// sessionTTL outlasts every event, unless a member is slow to restart. A client renews after a third
	// of it, plus up to half a second.
	sessionTTL        = 5 * time.Second
	sessionsPerClient = 5

	// A client starts a request every requestInterval, whether or not earlier ones have completed, so
	// that both systems receive equally many.
	requestInterval = 200 * time.Millisecond
	requestDeadline = 3 * time.Second
	requestKey      = "application"

	// setupTimeout bounds the time to open a client's sessions, and maxGrants bounds its concurrent grants.
	setupTimeout = 20 * time.Second
	maxGrants    = 100
)

// An application is a clientv3 client with default settings, which holds sessions and sends requests.
type application struct {
	home    *cluster.Member // the member to which the keep-alive stream is first opened
	client  *clientv3.Client
	running sync.WaitGroup
	ending  chan struct{} // closed by finish

	mu     sync.Mutex
	result ClientResult
}

// newApplication returns a client that knows only the member home. The caller must close its client.
func newApplication(name string, home *cluster.Member) (*application, error) {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{home.ClientURL}, Logger: zap.NewNop()})
	if err != nil {
		return nil, err
	}
	return &application{
		home:   home,
		client: client,
		ending: make(chan struct{}),
		result: ClientResult{Name: name},
	}, nil
}

// openSessions grants leases, and keeps them alive over one stream until ctx is done.
func (a *application) openSessions(ctx context.Context, sessions int) error {
	setup, cancel := context.WithTimeout(ctx, setupTimeout)
	defer cancel()

	var grants errgroup.Group
	grants.SetLimit(maxGrants)
	renewals := make([]<-chan *clientv3.LeaseKeepAliveResponse, sessions)
	for i := range renewals {
		grants.Go(func() error {
			lease, err := a.client.Grant(setup, int64(sessionTTL.Seconds()))
			if err != nil {
				return err
			}
			renewals[i], err = a.client.KeepAlive(ctx, lease.ID)
			return err
		})
	}
	if err := grants.Wait(); err != nil {
		return fmt.Errorf("grant a lease through %s: %w", a.home.Name, err)
	}

	a.result.Sessions = sessions
	for _, c := range renewals {
		if _, renewed := <-c; !renewed {
			return fmt.Errorf("%s did not renew a new lease", a.home.Name)
		}
		a.running.Go(func() { a.hold(c) })
	}
	return nil
}

// hold waits until a session is lost or has survived. As for a concurrency.Session, it is lost when the
// library closes its channel. It has survived if it is renewed after finish was called.
func (a *application) hold(renewals <-chan *clientv3.LeaseKeepAliveResponse) {
	for range renewals {
		select {
		case <-a.ending:
			return
		default:
		}
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	a.result.Lost++
	if a.result.FirstLoss.IsZero() {
		a.result.FirstLoss = time.Now().UTC()
	}
}

// sendRequests sends puts and linearizable gets in turn for the given time, in the background.
func (a *application) sendRequests(ctx context.Context, d time.Duration) {
	ops := []clientv3.Op{clientv3.OpPut(requestKey, ""), clientv3.OpGet(requestKey)}
	begin := time.Now()

	a.running.Go(func() {
		for i := range int(d / requestInterval) {
			if !load.Sleep(ctx, time.Duration(i)*requestInterval-time.Since(begin)) {
				return
			}
			a.running.Go(func() { a.send(ctx, ops[i%len(ops)]) })
		}
	})
}

func (a *application) send(ctx context.Context, op clientv3.Op) {
	ctx, cancel := context.WithTimeout(ctx, requestDeadline)
	defer cancel()
	begin := time.Now()
	_, err := a.client.Do(ctx, op)

	a.mu.Lock()
	defer a.mu.Unlock()
	a.result.Requests.Sent++
	if err != nil {
		a.result.Requests.Failed++
	}
	a.result.SlowestMillis = max(a.result.SlowestMillis, time.Since(begin).Milliseconds())
	if err != nil && a.result.FirstFailure.IsZero() {
		a.result.FirstFailure = begin.UTC()
	}
}

// finish waits until the outcome of every request and session of the applications is known. The
// deadlines and the TTL bound the wait.
func finish(applications []*application) (results []ClientResult) {
	for _, a := range applications {
		close(a.ending)
	}
	for _, a := range applications {
		a.running.Wait()
		results = append(results, a.result)
	}
	return results
}
