package raftdv

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
)

// single returns valid settings for member 1 of a cluster without other members.
func single(t *testing.T) (*raft.Config, Config) {
	var network memnet.Network
	l, err := network.Listen("127.0.0.1:0")
	must(t, err)

	return raftConfig(1, raft.NewMemoryStorage()), Config{Dir: t.TempDir(), Network: mesh.Config{
		Peers:    map[fabric.MemberID]string{1: "http://" + l.Addr().String()},
		Listener: l,
		Dial:     network.Dial,
	}}
}

var onlyFirst = []raft.Peer{{ID: 1}}

func TestStartRefusesInvalidSettings(t *testing.T) {
	for want, change := range map[string]func(*raft.Config, *Config){
		"ReadOnlySafe":         func(rc *raft.Config, _ *Config) { rc.ReadOnlyOption, rc.CheckQuorum = raft.ReadOnlyLeaseBased, true },
		"AsyncStorageWrites":   func(rc *raft.Config, _ *Config) { rc.AsyncStorageWrites = true },
		"MaxSizePerMsg":        func(rc *raft.Config, _ *Config) { rc.MaxSizePerMsg = 0 },
		"Storage is nil":       func(rc *raft.Config, _ *Config) { rc.Storage = nil },
		"heartbeat tick":       func(rc *raft.Config, _ *Config) { rc.HeartbeatTick = 0 },
		"DisableFastElections": func(_ *raft.Config, c *Config) { c.TickInterval = time.Millisecond },
		"is negative":          func(_ *raft.Config, c *Config) { c.RetryTimeout = -1 },
		"Config.Dir is empty":  func(_ *raft.Config, c *Config) { c.Dir = "" },
		"no URL for this":      func(_ *raft.Config, c *Config) { c.Network.Peers = nil },
		"invalid URL":          func(_ *raft.Config, c *Config) { c.Network.Peers[2] = "host" },
	} {
		t.Run(want, func(t *testing.T) {
			rc, cfg := single(t)
			change(rc, &cfg)
			_, err := StartNode(rc, onlyFirst, cfg)
			wantError(t, err, want)
			if cfg.Network.Listener.Close() == nil {
				t.Error("the listener was left open")
			}
		})
	}
}

func TestStartRefusesVoterWithoutURL(t *testing.T) {
	rc, cfg := single(t)
	_, err := StartNode(rc, []raft.Peer{{ID: 1}, {ID: 2}}, cfg)
	wantError(t, err, "voter 2 has no URL")
}

// The transport panics on a malformed URL, so the node must check each source of URLs.
func TestMalformedURLNeverReachesTransport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const bad = "http://no-port"
		c := startCluster(t, 1, Config{})
		m := c.members[1]
		wantError(t, m.AddPeer(2, bad), "invalid URL")

		// Another member may have known the URL from AddPeer, and proposed any Context.
		must(t, m.raft.ProposeConfChange(t.Context(), &raftpb.ConfChange{
			Type:    raftpb.ConfChangeAddLearnerNode.Enum(),
			NodeId:  new(uint64(2)),
			Context: []byte(bad),
		}))
		poll.Until(t, "the learner is added", func() bool { return len(m.cluster.members().Learners) == 1 })
		must(t, m.cluster.receiveSnapshot(&raftpb.Message{Context: []byte(`{"urls":{"3":"` + bad + `","4":"http://127.0.0.1:1"}}`)}))
		poll.Until(t, "only the valid URL is used", func() bool {
			p := m.State().Peers
			return len(p) == 1 && p[0].Member == 4
		})

		m.stop()
		must(t, os.WriteFile(filepath.Join(m.dir, membersFile), []byte(`{"urls":{"5":"`+bad+`"}}`), 0o600))
		_, err := RestartNode(raftConfig(1, m.storage), c.config(m))
		wantError(t, err, "invalid URL")
	})
}

func TestDirServesOneMemberAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, Config{})
		start := func(id, clusterID uint64) error {
			rc, cfg := single(t)
			rc.ID, cfg.Network.ClusterID, cfg.Dir = id, clusterID, c.members[1].dir
			n, err := RestartNode(rc, cfg)
			if err == nil {
				n.Stop()
			}
			return err
		}
		wantError(t, start(1, 7), "in use")
		c.members[1].stop()
		wantError(t, start(2, 7), "belongs to member 1 of cluster 7")
		wantError(t, start(1, 8), "belongs to member 1 of cluster 7")
		c.run(c.members[1], RestartNode)
	})
}

