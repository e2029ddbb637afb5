package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
)

// keysPerQuery keeps the questions and replies of a check well below ordered.MaxMessage.
const keysPerQuery = 5000

var errLostWrite = errors.New("an acknowledged write is lost")

// A workload writes new keys to every shard, and remembers which were acknowledged.
type workload struct {
	client  *client
	cancel  context.CancelFunc
	writers sync.WaitGroup

	mu    sync.Mutex
	acked [numShards][]string
}

// startWorkload starts a writer for each shard. With a pause of zero, each begins a write as soon as the previous
// one has been acknowledged.
func startWorkload(ctx context.Context, c *client, pause time.Duration) *workload {
	ctx, cancel := context.WithCancel(ctx)
	w := &workload{client: c, cancel: cancel}
	for shard := range numShards {
		w.writers.Go(func() { w.write(ctx, shard, pause) })
	}
	return w
}

func valueOf(key string) string { return "value of " + key }

func (w *workload) write(ctx context.Context, shard int, pause time.Duration) {
	for i := 0; ; i++ {
		key := fmt.Sprint("key", i)
		if shardOf(key) != shard {
			continue
		}
		if err := w.client.put(ctx, key, valueOf(key)); err != nil {
			return // The client retries until ctx is done.
		}

		w.mu.Lock()
		w.acked[shard] = append(w.acked[shard], key)
		w.mu.Unlock()
		sleep(ctx, pause)
	}
}

func (w *workload) stop() {
	w.cancel()
	w.writers.Wait()
}

func (w *workload) acknowledged() [numShards][]string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.acked
}

func (w *workload) total() int {
	n := 0
	for _, keys := range w.acknowledged() {
		n += len(keys)
	}
	return n
}

// awaitProgress waits until every shard has acknowledged a write that began after the call.
func (w *workload) awaitProgress(ctx context.Context) error {
	before := w.acknowledged()
	return retry(ctx, func() error {
		for shard, keys := range w.acknowledged() {
			begunEarlier := len(before[shard]) + 1
			if len(keys) <= begunEarlier {
				return fmt.Errorf("shard %d acknowledges no writes", shard)
			}
		}
		return nil
	})
}

// verify checks that each acknowledged write is on a full set of replicas. It waits for a missing replica, but
// never for a missing write.
func (w *workload) verify(ctx context.Context) error {
	for shard, acked := range w.acknowledged() {
		for keys := range slices.Chunk(acked, keysPerQuery) {
			if err := w.verifyKeys(ctx, shard, keys); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *workload) verifyKeys(ctx context.Context, shard int, keys []string) error {
	var replies map[fabric.MemberID]reply
	err := retry(ctx, func() (err error) {
		replies, err = w.client.query(ctx, shard, question{Keys: keys})
		if err == nil && len(replies) < numReplicas {
			return fmt.Errorf("only the members %v have shard %d", membersOf(replies), shard)
		}
		return err
	})
	if err != nil {
		return err
	}

	for id, r := range replies {
		for _, key := range keys {
			if got := r.Values[key]; got != valueOf(key) {
				return fmt.Errorf("%w: member %v has %q for %s, want %q", errLostWrite, id, got, key, valueOf(key))
			}
		}
	}
	return nil
}

// awaitLayout waits until the view consists of the running members, and all shards have settled on them.
func awaitLayout(ctx context.Context, c *client, running members) (plan, error) {
	isPending := func(a assignment) bool { return !a.isSettled() || len(a.Want.without(running...)) > 0 }

	var p plan
	err := retry(ctx, func() (err error) {
		p, err = c.plan(ctx)
		if err != nil {
			return err
		}
		if !slices.Equal(p.View.Members, running) || slices.ContainsFunc(p.Shards[:], isPending) {
			return fmt.Errorf("the shards have not settled on the members %v:\n%v", running, p)
		}
		return nil
	})
	return p, err
}
