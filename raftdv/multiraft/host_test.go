package multiraft

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/fabric/mesh"
	core "github.com/raftdv/dv/internal/core/multiraft"
	"github.com/raftdv/dv/internal/dev/poll"
)

func TestGroupsFailOverAndRestartedHostCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 60
		c := newCluster(t, 3, nil)
		addEverywhere(c, n)
		c[1].proposeAll(n, "a")
		c[1].awaitAll(n, "a")
		c[3].lead(0)

		c[3].stop()
		c[1].proposeAll(n, "b")
		c[2].awaitAll(n, "a", "b")

		c[3].start()
		c[3].awaitAll(n, "a", "b")
		c[3].proposeAll(n, "c")
		for _, m := range c {
			m.awaitAll(n, "a", "b", "c")
		}
		awaitSleep(t, c)
	})
}

func TestExitOfLeaderIsDetectedWithoutTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		checkFailoverAfterExit(t, newCluster(t, 3, slowHeartbeats), mesh.FabricStream)
	})
}

// slowHeartbeats makes the heartbeats so slow that only the report of an exit can explain a failover.
func slowHeartbeats(cfg *Config) { cfg.Heartbeat = poll.Timeout }

// checkFailoverAfterExit waits until three hosts use the given route, and stops a group's leader.
func checkFailoverAfterExit(t *testing.T, c map[uint64]*member, route string) {
	for _, m := range c {
		for id := range c {
			poll.Until(t, "the hosts are connected", func() bool { return id == uint64(m.cfg.ID) || m.route(id) == route })
		}
	}

	resetPeers(t, c) // Adding a peer sends it a heartbeat.
	awaitSleep(t, c)

	addEverywhere(c, 1)
	c[3].lead(0)

	// A frame that arrives after the report of the exit would revoke that report.
	awaitSleep(t, c)
	c[3].stop()
	c[1].proposeAll(1, "a")
	c[2].awaitAll(1, "a")
}

func (m *member) route(to uint64) string {
	for _, p := range m.State().Peers {
		if p.Member == fabric.MemberID(to) {
			return p.Route
		}
	}
	return ""
}

func TestGroupCommitsThroughRelayWhenItsOnlyLinkIsCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var network memnet.Network
		c := newClusterOn(t, 3, network.Attach, nil)
		c[1].add(0, 1, 2)
		c[2].add(0, 1, 2)
		c[1].proposeAll(1, "a")
		c[2].awaitAll(1, "a")

		network.Cut(c[1].url(), c[2].url())
		c[1].proposeAll(1, "b")
		c[2].awaitAll(1, "a", "b")
		if got := c[1].route(2); got != mesh.FabricRelay {
			t.Errorf("route = %q, want a relay", got)
		}
	})
}

// Each host is isolated in turn. The first one leads at that time.
func TestMajorityCommitsWhileHostIsIsolatedAndHostCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var network memnet.Network
		c := newClusterOn(t, 3, network.Attach, nil)
		addEverywhere(c, 1)
		c[1].lead(0)

		var values []string
		for id := uint64(1); id <= 3; id++ {
			isolated := c[id]
			writer := c[id%3+1]
			value := fmt.Sprint("without-", id)
			values = append(values, value)

			awaitSleep(t, c)
			network.Isolate(isolated.url())
			if !writer.write(value, len(value), 9*time.Second) {
				t.Fatalf("the majority cannot commit without host %d", id)
			}
			time.Sleep(time.Second)
			if isolated.inspect(0, func(r *replica) bool { return slices.Contains(r.values, value) }) {
				t.Fatalf("host %d has applied an entry while it was isolated", id)
			}

			network.Heal()
			isolated.awaitAll(1, values...)
		}
	})
}

func TestNewHostReceivesSnapshotsOfSeveralGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 6
		c := newCluster(t, 2, func(cfg *Config) {
			cfg.MaxSnapshots = n // more than a host receives at a time
			cfg.SnapshotRate = 1 << 40
			cfg.Network.Peers = map[fabric.MemberID]string{cfg.ID: cfg.Network.Peers[cfg.ID]}
		})
		// Each snapshot is different, and spans several chunks.
		value := func(id GroupID) string { return strings.Repeat(fmt.Sprint(id), 300<<10) }
		for id := range GroupID(n) {
			c[1].add(id, 1)
			c[2].add(id)
			must(t, c[1].Propose(t.Context(), id, []byte(value(id))))
			poll.Until(t, "the entry is applied", func() bool {
				return c[1].inspect(id, func(r *replica) bool { return len(r.values) == 1 })
			})
			must(t, c[1].ProposeConfChange(t.Context(), id, &raftpb.ConfChange{
				Type:   raftpb.ConfChangeAddLearnerNode.Enum(),
				NodeId: new(uint64(2)),
			}))
			poll.Until(t, "the learner is added", func() bool {
				return c[1].inspect(id, func(r *replica) bool { return len(r.conf.Learners) == 1 })
			})
		}
		must(t, c[1].AddPeer(2, c[2].cfg.Network.Peers[2]))
		must(t, c[2].AddPeer(1, c[1].cfg.Network.Peers[1]))
		for id := range GroupID(n) {
			poll.Until(t, "the snapshot is applied", func() bool {
				return c[2].inspect(id, func(r *replica) bool { return slices.Equal(r.values, []string{value(id)}) })
			})
		}
		if got := c[1].Stats().SnapshotsSent; got < n {
			t.Errorf("SnapshotsSent = %d, want at least %d", got, n)
		}
		c[1].RemovePeer(2)
		poll.Until(t, "the removed host notices", func() bool { return c[2].Stats().ReachablePeers == 0 })
	})
}

