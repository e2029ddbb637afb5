package main

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/ordered"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// beat is the interval between the writes of a client. Without one, the virtual clock would not advance.
const beat = 20 * time.Millisecond

// nextBeat fires at the next multiple of beat. Work takes no virtual time, so only actions that begin
// at the same instant can overlap.
func nextBeat() <-chan time.Time {
	return time.After(time.Until(time.Now().Truncate(beat).Add(beat)))
}

// waitTimeout limits every wait, in virtual time.
const waitTimeout = 2 * time.Minute

// waitUntil fails the test unless cond becomes true within waitTimeout.
func waitUntil(t *testing.T, what string, cond func() bool) {
	t.Helper()
	deadline := time.Now().Add(waitTimeout)
	for !cond() {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
		time.Sleep(time.Millisecond)
	}
}

// A cluster runs members on an in-memory network. It must be used in a synctest bubble.
type cluster struct {
	t         *testing.T
	dir       string
	addresses []string
	network   memnet.Network
	durable   bool
	founder   *member
}

func newCluster(t *testing.T, n int) *cluster {
	c := &cluster{t: t, dir: t.TempDir()}
	for i := range n {
		c.addresses = append(c.addresses, fmt.Sprintf("127.0.0.%d:1", i+1))
	}
	return c
}

func (c *cluster) config(id int) ordered.Config {
	network := mesh.Config{Peers: map[fabric.MemberID]string{}, Dial: c.network.Dial}
	for i, address := range c.addresses {
		network.Peers[fabric.MemberID(i+1)] = "http://" + address
	}

	return ordered.Config{
		ID:      fabric.MemberID(id),
		Dir:     filepath.Join(c.dir, fmt.Sprint(id)),
		Network: network,
		Durable: c.durable,
	}
}

func (c *cluster) start(id int) *member {
	c.t.Helper()
	l, err := c.network.Listen(c.addresses[id-1])
	if err != nil {
		c.t.Fatal(err)
	}

	cfg := c.config(id)
	cfg.Network.Listener = l
	m, err := start(cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	return m
}

// startNew starts a member for the first time. The first one founds the group, and adds the later ones.
func (c *cluster) startNew(id int) *member {
	c.t.Helper()
	if c.founder == nil {
		if err := found(c.config(id)); err != nil {
			c.t.Fatal(err)
		}
		c.founder = c.start(id)
		return c.founder
	}

	m := c.start(id)
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()
	if err := c.founder.group.AddVoter(ctx, fabric.MemberID(id), ""); err != nil {
		c.t.Fatal(errors.Join(err, m.close()))
	}
	return m
}

func (m *member) copy() (map[string]string, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.cells), m.complete
}

// Members restart during a stream of writes. Eventually all members must have the same table,
// including every acknowledged write.
func TestRestartedMembersRecoverAllWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		var members [3]*member
		for i := range members {
			members[i] = c.startNew(i + 1)
		}
		defer func() {
			for _, m := range members {
				if err := m.close(); err != nil {
					t.Error(err)
				}
			}
		}()
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		written := map[string]string{}
		var count atomic.Int64
		var wg sync.WaitGroup
		stop := make(chan struct{})
		wg.Go(func() { // write through member 1, which is never restarted
			for k := 0; ; k++ {
				select {
				case <-stop:
					return
				case <-nextBeat():
				}
				// Each write has its own key, so that no later write hides its loss.
				key := fmt.Sprint("key ", k)
				value := fmt.Sprint(k)
				err := members[0].put(ctx, key, value)
				for errors.Is(err, ordered.ErrUncertain) && ctx.Err() == nil {
					// Member 1 can be excluded when the restarts leave it without a majority. It is the
					// only writer, so repeating its latest write is idempotent.
					err = members[0].put(ctx, key, value)
				}
				if err != nil {
					t.Errorf("write %d: %v", k, err)
					return
				}
				written[key] = value
				count.Add(1)
			}
		})
		for round := range 4 {
			i := 1 + round%2
			whole := func() bool { _, ok := members[i].copy(); return ok }
			waitUntil(t, "the member has the table", whole)
			<-nextBeat()
			if err := members[i].close(); err != nil {
				t.Error(err)
			}
			members[i] = c.start(i + 1)
		}
		for i, m := range members {
			waitUntil(t, fmt.Sprintf("member %d has the table", i+1), func() bool {
				_, ok := m.copy()
				return ok
			})
		}
		waitUntil(t, "200 writes have completed", func() bool { return count.Load() >= 200 || t.Failed() })
		close(stop)
		wg.Wait()
		for i, m := range members {
			waitUntil(t, fmt.Sprintf("member %d has all %d writes", i+1, len(written)), func() bool {
				cells, _ := m.copy()
				return maps.Equal(cells, written)
			})
		}
	})
}