func TestStartRefusesUsedDirWithEmptyStorage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, Config{})
		m := c.members[1]
		m.stop()
		cfg, empty := c.config(m), raftConfig(1, raft.NewMemoryStorage())
		_, err := RestartNode(empty, cfg)
		wantError(t, err, "had a log")
		_, err = StartNode(empty, onlyFirst, cfg)
		wantError(t, err, "had a log")
	})
}

func TestLargestProposalIsCommittedAndLargerOneIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		if err := c.members[1].Propose(t.Context(), make([]byte, MaxProposal+1)); !errors.Is(err, ErrTooLarge) {
			t.Errorf("Propose returned %v, want ErrTooLarge", err)
		}
		c.write(1, strings.Repeat("x", MaxProposal))
	})
}

// The program skips entries that it has applied, but its storage does not have their configuration.
func TestRestartRefusesOutdatedConfState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		m := c.members[1]
		restart := func() error {
			m.stop()
			rc := raftConfig(1, m.storage)
			rc.Applied = m.appliedIndex()
			_, err := RestartNode(rc, c.config(m))
			return err
		}
		wantError(t, restart(), "returns the voters []")

		m.compact(t)
		c.run(m, RestartNode)
		c.add(4)
		c.write(1, "grown")
		wantError(t, restart(), "returns the voters [1 2 3]")
	})
}

// The first Ready of a new cluster contains an entry that adds member 1, and commits it.
func TestNodeFailsWhenReadyLoopNeglectsDuty(t *testing.T) {
	add := func(id uint64) *raftpb.ConfChange { return &raftpb.ConfChange{NodeId: &id} }
	for _, tt := range []struct {
		name, want string
		handle     func(n *Node, store func())
	}{
		{"Advance before storing", "lacks entry 1", func(n *Node, store func()) { n.ApplyConfChange(add(1)); n.Advance(); store() }},
		{"Advance twice", "without a Ready", func(n *Node, store func()) { store(); n.Advance(); n.Advance() }},
		{"change not applied", "index 1 was not applied", func(n *Node, store func()) { store(); n.Advance() }},
		{"change not committed", "not the next committed change", func(n *Node, _ func()) { n.ApplyConfChange(add(2)) }},
		{
			"change applied twice",
			"not the next committed change",
			func(n *Node, _ func()) { n.ApplyConfChange(add(1)); n.ApplyConfChange(add(1)) },
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rc, cfg := single(t)
				cfg.ConfChangeTimeout = 200 * time.Millisecond
				n, err := StartNode(rc, onlyFirst, cfg)
				must(t, err)
				defer n.Stop()
				rd := <-n.Ready()
				tt.handle(n, func() { save(rc.Storage.(*raft.MemoryStorage), rd) })
				select {
				case <-n.Done():
				case <-n.Ready():
					t.Fatal("the node delivered another Ready")
				case <-time.After(poll.Timeout):
					t.Fatal("the node did not stop")
				}
				wantError(t, n.Err(), tt.want)
				wantError(t, n.Propose(t.Context(), []byte("x")), tt.want)
				wantError(t, n.ReadIndex(t.Context(), nil), tt.want)
			})
		})
	}
}

func TestRejectedConfChangeIsAcceptedAfterAdvance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rc, cfg := single(t)
		n, err := StartNode(rc, onlyFirst, cfg)
		must(t, err)
		defer n.Stop()
		save(rc.Storage.(*raft.MemoryStorage), <-n.Ready())
		n.Advance()
		if applied := n.Status().Applied; applied != 0 {
			t.Errorf("raft's applied index is %d before ApplyConfChange, want 0", applied)
		}
		n.ApplyConfChange(new(raftpb.ConfChange))
		poll.Until(t, "raft has advanced", func() bool { return n.Status().Applied == 1 })
		wantError(t, n.Step(t.Context(), new(raftpb.Message)), "remove the call of Step")
	})
}
