//go:build long

package upgrade

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/dev/poll"
)

const (
	// writeInterval is the minimum time between two writes through one member.
	writeInterval = 10 * time.Millisecond
	// requestTimeout bounds one request. The outcome of a write that exceeds it is unknown.
	requestTimeout = 5 * time.Second
	// writesPerStep is the number of writes that each running member must acknowledge after a stop or a start.
	writesPerStep = 120
)

func valueOf(key string) string { return strings.Repeat(key, 20) }

func put(ctx context.Context, s store, member int, key string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return s.put(ctx, member, key, valueOf(key))
}

// A load writes new keys through each member, and records the acknowledged ones.
type load struct {
	t       *testing.T
	cancel  context.CancelFunc
	writers sync.WaitGroup

	mu      sync.Mutex // guards the fields below
	keys    [size][]string
	lastErr [size]error
}

func startLoad(t *testing.T, s store) *load {
	ctx, cancel := context.WithCancel(t.Context())
	l := &load{t: t, cancel: cancel}
	for member := range size {
		l.writers.Go(func() { l.write(ctx, s, member) })
	}
	t.Cleanup(l.writers.Wait)
	return l
}

func (l *load) write(ctx context.Context, s store, member int) {
	tick := time.Tick(writeInterval)
	for i := 0; chans.Await(ctx, tick); i++ {
		key := fmt.Sprintf("%d-%d", member, i)
		err := put(ctx, s, member, key)

		l.mu.Lock()
		if err == nil {
			l.keys[member] = append(l.keys[member], key)
		} else {
			l.lastErr[member] = err
		}
		l.mu.Unlock()
	}
}

// awaitWrites waits until each of the members has acknowledged writesPerStep further writes.
func (l *load) awaitWrites(members ...int) {
	l.t.Helper()
	l.mu.Lock()
	before := l.keys
	l.mu.Unlock()

	poll.NoError(l.t, fmt.Sprintf("the members %v acknowledge writes", members), func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, m := range members {
			if n := len(l.keys[m]) - len(before[m]); n < writesPerStep {
				return fmt.Errorf("member %d has acknowledged %d, and its last error was: %w", m, n, l.lastErr[m])
			}
		}
		return nil
	})
}

// finish stops the writers, and returns the acknowledged keys.
func (l *load) finish() []string {
	l.cancel()
	l.writers.Wait()
	return slices.Concat(l.keys[:]...)
}

// lostKeys returns the keys for which a member has no value, or a wrong one.
func lostKeys(t *testing.T, s store, member int, keys []string) (lost []string) {
	poll.NoError(t, "the member has caught up", func() error { return put(t.Context(), s, member, "last") })

	for _, key := range keys {
		poll.NoError(t, "the member answers a read", func() error {
			ctx, cancel := context.WithTimeout(t.Context(), requestTimeout)
			defer cancel()
			value, err := s.get(ctx, member, key)
			if err != nil && !errors.Is(err, errNoKey) {
				return err
			}

			if value != valueOf(key) {
				lost = append(lost, key)
			}
			return nil
		})
	}
	return lost
}
