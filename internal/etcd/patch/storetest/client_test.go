//go:build patched

package storetest

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
)

// A client reads one watch stream.
type client struct {
	mvcc.WatchStream
	t        *testing.T
	watches  []*watch // by ID
	progress int64    // the revision of the last progress notification
}

// A watch holds what a client has received for one watcher.
type watch struct {
	id        mvcc.WatchID
	events    []*mvccpb.Event
	compacted int64 // the revision with which it was canceled, or 0
	complete  int64 // the revision up to which a progress notification has promised all events
}

func (s *subject) connect(t *testing.T) *client {
	return &client{WatchStream: s.NewWatchStream(), t: t}
}

// watch creates a watcher and announces it, as etcd's watch service does.
func (c *client) watch(key, end []byte, from int64, filters ...mvcc.FilterFunc) *watch {
	w := c.create(key, end, from, filters...)
	c.DVAnnounce(w.id)
	return w
}

func (c *client) create(key, end []byte, from int64, filters ...mvcc.FilterFunc) *watch {
	id, err := c.Watch(c.t.Context(), clientv3.AutoWatchID, key, end, from, filters...)
	if err != nil {
		c.t.Fatal(err)
	}
	c.watches = append(c.watches, &watch{id: id})
	return c.watches[id]
}

// receive takes one response, and returns false if none arrives within the given time.
func (c *client) receive(within time.Duration) bool {
	select {
	case r := <-c.Chan():
		c.record(r)
		return true
	case <-time.After(within):
		return len(c.Chan()) > 0 && c.receive(within)
	}
}

func (c *client) record(r mvcc.WatchResponse) {
	if r.WatchID == clientv3.InvalidWatchID {
		c.progress = r.Revision
		return
	}

	w := c.watches[r.WatchID]
	switch {
	case r.CompactRevision != 0:
		w.compacted = r.CompactRevision
		c.Cancel(r.WatchID) // It would keep the stream from getting progress notifications.
	case len(r.Events) == 0:
		w.complete = r.Revision
	case r.Events[0].Kv.ModRevision <= w.complete || r.Events[len(r.Events)-1].Kv.ModRevision > r.Revision:
		c.t.Errorf("after progress up to %d, a response at revision %d has the events %q", w.complete, r.Revision, describe(r.Events))
	}
	w.events = append(w.events, r.Events...)
}

// catchUp receives until the store confirms that no watcher lags.
func (c *client) catchUp() {
	const limit = time.Minute

	c.progress = 0
	for began := time.Now(); c.progress == 0 && time.Since(began) < limit; {
		for c.receive(time.Millisecond) {
		}

		// A stream without watchers gets no notification.
		if c.RequestProgressAll() && !c.receive(time.Millisecond) {
			return
		}
	}
	if c.progress == 0 {
		c.t.Fatalf("a watcher still lags after %v", limit)
	}
}

func describe(events []*mvccpb.Event) (lines []string) {
	for _, e := range events {
		kv := e.Kv
		numbers := []int64{int64(len(kv.Value)), kv.CreateRevision, kv.ModRevision, kv.Version}
		lines = append(lines, fmt.Sprintf("%v %q=%.2q %d", e.Type, kv.Key, kv.Value, numbers))
	}
	return lines
}

// A scanSpy is a database that observes the reads of its snapshots.
type scanSpy struct {
	backend.Backend
	records atomic.Int64                  // how many have been read
	gate    atomic.Pointer[chan struct{}] // the next read waits until this is closed
}

// pauseNext makes the next read wait until resume is called.
func (s *scanSpy) pauseNext() (resume func()) {
	gate := make(chan struct{})
	s.gate.Store(&gate)
	return func() { close(gate) }
}

func (s *scanSpy) ConcurrentReadTx() backend.ReadTx {
	return spiedTx{ReadTx: s.Backend.ConcurrentReadTx(), spy: s}
}

type spiedTx struct {
	backend.ReadTx
	spy *scanSpy
}

func (tx spiedTx) UnsafeRange(bucket backend.Bucket, key, end []byte, limit int64) (keys, values [][]byte) {
	if gate := tx.spy.gate.Swap(nil); gate != nil {
		<-*gate
	}
	keys, values = tx.ReadTx.UnsafeRange(bucket, key, end, limit)
	tx.spy.records.Add(int64(len(keys)))
	return keys, values
}
