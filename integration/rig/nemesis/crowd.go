package nemesis

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/load"
)

const (
	// connectionsPerMember is the number of connections over which a crowd reaches each victim.
	connectionsPerMember = 16
	// loadTimeout is the deadline of a crowd's requests, and errorPause is how long a caller waits
	// after a failure.
	loadTimeout = 5 * time.Second
	errorPause  = 100 * time.Millisecond

	// Each of the watchers has its own stream, and receives watchedBytes every watchedInterval.
	watchers        = 3000
	watchedKey      = "nemesis/watched"
	watchedBytes    = 1000
	watchedInterval = 200 * time.Millisecond

	passwordCallers = 16
	overloadCallers = 6000

	// maxErrorKinds bounds the distinct messages in Requests.Errors.
	maxErrorKinds = 16
)

// Requests counts completed requests. It is not safe for concurrent use.
type Requests struct {
	Sent   int `json:"sent"`
	Failed int `json:"failed"`
	// Errors counts the failures by their message.
	Errors map[string]int `json:"errors,omitempty"`
}

// Record counts a request that has returned err.
func (r *Requests) Record(err error) {
	r.Sent++
	if err == nil {
		return
	}

	r.Failed++
	if r.Errors == nil {
		r.Errors = map[string]int{}
	}
	message := err.Error()
	if r.Errors[message] == 0 && len(r.Errors) >= maxErrorKinds {
		message = "other errors"
	}
	r.Errors[message]++
}

// A crowd is a set of clients that keeps members busy. It lives as long as its process.
type crowd struct {
	clients []*clientv3.Client

	mu       sync.Mutex
	requests Requests
}

func newCrowd(endpoints []string) (*crowd, error) {
	c := new(crowd)
	for _, endpoint := range slices.Repeat(endpoints, connectionsPerMember) {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()})
		if err != nil {
			return nil, err
		}
		c.clients = append(c.clients, client)
	}
	return c, nil
}

func (c *crowd) client(i int) *clientv3.Client { return c.clients[i%len(c.clients)] }

// repeat starts callers that each send one request at a time until ctx is done, with the given pause
// between two.
func (c *crowd) repeat(ctx context.Context, callers int, pause time.Duration, send func(context.Context, int) error) {
	loop := load.Closed{Timeout: loadTimeout, Think: pause, Backoff: errorPause}
	for i := range callers {
		loop.Clients = append(loop.Clients, func(ctx context.Context) (uint64, error) { return 0, send(ctx, i) })
	}

	loop.Start(ctx, func(r load.Result) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.requests.Record(r.Err)
	})
}

// served returns nil once a request has succeeded.
func (c *crowd) served() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.requests.Sent == c.requests.Failed {
		return fmt.Errorf("no request of the load has succeeded: %v", c.requests.Errors)
	}
	return nil
}

// watch lets thousands of streams watch a key that keeps changing. It returns when all watches exist.
func (c *crowd) watch(ctx context.Context) (observed string, err error) {
	var created atomic.Int64
	for i := range watchers {
		go func() {
			watcher := clientv3.NewWatcher(c.client(i))
			for response := range watcher.Watch(ctx, watchedKey, clientv3.WithCreatedNotify()) {
				if response.Created {
					created.Add(1)
				}
			}
		}()
	}
	err = observe(ctx, func() error {
		if n := created.Load(); n < watchers {
			return fmt.Errorf("only %d of %d watches were created: use a less busy machine", n, watchers)
		}
		return nil
	})
	if err != nil {
		return "", err
	}

	value := strings.Repeat("x", watchedBytes)
	c.repeat(ctx, 1, watchedInterval, func(ctx context.Context, _ int) error {
		_, err := c.client(0).Put(ctx, watchedKey, value)
		return err
	})
	return fmt.Sprintf("%d streams are watching", watchers), nil
}

// hashPasswords keeps the members' CPUs busy with bcrypt, as a wave of logins does. It adds users,
// which costs the same and works without authentication.
func (c *crowd) hashPasswords(ctx context.Context) (observed string, err error) {
	c.repeat(ctx, passwordCallers, 0, func(ctx context.Context, i int) error {
		name := fmt.Sprintf("nemesis-%d-%d", i, time.Now().UnixNano())
		_, err := c.client(i).UserAdd(ctx, name, name)
		return err
	})
	return fmt.Sprintf("%d callers are setting passwords", passwordCallers), nil
}

// put keeps thousands of puts in flight.
func (c *crowd) put(ctx context.Context) (observed string, err error) {
	c.repeat(ctx, overloadCallers, 0, func(ctx context.Context, i int) error {
		key := "nemesis/overload/" + strconv.Itoa(i)
		_, err := c.client(i).Put(ctx, key, key)
		return err
	})
	return fmt.Sprintf("%d callers are writing", overloadCallers), nil
}
