package multiraft

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/fabric/mesh"
	core "github.com/raftdv/dv/internal/core/multiraft"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/teststream"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var quiet = &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A replica's state machine is the list of its entries' data.
type replica struct {
	log     *raft.MemoryStorage
	files   *teststream.Files // the received snapshots, if they are streamed
	synced  *raftpb.HardState // as of the last Ready with MustSync
	applied uint64
	conf    *raftpb.ConfState
	values  []string
	reads   []raft.ReadState
	err     error // from the last Ready
	soft    raft.SoftState
	removed bool // a Ready has reported the replica's removal
}

// A member is a host and its program. Its replicas survive a restart.
type member struct {
	*Host
	t      *testing.T
	cfg    Config
	done   chan struct{}
	attach attachFunc

	// disk holds a value while a batch is synced or a test delays that. It is not a mutex, because
	// waiting for a mutex would stop the virtual clock.
	disk chan struct{}

	mu       sync.Mutex // guards replicas and their fields
	replicas map[GroupID]*replica
	unknown  map[GroupID]fabric.MemberID // the latest UnknownFrom of each group

	writeTime atomic.Int64 // how long a batch with MustSync takes, in nanoseconds
}

// newCluster starts the hosts 1 to n on an in-memory network. It must be called in a synctest
// bubble. configure may be nil.
func newCluster(t *testing.T, n uint64, configure func(*Config)) map[uint64]*member {
	return newClusterOn(t, n, new(memnet.Network).Attach, configure)
}

// An attachFunc is like [memnet.Network.Attach].
type attachFunc func(url string) (net.Listener, memnet.DialFunc, error)

// newClusterOn starts the hosts 1 to n with listeners and dialers from attach.
func newClusterOn(t *testing.T, n uint64, attach attachFunc, configure func(*Config)) map[uint64]*member {
	peers := map[fabric.MemberID]string{}
	members := map[uint64]*member{}
	for id := uint64(1); id <= n; id++ {
		l, dial, err := attach(fmt.Sprintf("http://127.0.0.%d:0", id))
		must(t, err)
		peers[fabric.MemberID(id)] = "http://" + l.Addr().String()
		members[id] = &member{
			t: t,
			cfg: Config{
				ID:      fabric.MemberID(id),
				Dir:     t.TempDir(),
				Network: mesh.Config{Peers: peers, Listener: l, Dial: dial},
			},
			attach:   attach,
			disk:     make(chan struct{}, 1),
			replicas: map[GroupID]*replica{},
			unknown:  map[GroupID]fabric.MemberID{},
		}
	}

	for _, m := range members {
		if configure != nil {
			configure(&m.cfg)
		}
		m.start()
		t.Cleanup(m.stop)
	}
	return members
}

// single returns a valid configuration for host 1 of an in-memory network without other hosts.
func single(t *testing.T) Config {
	var network memnet.Network
	l, err := network.Listen("127.0.0.1:0")
	must(t, err)

	return Config{ID: 1, Dir: t.TempDir(), Network: mesh.Config{
		Peers:    map[fabric.MemberID]string{1: "http://" + l.Addr().String()},
		Listener: l,
		Dial:     network.Dial,
	}}
}

func (m *member) url() string { return m.cfg.Network.Peers[m.cfg.ID] }

func (m *member) start() {
	if m.cfg.Network.Listener == nil {
		l, _, err := m.attach(m.url())
		must(m.t, err)
		m.cfg.Network.Listener = l
	}

	h, err := Start(m.cfg)
	must(m.t, err)
	m.Host = h
	m.done = make(chan struct{})
	m.cfg.Network.Listener = nil

	for id, r := range m.replicas {
		must(m.t, h.AddGroup(id, &raft.Config{Storage: r.log, Applied: r.applied, Logger: quiet}))
	}
	go m.serve()
}

func (m *member) stop() {
	m.Stop()
	<-m.done
}

// add adds a replica of a new group with the given voters, or an empty replica if there are none.
func (m *member) add(id GroupID, voters ...uint64) {
	m.addWith(id, func(r *replica) raft.Storage { return r.log }, voters...)
}

// addWith is like add, but the host gets the result of storage.
func (m *member) addWith(id GroupID, storage func(*replica) raft.Storage, voters ...uint64) {
	r := &replica{log: raft.NewMemoryStorage()}
	if len(voters) > 0 {
		r.conf = &raftpb.ConfState{Voters: voters}
		r.applied = 1
		metadata := &raftpb.SnapshotMetadata{Index: new(uint64(1)), Term: new(uint64(1)), ConfState: r.conf}
		must(m.t, r.log.ApplySnapshot(&raftpb.Snapshot{Metadata: metadata}))
		must(m.t, r.log.SetHardState(&raftpb.HardState{Term: new(uint64(1)), Commit: new(uint64(1))}))
	}

	s := storage(r)
	m.mu.Lock()
	m.replicas[id] = r
	m.mu.Unlock()
	must(m.t, m.AddGroup(id, &raft.Config{Storage: s, Logger: quiet}))
}

func addEverywhere(members map[uint64]*member, n GroupID) {
	for id := range n {
		for _, m := range members {
			m.add(id, 1, 2, 3)
		}
	}
}

