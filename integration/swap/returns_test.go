package swap

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/cluster"
)

// mendedWithin is how long a member whose disk went back may take from the start of its transport until it has what the leader has.
const mendedWithin = 2 * time.Second

// An accident ends a member, and leaves less on its disk than it had. wait lets writes go on for a while.
type accident struct {
	name string
	do   func(ctx context.Context, m *cluster.Member, wait func(time.Duration) error) error
}

var oldCopy = accident{"an old copy is put back", func(ctx context.Context, m *cluster.Member, wait func(time.Duration) error) error {
	m.Stop()
	back, err := keep(m)
	err = errors.Join(err, m.Restart(ctx), wait(time.Second))
	m.Stop()
	return errors.Join(err, back())
}}

// keep copies a member's data. back puts the copy in its place.
func keep(m *cluster.Member) (back func() error, err error) {
	copied := filepath.Join(m.Dir, "copy")
	return func() error {
		return errors.Join(os.RemoveAll(m.DataDir()), os.Rename(copied, m.DataDir()))
	}, os.CopyFS(copied, os.DirFS(m.DataDir()))
}

// recovering is the environment of members with --dv-rollback=recover. Stock etcd ignores it.
var recovering = map[string]string{"ETCD_DV_ROLLBACK": "recover"}

// mending starts a cluster that mends its members' disks.
func mending(t *testing.T, dv string) *cluster.Cluster {
	t.Helper()
	c, err := cluster.New(t.Context(), cluster.Config{Binary: dv, Env: recovering})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// TestOldData puts a follower's folder back to an older copy while the leader goes on. Stock etcd panics then at each start.
func TestOldData(t *testing.T) {
	dv := build(t, cluster.EtcdDV)
	ctx, cancel := context.WithTimeout(t.Context(), readTimeout)
	defer cancel()
	var took []time.Duration
	for range 3 { // clusters, as leaders do not hand over again and again
		c := mending(t, dv)
		leads, err := c.Leader(ctx)
		if err != nil {
			t.Fatal(err)
		}
		m := c.Members()[0]
		if m == leads {
			m = c.Members()[1]
		}
		if err := errors.Join(oldCopy.do(ctx, m, func(time.Duration) error { return write(ctx, leads, 100) }), m.Start()); err != nil {
			t.Fatal(err)
		}
		d, err := caughtUp(ctx, c, m)
		if err != nil {
			t.Fatal(err)
		}
		took = append(took, d)
		for _, by := range c.Members() {
			if err := named(ctx, m, by); err != nil {
				t.Error(err)
			}
		}
		c.Close()
	}
	t.Logf("from the start of the transport to caught up: %v", took)
	slices.Sort(took)
	if median := took[len(took)/2]; median > mendedWithin {
		t.Errorf("the median is %v, want %v at most", median, mendedWithin)
	}
}

// TestOldDataUnderStock: a stock leader does not know that a follower waits for another one. That one lives, and its log says what helps.
func TestOldDataUnderStock(t *testing.T) {
	dv := build(t, cluster.EtcdDV)
	stock := build(t, cluster.Etcd)
	c := mending(t, dv)
	ctx, cancel := context.WithTimeout(t.Context(), readTimeout)
	defer cancel()
	leads, m, next := c.Members()[0], c.Members()[1], c.Members()[2]
	leads.Stop()
	leads.SetBinary(stock)
	if err := errors.Join(leads.Restart(ctx), moveLeader(ctx, c, leads)); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(oldCopy.do(ctx, m, func(time.Duration) error { return write(ctx, leads, 100) }), m.Start()); err != nil {
		t.Fatal(err)
	}
	for said := false; !said; time.Sleep(10 * time.Millisecond) {
		text, err := os.ReadFile(m.LogPath())
		if said = bytes.Contains(text, []byte("run etcdctl move-leader")); err != nil || ctx.Err() != nil || m.Pid() == 0 {
			t.Fatalf("its log does not say what helps: %v\n%s", err, m.LogTail())
		}
	}
	if err := moveLeader(ctx, c, next); err != nil {
		t.Fatal(err)
	}
	if _, err := caughtUp(ctx, c, m); err != nil {
		t.Fatal(err)
	}
	if err := named(ctx, m, next); err != nil {
		t.Error(err)
	}
}

// TestOldDataUnderStranger: the copy is from before the leader joined.
func TestOldDataUnderStranger(t *testing.T) {
	c := mending(t, build(t, cluster.EtcdDV))
	ctx, cancel := context.WithTimeout(t.Context(), 2*readTimeout)
	defer cancel()
	m := c.Members()[0]
	err := oldCopy.do(ctx, m, func(time.Duration) error {
		leads, err := c.Add(ctx)
		if err != nil {
			return err
		}
		return errors.Join(moveLeader(ctx, c, leads), write(ctx, m, 100))
	})
	if err := errors.Join(err, m.Start()); err != nil {
		t.Fatal(err)
	}
	took, err := caughtUp(ctx, c, m)
	if t.Log(took); err != nil {
		t.Fatal(err)
	}
}

// TestCopiedFolder: a process with a copy of the data of a member that runs ends, and says where that one answers.
func TestCopiedFolder(t *testing.T) {
	dv := build(t, cluster.EtcdDV)
	c := mending(t, dv)
	ctx, cancel := context.WithTimeout(t.Context(), readTimeout)
	defer cancel()
	m := c.Members()[0]
	m.Stop()
	if _, err := keep(m); err != nil {
		t.Fatal(err)
	}
	const writes = 20 // that the copy lacks
	if err := errors.Join(m.Restart(ctx), write(ctx, m, writes)); err != nil {
		t.Fatal(err)
	}
	killed := make(chan struct{})
	time.AfterFunc(rand.N(200*time.Millisecond), func() { // another member, about when the copy starts
		defer close(killed)
		c.Members()[1+rand.IntN(2)].Kill()
	})
	const here, there = "http://127.0.0.1:0", "http://127.0.0.1:1"
	out, err := exec.CommandContext(ctx, dv, "--dv-rollback=recover", "--name="+m.Name, "--data-dir="+filepath.Join(m.Dir, "copy"), "--listen-peer-urls="+here, "--listen-client-urls="+here,
		"--initial-advertise-peer-urls="+there, "--advertise-client-urls="+there, "--initial-cluster="+m.Name+"="+there).CombinedOutput()
	if want := `"answers-at":"` + m.PeerURL + `","this-one-at":["` + there; ctx.Err() != nil || !bytes.Contains(out, []byte(want)) {
		t.Errorf("%v: no %s in\n%s", err, want, out)
	}
	<-killed
	cli, err := m.Client()
	if err := errors.Join(err, m.WaitReady(ctx)); err != nil {
		t.Fatal(err)
	}
	defer cli.Close()
	if r, err := cli.Get(ctx, "more", clientv3.WithSerializable()); err != nil || len(r.Kvs) != 1 || r.Kvs[0].Version != writes {
		t.Errorf("after %d writes: %v, %v", writes, r, err)
	}
}

// moveLeader has a member lead, as etcdctl move-leader does.
func moveLeader(ctx context.Context, c *cluster.Cluster, m *cluster.Member) error {
	leads, err := c.Leader(ctx)
	if err != nil || leads == m {
		return err
	}
	to, err := m.Status(ctx)
	if err != nil {
		return err
	}
	cli, err := leads.Client()
	if err != nil {
		return err
	}
	defer cli.Close()
	_, err = cli.MoveLeader(ctx, to.Header.MemberId)
	return err
}

// write has a member do some writes.
func write(ctx context.Context, m *cluster.Member, n int) error {
	cli, err := m.Client()
	if err != nil {
		return err
	}
	defer cli.Close()
	for range n {
		if _, err := cli.Put(ctx, "more", "x"); err != nil {
			return fmt.Errorf("write through %s: %w", m.Name, err)
		}
	}
	return nil
}

// caughtUp waits until a member that has just been started has applied what the leader has, and returns how long that took
// from the start of its transport.
func caughtUp(ctx context.Context, c *cluster.Cluster, m *cluster.Member) (time.Duration, error) {
	if err := m.WaitReady(ctx); err != nil {
		return 0, err
	}
	for {
		leads, err := c.Leader(ctx)
		if err != nil {
			return 0, fmt.Errorf("%s has not caught up: %w", m.Name, err)
		}
		all, err := leads.Status(ctx)
		if err != nil {
			continue // it has just ended
		}
		has, err := m.Status(ctx)
		if err != nil {
			return 0, err
		}
		if has.RaftAppliedIndex >= all.RaftAppliedIndex {
			now := time.Now()
			states, err := m.States(ctx)
			if err != nil || len(states) == 0 {
				return 0, fmt.Errorf("%s shows %d transports: %w", m.Name, len(states), err)
			}
			return now.Sub(states[0].Started), nil
		}
	}
}

// named reports an error if a member does not say that another one's disk went back, or says so of anybody else.
func named(ctx context.Context, m, by *cluster.Member) error {
	of, err := m.States(ctx)
	if err != nil {
		return err
	}
	says, err := by.States(ctx)
	if err != nil {
		return err
	}
	for _, r := range says[0].Rollbacks {
		if r.Member == of[0].Member && r.Time.After(of[0].Started) {
			return nil
		}
	}
	return fmt.Errorf("%s does not say that the disk of %s went back: %+v", by.Name, m.Name, says[0].Rollbacks)
}
