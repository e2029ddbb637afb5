package nemesis

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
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

// A crowd is a set of clients that keeps members busy.
type crowd struct {
	ctx     context.Context // done once the crowd is stopped
	cancel  context.CancelFunc
	clients []*clientv3.Client
	running sync.WaitGroup

	mu       sync.Mutex
	requests Requests
}

// newCrowd connects to the victims, and makes healing stop the crowd.
func newCrowd(ctx context.Context, in *Injection) (*crowd, error) {
	c := new(crowd)
	c.ctx, c.cancel = context.WithCancel(ctx)
	in.heal = func(context.Context) (string, error) { return c.stop(), nil }

	for range connectionsPerMember {
		for _, h := range in.victims {
			client, err := h.Member.Client()
			if err != nil {
				return nil, err
			}
			c.clients = append(c.clients, client)
		}
	}
	return c, nil
}

func (c *crowd) client(i int) *clientv3.Client { return c.clients[i%len(c.clients)] }

// repeat starts a caller that sends one request at a time, with the given pause between two.
func (c *crowd) repeat(pause time.Duration, send func(context.Context) error) {
	c.running.Go(func() {
		for {
			ctx, cancel := context.WithTimeout(c.ctx, loadTimeout)
			err := send(ctx)
			cancel()
			if c.ctx.Err() != nil {
				return
			}

			c.mu.Lock()
			c.requests.Record(err)
			c.mu.Unlock()

			if err != nil {
				sleep(c.ctx, errorPause)
			} else if pause > 0 {
				sleep(c.ctx, pause)
			}
		}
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

func (c *crowd) stop() (observed string) {
	c.cancel()
	for _, client := range c.clients {
		client.Close()
	}
	c.running.Wait()
	return fmt.Sprintf("%d of %d requests of the load failed", c.requests.Failed, c.requests.Sent)
}

// addWatchers lets thousands of streams watch a key that keeps changing. It returns when each has
// received a response.
func addWatchers(ctx context.Context, _ *Scene, in *Injection) error {
	c, err := newCrowd(ctx, in)
	if err != nil {
		return err
	}

	var created atomic.Int64
	for i := range watchers {
		c.running.Go(func() {
			watcher := clientv3.NewWatcher(c.client(i))
			defer watcher.Close()
			for response := range watcher.Watch(c.ctx, watchedKey, clientv3.WithCreatedNotify()) {
				if response.Created {
					created.Add(1)
				}
			}
		})
	}
	err = observe(ctx, func() error {
		if n := created.Load(); n < watchers {
			return fmt.Errorf("only %d of %d watches were created: use a less busy machine", n, watchers)
		}
		return nil
	})
	if err != nil {
		return err
	}

	value := strings.Repeat("x", watchedBytes)
	c.repeat(watchedInterval, func(ctx context.Context) error {
		_, err := c.client(0).Put(ctx, watchedKey, value)
		return err
	})
	in.Observed = fmt.Sprintf("%s serves %d watch streams", names(in.victims), watchers)
	return observe(ctx, c.served)
}

// hashPasswords keeps the victims' CPUs busy with bcrypt, as a wave of logins does. It adds users,
// which costs the same and works without authentication.
func hashPasswords(ctx context.Context, _ *Scene, in *Injection) error {
	c, err := newCrowd(ctx, in)
	if err != nil {
		return err
	}

	for i := range passwordCallers {
		c.repeat(0, func(ctx context.Context) error {
			name := fmt.Sprintf("nemesis-%d-%d", i, time.Now().UnixNano())
			_, err := c.client(i).UserAdd(ctx, name, name)
			return err
		})
	}
	in.Observed = fmt.Sprintf("%s hashes passwords for %d callers", names(in.victims), passwordCallers)
	return observe(ctx, c.served)
}

// overload keeps thousands of puts in flight.
func overload(ctx context.Context, _ *Scene, in *Injection) error {
	c, err := newCrowd(ctx, in)
	if err != nil {
		return err
	}
	in.heal = func(context.Context) (string, error) {
		observed := c.stop()
		in.Load = c.requests
		return observed, nil
	}

	for i := range overloadCallers {
		key := "nemesis/overload/" + strconv.Itoa(i)
		c.repeat(0, func(ctx context.Context) error {
			_, err := c.client(i).Put(ctx, key, key)
			return err
		})
	}
	in.Observed = fmt.Sprintf("%d callers write through %s", overloadCallers, names(in.victims))
	return observe(ctx, c.served)
}