func TestHTTPPutAndGet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		m := c.startNew(1)
		defer m.close()
		call := func(method, path, body string) (int, string) {
			w := httptest.NewRecorder()
			m.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body)))
			return w.Code, strings.TrimSpace(w.Body.String())
		}
		if code, text := call(http.MethodPut, "/colour", "blue"); code != http.StatusNoContent {
			t.Fatalf("PUT returned %d %s, want 204", code, text)
		}
		waitUntil(t, "the write is visible", func() bool {
			code, text := call(http.MethodGet, "/colour", "")
			return code == http.StatusOK && text == "blue"
		})
		if code, _ := call(http.MethodGet, "/size", ""); code != http.StatusNotFound {
			t.Errorf("GET of a missing key returned %d, want 404", code)
		}
		if code, _ := call(http.MethodPost, "/colour", ""); code != http.StatusMethodNotAllowed {
			t.Errorf("POST returned %d, want 405", code)
		}
	})
}

func TestInvalidArgumentsAreRefused(t *testing.T) {
	for _, args := range [][]string{
		{"--id", "4", "--peers", "http://a:1,http://b:1"},
		{"--id", "1", "--peers", "a,b"},
		{"--id", "1", "--peers", "http://127.0.0.1:1", "--listen", "127.0.0.1:0"},
		{"--what"},
		{"found", "--id", "1", "--peers", "http://127.0.0.1:1", "--dir", t.TempDir(), "durable"},
	} {
		if err := run(args); err == nil {
			t.Errorf("run(%q) succeeded, want an error", args)
		}
	}
}

// During concurrent writes, snapshots of the same instant are equal on all members, and snapshots
// of different instants differ. Snapshots also complete when there are no writes.
func TestSnapshotsOfSameInstantAreEqual(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		var members [3]*member
		for i := range members {
			members[i] = c.startNew(i + 1)
			defer members[i].close()
		}
		writing, stop := context.WithCancel(ctx)
		var writers sync.WaitGroup
		defer writers.Wait()
		defer stop()
		for i, m := range members {
			waitUntil(t, "the member has the table", func() bool {
				_, ok := m.copy()
				return ok
			})
			writers.Go(func() {
				for k := 0; writing.Err() == nil; k++ {
					_ = m.put(writing, fmt.Sprint(i), fmt.Sprint(k))
					<-nextBeat()
				}
			})
		}
		snapshot := func() map[string]string {
			<-nextBeat()
			instant := time.Now().Add(time.Second) // Writes race with this instant.
			var cells [3]map[string]string
			var errs [3]error
			var all sync.WaitGroup
			for i, m := range members {
				all.Go(func() { cells[i], errs[i] = m.snapshot(ctx, instant) })
			}
			all.Wait()

			if err := errors.Join(errs[:]...); err != nil {
				t.Fatal(err)
			}
			if !maps.Equal(cells[0], cells[1]) || !maps.Equal(cells[0], cells[2]) {
				t.Fatalf("snapshots of one instant differ: %v", cells)
			}
			return cells[0]
		}
		if first := snapshot(); maps.Equal(first, snapshot()) {
			t.Errorf("nothing was written between two snapshots: %v", first)
		}
		stop()
		writers.Wait()
		snapshot()
		if _, err := members[0].snapshot(ctx, time.Now().Add(-time.Minute)); !errors.Is(err, errPast) {
			t.Errorf("snapshot() of a minute ago = %v, want errPast", err)
		}
	})
}

// Group.WaitDelivered can return after Receive has returned the last write before the instant but
// before the table has applied that write.
func TestSnapshotIncludesWriteThatIsReceivedButNotYetApplied(t *testing.T) {
	tab := newTable()
	tab.complete = true
	s := &snapshot{at: fabric.Timestamp{Time: 20}, passed: true, cells: make(chan map[string]string, 1)}
	tab.snapshots = append(tab.snapshots, s)
	for i, value := range []string{"before", "after"} {
		var message bytes.Buffer
		gob.NewEncoder(&message).Encode(write{"k", value})
		if err := tab.apply(uint64(1+i), fabric.Timestamp{Time: int64(10 + 20*i)}, &message); err != nil {
			t.Fatal(err)
		}
	}
	if got := (<-s.cells)["k"]; got != "before" {
		t.Errorf("snapshot has k = %q, want %q", got, "before")
	}
}
