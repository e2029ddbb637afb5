//go:build long

package scheduled

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/scheduled"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/raftdv"
)

const (
	peerPort = 2380
	// writeSize is the size of each write in bytes.
	writeSize = 256
	// maxWritePause bounds the random pause before a write, which spreads the writes over the cycle.
	maxWritePause = 6 * time.Millisecond
	// writeTimeout is how long a write may take. A write that takes longer counts with this latency.
	writeTimeout = 5 * time.Second
)

// everyMember lists the indices of all members.
var everyMember = []int{0, 1, 2}

// A cluster is a raft cluster with ordered delivery and default timeouts, which has a member on
// each host. Members are indexed from 0.
type cluster struct {
	t       *testing.T
	network *scheduled.Network
	members [members]*member
	// writes is the number of the latest write.
	writes uint64
}

// A member keeps its log in memory.
type member struct {
	node    *raftdv.Node
	storage *raft.MemoryStorage
	dir     string
	loop    sync.WaitGroup

	// applied is the number of the latest write that the member has applied, and progress signals
	// that it has changed.
	applied  atomic.Uint64
	progress chan struct{}
	// restored reports whether the member has received a snapshot.
	restored atomic.Bool
}

// startCluster starts a cluster that runs until the end of the test, and waits until it has settled.
func startCluster(t *testing.T, n *scheduled.Network) *cluster {
	c := &cluster{t: t, network: n}
	var peers []raft.Peer
	for i := range members {
		peers = append(peers, raft.Peer{ID: uint64(i + 1)})
	}

	for i := range members {
		m := &member{
			storage:  raft.NewMemoryStorage(),
			dir:      t.TempDir(),
			progress: make(chan struct{}, 1),
		}
		c.members[i] = m

		node, err := netns.Inside(n.Path(i), func() (*raftdv.Node, error) {
			return raftdv.StartNode(c.raftConfig(i), peers, c.nodeConfig(i))
		})
		check(t, err)
		m.start(t, node)
		t.Cleanup(m.stop)
	}

	poll.NoError(t, "the cluster has settled", c.checkSettled)
	return c
}

func (c *cluster) raftConfig(i int) *raft.Config {
	return &raft.Config{
		ID:              uint64(i + 1),
		ElectionTick:    10,
		HeartbeatTick:   1,
		PreVote:         true,
		CheckQuorum:     true,
		Storage:         c.members[i].storage,
		MaxSizePerMsg:   1 << 20,
		MaxInflightMsgs: 256,
		Logger:          &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
	}
}

func (c *cluster) nodeConfig(i int) raftdv.Config {
	urls := map[fabric.MemberID]string{}
	for j := range members {
		urls[fabric.MemberID(j+1)] = fmt.Sprintf("http://%s:%d", scheduled.Address(j), peerPort)
	}

	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		return c.network.Dial(ctx, i, addr)
	}

	return raftdv.Config{
		Dir:             c.members[i].dir,
		OrderedDelivery: true,
		Network: mesh.Config{
			ClusterID: 1,
			Peers:     urls,
			Dial:      dial,
			Fabrics:   []string{mesh.FabricUDP, mesh.FabricStream},
			Priority:  c.network.Schedule.Priority,
		},
	}
}

// checkSettled returns an error unless every member has a leader, belongs to a complete view, and
// reaches its peers over udp.
func (c *cluster) checkSettled() error {
	for i, m := range c.members {
		if m.node.Status().Lead == raft.None {
			return fmt.Errorf("member %d has no leader", i+1)
		}

		state := m.node.State()
		order := state.Order
		if len(order.Members) != members || order.Changing || order.Bypassing != "" {
			return fmt.Errorf("member %d does not deliver in order: %+v", i+1, order)
		}
		for _, peer := range state.Peers {
			if peer.Route != mesh.FabricUDP {
				return fmt.Errorf("member %d reaches member %s by the route %q", i+1, peer.Member, peer.Route)
			}
		}
	}
	return nil
}

// A standing holds the part of a member's state that changes only if the cluster is disturbed.
type standing struct {
	leader         uint64
	term           uint64
	view           uint64
	bypassEpisodes uint64
}

func (c *cluster) standings() (all [members]standing) {
	for i, m := range c.members {
		status := m.node.Status()
		order := m.node.State().Order
		all[i] = standing{
			leader:         status.Lead,
			term:           status.GetTerm(),
			view:           order.View,
			bypassEpisodes: order.BypassEpisodes,
		}
	}
	return all
}

