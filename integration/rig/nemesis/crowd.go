package nemesis

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/timeline"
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
)

// A crowd is a set of clients that keeps members busy. It lives as long as its process.
type crowd struct {
	clients []*clientv3.Client
	load    *load.Load
}

func newCrowd(endpoints []string, token string) (*crowd, error) {
	c := &crowd{load: new(load.Load)}
	for _, endpoint := range slices.Repeat(endpoints, connectionsPerMember) {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Token: token, Logger: zap.NewNop()})
		if err != nil {
			return nil, err
		}
		c.clients = append(c.clients, client)
	}
	return c, nil
}

func (c *crowd) client(i int) *clientv3.Client { return c.clients[i%len(c.clients)] }

// start starts the load of a fault, and describes it once a request has succeeded.
func (c *crowd) start(ctx context.Context, f timeline.Fault) (observed string, err error) {
	switch f {
	case timeline.Watchers:
		if err := c.watch(ctx); err != nil {
			return "", err
		}
		return fmt.Sprintf("%d streams are watching", watchers), c.repeat(ctx, 1, watchedInterval, putWatched)
	case timeline.Passwords:
		return fmt.Sprintf("%d callers are setting passwords", passwordCallers), c.repeat(ctx, passwordCallers, 0, addUser)
	}
	return fmt.Sprintf("%d callers are writing", overloadCallers), c.repeat(ctx, overloadCallers, 0, putOwn)
}

// A request is what a caller with the given number repeats.
type request func(ctx context.Context, client *clientv3.Client, caller int) error

// repeat starts callers that each send one request at a time, with the given pause between two. It waits until a
// request has succeeded.
func (c *crowd) repeat(ctx context.Context, callers int, pause time.Duration, send request) error {
	loop := load.Closed{Timeout: loadTimeout, Think: pause, Backoff: errorPause}
	for i := range callers {
		loop.Clients = append(loop.Clients, func(ctx context.Context) (uint64, error) { return 0, send(ctx, c.client(i), i) })
	}
	c.load = loop.Start(ctx, nil)

	return observe(ctx, func() error {
		if r := c.load.Requests(); r.Sent == r.Failed {
			return fmt.Errorf("no request of the load has succeeded (%v): use a less busy machine", r)
		}
		return nil
	})
}

// watch lets thousands of streams watch a key. It returns when all watches exist.
func (c *crowd) watch(ctx context.Context) error {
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
	return observe(ctx, func() error {
		if n := created.Load(); n < watchers {
			return fmt.Errorf("only %d of %d watches were created: use a less busy machine", n, watchers)
		}
		return nil
	})
}

func putWatched(ctx context.Context, client *clientv3.Client, _ int) error {
	_, err := client.Put(ctx, watchedKey, strings.Repeat("x", watchedBytes))
	return err
}

// addUser keeps a CPU busy with bcrypt. It costs as much as a login, and works without authentication.
func addUser(ctx context.Context, client *clientv3.Client, caller int) error {
	name := fmt.Sprintf("nemesis-%d-%d", caller, time.Now().UnixNano())
	_, err := client.UserAdd(ctx, name, name)
	return err
}

func putOwn(ctx context.Context, client *clientv3.Client, caller int) error {
	key := "nemesis/overload/" + strconv.Itoa(caller)
	_, err := client.Put(ctx, key, key)
	return err
}
