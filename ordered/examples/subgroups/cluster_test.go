package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
)

const (
	// testMembers is the smallest number with which the top level outlives the majority of a shard. Shard 0
	// begins on the members 1, 2 and 3.
	testMembers = 5
	testTimeout = 2 * time.Minute
	linkDelay   = time.Millisecond
	writePause  = 500 * time.Millisecond
)

// A testCluster is a store in virtual time, with a workload that writes from the start.
type testCluster struct {
	t       *testing.T
	ctx     context.Context
	dir     string
	network memnet.Network
	peers   map[fabric.MemberID]string
	running map[fabric.MemberID]*member
	client  *client
	load    *workload
}

// withCluster calls test as soon as the members of a new store have started.
func withCluster(t *testing.T, test func(*testing.T, *testCluster)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()

		c := &testCluster{t: t, ctx: ctx, dir: t.TempDir()}
		c.peers = map[fabric.MemberID]string{}
		c.running = map[fabric.MemberID]*member{}
		for id := fabric.MemberID(1); id <= testMembers; id++ {
			c.peers[id] = fmt.Sprintf("http://10.0.0.%d:7001", id)
		}
		c.network.SetDelay(linkDelay)
		defer synctest.Wait() // The handlers of closed connections may still log.
		defer c.network.Close()
		defer func() { c.stop(membersOf(c.running)...) }()

		c.must(c.host(1).found())
		c.start(membersOf(c.peers)...)
		c.client = newClient(c.peers, c.network.Dial)
		c.load = startWorkload(ctx, c.client, writePause)
		defer c.load.stop()

		test(t, c)
	})
}

func (c *testCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *testCluster) host(id fabric.MemberID) host {
	log := slog.New(slog.NewTextHandler(c.t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})).With("self", id)
	return host{id: id, dir: filepath.Join(c.dir, id.String()), peers: c.peers, log: log}
}

func (c *testCluster) start(ids ...fabric.MemberID) {
	for _, id := range ids {
		l, dial, err := c.network.Attach(c.peers[id])
		c.must(err)
		m, err := startMember(c.host(id), l, dial)
		c.must(err)
		c.running[id] = m
	}
}

func (c *testCluster) stop(ids ...fabric.MemberID) {
	for _, id := range ids {
		c.running[id].stop()
		delete(c.running, id)
	}
}

// replaceDisks restarts members on empty directories.
func (c *testCluster) replaceDisks(ids ...fabric.MemberID) {
	c.stop(ids...)
	for _, id := range ids {
		c.must(os.RemoveAll(c.host(id).dir))
	}
	c.start(ids...)
}

// hasDirectory reports whether a member stores any generation of shard 0.
func (c *testCluster) hasDirectory(id fabric.MemberID) bool {
	paths, err := filepath.Glob(c.host(id).path("shard0-*"))
	c.must(err)
	return len(paths) > 0
}

// assignmentAt returns a member's copy of the plan for shard 0.
func (c *testCluster) assignmentAt(id fabric.MemberID) assignment {
	return c.running[id].top.localPlan().Shards[0]
}

// votersAt returns the voters of shard 0 that a member knows.
func (c *testCluster) votersAt(id fabric.MemberID) members {
	if replica := c.running[id].keepers[0].replica.Load(); replica != nil {
		return replica.State().View.Voters
	}
	return nil
}

// await waits until cond holds. It polls often enough to see a state that lasts for only one message delay.
func (c *testCluster) await(what string, cond func() bool) {
	c.t.Helper()
	for !cond() {
		if !sleep(c.ctx, linkDelay/2) {
			c.t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// check waits until all shards work on the running members, and verifies the acknowledged writes.
func (c *testCluster) check() {
	c.t.Helper()
	_, err := awaitLayout(c.ctx, c.client, membersOf(c.running))
	c.must(err)
	c.must(c.load.awaitProgress(c.ctx))
	c.must(c.load.verify(c.ctx))
}

// checkUnavailable verifies that shard 0 answers no query for longer than a new layout takes.
func (c *testCluster) checkUnavailable() {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.ctx, 4*gracePeriod)
	defer cancel()
	if replies, err := c.client.query(ctx, 0, question{}); err == nil {
		c.t.Fatalf("the members %v answer for a shard that has lost its majority", membersOf(replies))
	}
}
