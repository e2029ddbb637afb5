package jobqueue

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/raftdv/replica"
)

var _ replica.DurableMachine[result] = (*store)(nil)

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// A cluster starts queues on a network in memory.
type cluster struct {
	testing.TB
	network  memnet.Network
	root     string
	template replica.Config
}

func newCluster(tb testing.TB) *cluster {
	c := &cluster{TB: tb, root: tb.TempDir()}
	c.template.Network.Logger = slog.New(slog.DiscardHandler)
	tb.Cleanup(c.network.Close)
	return c
}

func urlOf(id fabric.MemberID) string { return fmt.Sprintf("http://10.0.0.%d:2380", id) }

func (c *cluster) config(id fabric.MemberID, peers ...fabric.MemberID) replica.Config {
	cfg := c.template
	cfg.ID = id
	cfg.Dir = filepath.Join(c.root, id.String())
	cfg.Network.Peers = map[fabric.MemberID]string{}
	for _, member := range append(peers, id) {
		cfg.Network.Peers[member] = urlOf(member)
	}
	return cfg
}

func (c *cluster) open(id fabric.MemberID, peers ...fabric.MemberID) *Queue {
	cfg := c.config(id, peers...)
	var err error
	cfg.Network.Listener, cfg.Network.Dial, err = c.network.Attach(urlOf(id))
	must(c, err)

	q, err := Open(cfg)
	must(c, err)
	c.Cleanup(func() { q.Close() })
	return q
}

// join adds a voter to the cluster of first, which has the given ID.
func (c *cluster) join(id fabric.MemberID, first *Queue, firstID fabric.MemberID) *Queue {
	must(c, first.Add(c.Context(), id, urlOf(id)))
	q := c.open(id, firstID)
	must(c, q.Promote(c.Context()))
	return q
}

func (c *cluster) claim(q *Queue, want string) Job {
	c.Helper()
	job, err := q.Claim(c.Context(), 2*time.Second)
	if err != nil || string(job.Payload) != want {
		c.Fatalf("Claim() = %q, %v, want %q", job.Payload, err, want)
	}
	return job
}

func TestExampleTakesAtMost300Lines(t *testing.T) {
	var lines int
	for _, name := range []string{"doc.go", "queue.go", "store.go"} {
		source, err := os.ReadFile(name)
		must(t, err)
		lines += bytes.Count(source, []byte("\n"))
	}
	if lines > 300 {
		t.Errorf("the example has %d lines", lines)
	}
}

func TestNextLeaderReapsClaimAndRestoredClusterReusesNoNumber(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newCluster(t), t.Context()
		c.template.SnapshotAfter = 512
		must(t, replica.Create(c.config(1)))
		first := c.open(1)
		for _, payload := range []string{"a", "b", "", "d", "e"} {
			_, err := first.Put(ctx, []byte(payload))
			must(t, err)
		}

		// The log has been compacted, so the others get a copy of the database.
		second, third := c.join(2, first, 1), c.join(3, first, 1)
		must(t, third.Finish(ctx, c.claim(second, "a")))
		abandoned := c.claim(third, "b")
		must(t, first.Close())
		time.Sleep(5 * time.Second)

		again := c.claim(second, "b")
		if err := second.Finish(ctx, abandoned); !errors.Is(err, ErrExpired) || again.Claim <= abandoned.Claim {
			t.Errorf("after claim %d, finishing claim %d returned %v", again.Claim, abandoned.Claim, err)
		}
		first = c.open(1)
		must(t, first.Finish(ctx, again))

		path := filepath.Join(t.TempDir(), "backup")
		must(t, third.SaveBackup(ctx, path))
		late := c.claim(first, "")

		var err error
		c.template.Network.ClusterID, err = RestoreBackup(c.config(7), path, late.Claim+1000)
		must(t, err)
		restored := c.join(8, c.open(7), 7)
		for _, want := range []string{"", "d", "e"} {
			if job := c.claim(restored, want); job.Claim <= late.Claim+1000 {
				t.Errorf("the claim has the number %d, which a worker may have seen", job.Claim)
			}
		}
		if _, err := restored.Claim(ctx, time.Minute); !errors.Is(err, ErrEmpty) {
			t.Errorf("Claim() returned %v, want %v", err, ErrEmpty)
		}
	})
}

func TestInvalidCommandIsRejectedAndStopsNoMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		must(t, replica.Create(c.config(1)))
		q := c.open(1)
		for _, text := range []string{"", "no JSON", `{"Op":"other"}`, `{"Op":"finish"}`} {
			if r, err := q.Propose(t.Context(), []byte(text)); err != nil || r.rejection == nil {
				t.Errorf("Propose(%q) = %+v, %v, want a rejection", text, r, err)
			}
		}
	})
}