// write pauses, proposes an entry at member i, and returns the time until that member applied it.
func (c *cluster) write(i int) time.Duration {
	sleep(c.t, 1+rand.N(maxWritePause))
	c.writes++
	data := make([]byte, writeSize)
	binary.BigEndian.PutUint64(data, c.writes)

	ctx, cancel := context.WithTimeout(c.t.Context(), writeTimeout)
	defer cancel()
	m := c.members[i]
	begin := time.Now()
	if err := m.node.Propose(ctx, data); err != nil {
		c.t.Logf("write %d at member %d: %v", c.writes, i+1, err)
		return writeTimeout
	}

	for m.applied.Load() != c.writes {
		select {
		case <-m.progress:
		case <-ctx.Done():
			return writeTimeout
		}
	}
	return time.Since(begin)
}

// sleep pauses for d, which must be positive. Unlike time.Sleep, it does not round to milliseconds,
// which would favor a few phases of the cycle.
func sleep(t *testing.T, d time.Duration) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
	check(t, err)
	timer := os.NewFile(uintptr(fd), "timer")
	defer timer.Close()

	check(t, unix.TimerfdSettime(fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil))
	var expirations uint64
	check(t, binary.Read(timer, binary.NativeEndian, &expirations))
}

// writeUntil writes through the given members in turn, one write at a time, until done returns true.
// It writes at least once, and ends the test after poll.Timeout.
func (c *cluster) writeUntil(done func() bool, through ...int) (all latencies) {
	c.t.Helper()
	for begin := time.Now(); time.Since(begin) < poll.Timeout; {
		i := through[len(all)%len(through)]
		all = append(all, c.write(i))
		if done() {
			return all
		}
	}

	c.t.Fatalf("the condition is still false after %v", all)
	return nil
}

// writeFor is like writeUntil, but writes for the duration d.
func (c *cluster) writeFor(d time.Duration, through ...int) latencies {
	begin := time.Now()
	return c.writeUntil(func() bool { return time.Since(begin) >= d }, through...)
}

// latencies holds the latencies of at least one write.
type latencies []time.Duration

func (l latencies) percentile(p int) time.Duration {
	sorted := slices.Sorted(slices.Values(l))
	return sorted[(len(l)-1)*p/100].Round(10 * time.Microsecond)
}

func (l latencies) String() string {
	return fmt.Sprintf("%d writes, median %v, 90th percentile %v, 99th %v, maximum %v",
		len(l), l.percentile(50), l.percentile(90), l.percentile(99), l.percentile(100))
}

// start runs the Ready loop of node until stop is called.
func (m *member) start(t *testing.T, node *raftdv.Node) {
	m.node = node
	m.loop.Go(func() {
		for {
			select {
			case rd := <-node.Ready():
				if err := m.handle(&rd); err != nil {
					t.Errorf("handle Ready: %v", err)
					return
				}
				node.Advance()
			case <-node.Done():
				return
			}
		}
	})
}

func (m *member) stop() {
	m.node.Stop()
	m.loop.Wait()
}

func (m *member) handle(rd *raft.Ready) error {
	if !raft.IsEmptySnap(rd.Snapshot) {
		if err := m.storage.ApplySnapshot(rd.Snapshot); err != nil {
			return err
		}
		m.restored.Store(true)
	}
	if !raft.IsEmptyHardState(rd.HardState) {
		if err := m.storage.SetHardState(rd.HardState); err != nil {
			return err
		}
	}
	if err := m.storage.Append(rd.Entries); err != nil {
		return err
	}

	for _, e := range rd.CommittedEntries {
		if err := m.apply(e); err != nil {
			return err
		}
	}
	return nil
}

func (m *member) apply(e *raftpb.Entry) error {
	if e.GetType() == raftpb.EntryConfChange {
		change := new(raftpb.ConfChange)
		if err := proto.Unmarshal(e.GetData(), change); err != nil {
			return err
		}
		m.node.ApplyConfChange(change)
		return nil
	}

	if len(e.GetData()) == writeSize {
		m.applied.Store(binary.BigEndian.Uint64(e.GetData()))
		select {
		case m.progress <- struct{}{}:
		default:
		}
	}
	return nil
}