// holdDisk takes exclusive use of the disk until the first call of release.
func (m *member) holdDisk() (release func()) {
	m.disk <- struct{}{}
	return sync.OnceFunc(func() { <-m.disk })
}

func (m *member) serve() {
	defer close(m.done)
	for batch := range m.Ready() {
		if slices.ContainsFunc(batch, func(rd Ready) bool { return rd.MustSync }) {
			time.Sleep(time.Duration(m.writeTime.Load()))
		}

		release := m.holdDisk()
		m.mu.Lock()
		for _, rd := range batch {
			if rd.UnknownFrom != 0 {
				m.unknown[rd.Group] = rd.UnknownFrom
				continue
			}
			if err := m.handle(m.replicas[rd.Group], rd); err != nil && !errors.Is(err, ErrStopped) {
				m.t.Errorf("host %d, group %d: %v", m.cfg.ID, rd.Group, err)
			}
		}
		m.mu.Unlock()
		release()
		m.Advance()
	}
}

// handle saves and applies rd. The caller must hold m.mu.
func (m *member) handle(r *replica, rd Ready) (err error) {
	r.err = rd.Err
	r.removed = r.removed || rd.Removed
	if rd.SoftState != nil {
		r.soft = *rd.SoftState
	}

	if s := rd.Snapshot; !raft.IsEmptySnap(s) {
		if r.files != nil {
			s = &raftpb.Snapshot{Metadata: s.Metadata, Data: r.files.Take(s.Data)}
		}
		err = r.log.ApplySnapshot(s)
		r.applied = s.Metadata.GetIndex()
		r.conf = s.Metadata.ConfState
		r.values = strings.Fields(string(s.Data))
	}
	if !raft.IsEmptyHardState(rd.HardState) {
		err = errors.Join(err, r.log.SetHardState(rd.HardState))
	}
	err = errors.Join(err, r.log.Append(rd.Entries))
	if err != nil {
		return err
	}

	if rd.MustSync {
		r.synced, _, _ = r.log.InitialState()
	}

	r.reads = append(r.reads, rd.ReadStates...)
	for _, e := range rd.CommittedEntries {
		r.applied = e.GetIndex()
		if e.GetType() == raftpb.EntryNormal {
			r.values = append(r.values, strings.Fields(string(e.Data))...)
			continue
		}

		// A new replica needs a snapshot that includes it.
		cc := new(raftpb.ConfChange)
		if err := proto.Unmarshal(e.Data, cc); err != nil {
			return err
		}
		r.conf, err = m.ApplyConfChange(rd.Group, cc)
		if err != nil {
			return err
		}
		if _, err := r.log.CreateSnapshot(r.applied, r.conf, []byte(strings.Join(r.values, " "))); err != nil {
			return err
		}
	}

	if rd.SnapshotNeeded {
		_, err = r.log.CreateSnapshot(r.applied, r.conf, []byte(strings.Join(r.values, " ")))
	}
	return err
}

// proposeAll proposes value in the groups below n.
func (m *member) proposeAll(n GroupID, value string) {
	ctx, cancel := context.WithTimeout(m.t.Context(), poll.Timeout)
	defer cancel()
	for id := range n {
		must(m.t, m.Propose(ctx, id, []byte(value)))
	}
}

// inspect returns the result of f for a replica.
func (m *member) inspect(id GroupID, f func(*replica) bool) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return f(m.replicas[id])
}

// awaitAll waits until each group below n has applied exactly the given values.
func (m *member) awaitAll(n GroupID, values ...string) {
	m.t.Helper()
	for id := range n {
		poll.Until(m.t, "all groups have applied the expected values", func() bool {
			return m.inspect(id, func(r *replica) bool { return slices.Equal(r.values, values) })
		})
	}
}

// asleep reports whether the hosts reach each other and all their groups sleep.
func asleep(members map[uint64]*member) bool {
	for _, m := range members {
		if s := m.Stats(); s.Awake+s.Leaderless > 0 || s.ReachablePeers < len(members)-1 {
			return false
		}
	}
	return true
}

func awaitSleep(t *testing.T, members map[uint64]*member) {
	t.Helper()
	poll.Until(t, "all groups sleep", func() bool { return asleep(members) })
}

// lead moves the leadership of a group to m.
func (m *member) lead(id GroupID) {
	poll.Until(m.t, "the leadership has moved", func() bool {
		s, err := m.Status(id)
		must(m.t, errors.Join(err, m.TransferLeadership(id, m.cfg.ID)))
		return s.RaftState == raft.StateLeader
	})
}

// resetPeers makes every core forget its peers and add them again, without affecting the connections.
// No core continues until all have done so, because a host answers a heartbeat at once only if it did
// not hear the sender before.
func resetPeers(t *testing.T, members map[uint64]*member) {
	var calls, resets sync.WaitGroup
	resets.Add(len(members))
	for _, m := range members {
		calls.Go(func() {
			err := m.do(func(c *core.Core, now time.Duration) error {
				for id := range members {
					c.RemovePeer(now, fabric.MemberID(id))
					c.AddPeer(now, fabric.MemberID(id))
				}
				resets.Done()
				resets.Wait()
				return nil
			})
			if err != nil {
				t.Error(err)
				resets.Done()
			}
		})
	}
	calls.Wait()
}