func TestHeartbeatsAndCallsContinueWhileProgramSyncs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) { cfg.StallAfter = poll.Timeout })
		addEverywhere(c, 1)
		c[1].lead(0)
		awaitSleep(t, c)

		release := c[1].holdDisk()
		defer release()
		before := c[1].Stats()
		c[1].proposeAll(1, "a")
		poll.Until(t, "the host has sent ten heartbeats to each peer, and still hears both", func() bool {
			s := c[1].Stats()
			return s.FramesSent >= before.FramesSent+20 && s.ReachablePeers == 2
		})
		if got := c[1].Stats().Batches - before.Batches; got > 1 {
			t.Errorf("the host delivered %d batches without Advance, want 1", got)
		}
		release()
		c[1].awaitAll(1, "a")
	})
}

func TestProposalsOfOneBatchTravelInOneMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 200
		c := newCluster(t, 3, func(cfg *Config) { cfg.StallAfter = poll.Timeout })
		addEverywhere(c, 1)
		c[1].lead(0)
		awaitSleep(t, c)

		before := c[1].Stats().MessagesSent
		func() {
			release := c[1].holdDisk()
			defer release()
			for range n {
				c[1].proposeAll(1, "a")
			}
		}()
		c[2].awaitAll(1, slices.Repeat([]string{"a"}, n)...)
		if got := c[1].Stats().MessagesSent - before; got >= n {
			t.Errorf("the leader sent %d messages for %d proposals, want far fewer", got, n)
		}
	})
}

func TestReadIndexAtFollowerCoversCommittedEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		addEverywhere(c, 1)
		c[1].lead(0)
		c[1].proposeAll(1, "a")
		c[1].awaitAll(1, "a")
		s, err := c[1].Status(0)
		must(t, err)
		must(t, c[2].ReadIndex(t.Context(), 0, []byte("read")))
		poll.Until(t, "the read is answered", func() bool {
			return c[2].inspect(0, func(r *replica) bool {
				return len(r.reads) == 1 && string(r.reads[0].RequestCtx) == "read" && r.reads[0].Index >= s.GetCommit()
			})
		})
	})
}

func TestProposalIsRetriedOnlyUntilItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2, nil)
		c[1].add(0, 1, 2)
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		if err := c[1].Propose(ctx, 0, []byte("expired")); err != nil && ctx.Err() == nil {
			t.Fatal(err)
		}
		c[1].proposeAll(1, "patient")
		<-ctx.Done()
		time.Sleep(time.Nanosecond) // A retry at the deadline itself is allowed.
		c[2].add(0, 1, 2)
		c[2].awaitAll(1, "patient")
	})
}

func TestStartRefusesInvalidConfigurationAndClosesListener(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		used := t.TempDir()
		newCluster(t, 1, func(c *Config) { c.Dir = used })
		for want, change := range map[string]func(*Config){
			"is in use":           func(c *Config) { c.Dir = used },
			"reserved by raft":    func(c *Config) { c.ID = 0 },
			"no URL for this":     func(c *Config) { c.ID = 2 },
			"Config.Dir is empty": func(c *Config) { c.Dir = "" },
			"SnapshotRate":        func(c *Config) { c.SnapshotRate = -1 },
			"Heartbeat":           func(c *Config) { c.Heartbeat = time.Microsecond },
			"CatchUpTimeout":      func(c *Config) { c.CatchUpTimeout = -1 },
			"client certificate":  func(c *Config) { c.Network.TLS = new(tls.Config) },
		} {
			cfg := single(t)
			change(&cfg)
			if _, err := Start(cfg); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("Start() = %v, want an error with %q", err, want)
			}
			if cfg.Network.Listener.Close() == nil {
				t.Errorf("%s: the listener was still open", want)
			}
		}
	})
}

func TestMisuseIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newCluster(t, 1, nil)[1]
		m.add(0, 1)
		storage := raft.NewMemoryStorage()
		for want, err := range map[string]error{
			"CheckQuorum":  m.AddGroup(1, &raft.Config{Storage: storage, CheckQuorum: true}),
			"ReadOnlySafe": m.AddGroup(1, &raft.Config{Storage: storage, ReadOnlyOption: raft.ReadOnlyLeaseBased}),
			"is nil":       m.AddGroup(1, nil),
			"invalid URL":  m.AddPeer(2, "localhost"),
			"another host": m.AddPeer(1, "http://127.0.0.1:1"),
		} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error with %q", err, want)
			}
		}
		is := func(err, want error) {
			t.Helper()
			if !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		}
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		is(m.Propose(canceled, 0, nil), context.Canceled)
		is(m.AddGroup(0, &raft.Config{Storage: storage}), ErrGroupExists)
		is(m.Propose(t.Context(), 0, make([]byte, MaxProposal+1)), ErrTooLarge)
		is(m.RemoveGroup(0), nil)
		is(m.Propose(t.Context(), 0, nil), ErrUnknownGroup)

		m.add(2, 1)
		m.stop()
		is(m.Propose(t.Context(), 2, nil), ErrStopped)
		is(m.AddPeer(2, "http://127.0.0.1:1"), ErrStopped)
		m.RemovePeer(2)
		m.Advance()
		if got := m.Stats().Groups; got != 1 {
			t.Errorf("after Stop, Stats().Groups = %d, want 1", got)
		}
	})
}

func TestMetricsArePerHostAndEndWithStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		registry := prometheus.NewPedanticRegistry()
		c := newCluster(t, 3, func(cfg *Config) { cfg.Registerer = registry })
		addEverywhere(c, 5)
		c[3].stop()
		families, err := registry.Gather()
		must(t, err)
		isRoute := func(f *dto.MetricFamily) bool { return f.GetName() == "raftdv_multiraft_route" }
		if i := slices.IndexFunc(families, isRoute); i < 0 || len(families[i].Metric) != 4 {
			t.Error("the routes of two hosts to two peers each are not exported")
		}
		families = slices.DeleteFunc(families, func(f *dto.MetricFamily) bool {
			return isRoute(f) || !strings.HasPrefix(f.GetName(), "raftdv_multiraft_")
		})
		if len(families) != len(statsMetrics(Stats{})) {
			t.Errorf("got %d metrics, want %d", len(families), len(statsMetrics(Stats{})))
		}
		for _, f := range families {
			if len(f.Metric) != 2 {
				t.Errorf("%s has %d series, want one for each running host", f.GetName(), len(f.Metric))
			}
			if label := f.Metric[0].Label[0]; label.GetName() != "local" || label.GetValue() != "1" {
				t.Errorf("%s has the label %v, want local=1", f.GetName(), label)
			}
			if got := f.Metric[0].GetGauge().GetValue(); f.GetName() == "raftdv_multiraft_groups" && got != 5 {
				t.Errorf("%s = %v, want 5", f.GetName(), got)
			}
		}
	})
}

func TestFullInboxBlocksDeliveryUntilLoopTakesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var in inbox
		in.init()
		in.addFrame(2, make([]byte, maxInboxBytes))
		go in.addFrame(2, []byte("x"))
		for _, want := range []int{maxInboxBytes, 1} {
			synctest.Wait()
			var r round
			if in.take(&r); len(r.events) != 1 || r.size != want {
				t.Errorf("took %d frames with %d bytes, want one with %d", len(r.events), r.size, want)
			}
		}
	})
}

func TestInboxKeepsCopiesOfFramesOfAnySizeInOrder(t *testing.T) {
	var in inbox
	in.init()

	var r round
	sizes := []int{0, 1, chunkSize - 1, 1, chunkSize + 1, 20, chunkSize, chunkSize / 2, chunkSize/2 + 1}
	for range 3 {
		for i, size := range sizes {
			body := bytes.Repeat([]byte{byte(i + 1)}, size)
			in.addFrame(2, body)
			clear(body) // The port reuses its buffer.
		}

		in.take(&r)
		for i, size := range sizes {
			if !bytes.Equal(r.bodies[i], bytes.Repeat([]byte{byte(i + 1)}, size)) {
				t.Errorf("frame %d, of %d bytes, has changed", i, size)
			}
		}
		r.reset()
	}
}

func TestProposeReportsBusyGroupAtItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newCluster(t, 1, nil)[1]
		m.add(1, 1, 2) // The group cannot elect a leader.
		for i := range core.MaxRequests {
			if err := m.Propose(t.Context(), 1, []byte("x")); err != nil {
				t.Fatalf("proposal %d returned %v", i, err)
			}
		}
		if err := m.Propose(t.Context(), 1, []byte("x")); !errors.Is(err, ErrBusy) {
			t.Errorf("the proposal beyond the limit returned %v, want ErrBusy", err)
		}
	})
}
