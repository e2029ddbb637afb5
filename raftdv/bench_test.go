package raftdv_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log"
	"net"
	"runtime"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/raftdv"
)

// benchTimeout is how long a member retries a proposal.
const benchTimeout = 10 * time.Minute

// maxMembersPerCPU limits the sizes that are measured. The heartbeats of more members saturate the machine.
const maxMembersPerCPU = 8

// A benchLoad describes the proposals that each member makes.
type benchLoad struct {
	members int
	backlog int // the outstanding proposals of one member
	size    int // of an entry
}

// BenchmarkPropose measures the cost of an entry, from its proposal until its proposer has applied it. All
// members propose at once over loopback, and keep their logs in memory. B/op includes the proposal's own data.
// The logs are never compacted, so pass a count such as -benchtime=200x for large entries.
// "raftdv-lab bench raft" compares the transport with rafthttp.
func BenchmarkPropose(b *testing.B) {
	for _, l := range []benchLoad{
		{members: 3, backlog: 32, size: 256},
		{members: 3, backlog: 320, size: 256},
		{members: 3, backlog: 3200, size: 256},
		{members: 9, backlog: 32, size: 256},
		{members: 15, backlog: 32, size: 256},
		{members: 31, backlog: 32, size: 256},
		{members: 3, backlog: 32, size: 64 << 10},
		{members: 3, backlog: 4, size: 1 << 20},
		{members: 3, backlog: 1, size: 16 << 20},
	} {
		if l.members <= maxMembersPerCPU*runtime.NumCPU() {
			b.Run(fmt.Sprintf("members=%d/backlog=%d/size=%d", l.members, l.backlog, l.size), l.run)
		}
	}
}

func (l benchLoad) run(b *testing.B) {
	members := startBenchMembers(b, l)
	for _, m := range members {
		m.propose(b, benchLoad{backlog: 1, size: 256}, 1) // This waits for a leader.
	}

	b.ReportAllocs()
	b.SetBytes(int64(l.size))
	b.ResetTimer()
	before := testenv.CPUTime()

	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() { m.propose(b, l, (b.N+i)/l.members) })
	}
	wg.Wait()

	b.StopTimer()
	b.ReportMetric(float64(testenv.CPUTime()-before)/float64(b.N), "cpu-ns/op")
}

// A benchMember is a node whose program only counts its own entries.
type benchMember struct {
	node    *raftdv.Node
	id      byte
	applied chan struct{} // has room for all outstanding proposals
	serial  uint64
}

func startBenchMembers(b *testing.B, l benchLoad) (members []*benchMember) {
	var peers []raft.Peer
	var listeners []net.Listener
	urls := map[fabric.MemberID]string{}
	for id := range uint64(l.members) {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			b.Fatal(err)
		}
		peers = append(peers, raft.Peer{ID: id + 1})
		listeners = append(listeners, listener)
		urls[fabric.MemberID(id+1)] = "http://" + listener.Addr().String()
	}

	for i, p := range peers {
		storage := raft.NewMemoryStorage()
		node, err := raftdv.StartNode(&raft.Config{
			ID:              p.ID,
			ElectionTick:    50, // A busy machine must not cause elections.
			HeartbeatTick:   1,
			Storage:         storage,
			MaxSizePerMsg:   1 << 20,
			MaxInflightMsgs: 512,
			Logger:          &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
		}, peers, raftdv.Config{
			Dir:     b.TempDir(),
			Network: mesh.Config{ClusterID: 1, Peers: urls, Listener: listeners[i]},
		})
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(node.Stop)

		m := &benchMember{node: node, id: byte(p.ID), applied: make(chan struct{}, l.backlog)}
		go m.serve(storage)
		members = append(members, m)
	}
	return members
}

// serve is the Ready loop.
func (m *benchMember) serve(storage *raft.MemoryStorage) {
	for {
		select {
		case rd := <-m.node.Ready():
			// Neither call fails for a Ready of raft.
			if !raft.IsEmptyHardState(rd.HardState) {
				_ = storage.SetHardState(rd.HardState)
			}
			_ = storage.Append(rd.Entries)

			for _, e := range rd.CommittedEntries {
				m.apply(e)
			}
			m.node.Advance()
		case <-m.node.Done():
			return
		}
	}
}

func (m *benchMember) apply(e *raftpb.Entry) {
	if e.GetType() == raftpb.EntryConfChange {
		cc := new(raftpb.ConfChange)
		_ = proto.Unmarshal(e.Data, cc) // Raft has encoded it.
		m.node.ApplyConfChange(cc)
	} else if len(e.Data) > 0 && e.Data[0] == m.id {
		m.applied <- struct{}{}
	}
}

// propose proposes n entries, and waits until the member has applied them.
func (m *benchMember) propose(b *testing.B, l benchLoad, n int) {
	ctx, cancel := context.WithTimeout(b.Context(), benchTimeout)
	defer cancel()

	for i := range n {
		if i >= l.backlog {
			<-m.applied
		}

		m.serial++
		data := make([]byte, l.size)
		data[0] = m.id
		binary.LittleEndian.PutUint64(data[1:], m.serial)
		if err := m.node.Propose(ctx, data); err != nil {
			b.Error(err)
			return
		}
	}

	for range min(n, l.backlog) {
		<-m.applied
	}
}
