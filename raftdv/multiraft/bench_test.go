package multiraft_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log"
	"net"
	"sync"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/raftdv/multiraft"
)

const (
	benchHosts = 3
	// benchTimeout is how long a host retries a request.
	benchTimeout = 10 * time.Minute
)

// A benchLoad describes the requests that each host makes.
type benchLoad struct {
	groups  int
	backlog int // the outstanding requests of one host in one group
	size    int // of an entry, or 0 for reads
}

// BenchmarkPropose measures the cost of an entry, from its proposal until its proposer has applied it. Three
// hosts on loopback propose at once, and keep their logs in memory. B/op includes the proposal's own data.
// The logs are never compacted, so pass a count such as -benchtime=200x for large entries.
func BenchmarkPropose(b *testing.B) {
	for _, l := range []benchLoad{
		{groups: 48, backlog: 4, size: 256},
		{groups: 480, backlog: 4, size: 256},
		{groups: 4800, backlog: 4, size: 256},
		{groups: 1, backlog: 40, size: 256},
		{groups: 1, backlog: 400, size: 256},
		{groups: 1, backlog: 4000, size: 256},
		{groups: 48, backlog: 4, size: 64 << 10},
		{groups: 4, backlog: 4, size: 1 << 20},
		{groups: 1, backlog: 1, size: 16 << 20},
	} {
		b.Run(fmt.Sprintf("groups=%d/backlog=%d/size=%d", l.groups, l.backlog, l.size), l.run)
	}
}

// BenchmarkReadIndex is like BenchmarkPropose, for reads.
func BenchmarkReadIndex(b *testing.B) {
	for _, backlog := range []int{40, 400, 4000} {
		b.Run(fmt.Sprintf("backlog=%d", backlog), benchLoad{groups: 1, backlog: backlog}.run)
	}
}

func (l benchLoad) run(b *testing.B) {
	hosts := startBenchHosts(b, l)

	// One request in each group ensures that all have a leader.
	first := benchLoad{groups: l.groups, backlog: 1, size: min(l.size, 256)}
	hosts[0].request(b, first, l.groups)

	b.ReportAllocs()
	b.SetBytes(int64(l.size))
	b.ResetTimer()
	before := testenv.CPUTime()

	var wg sync.WaitGroup
	for i, h := range hosts {
		wg.Go(func() { h.request(b, l, (b.N+i)/benchHosts) })
	}
	wg.Wait()

	b.StopTimer()
	b.ReportMetric(float64(testenv.CPUTime()-before)/float64(b.N), "cpu-ns/op")
}

// A benchHost is a host whose program only counts the answers to its own requests.
type benchHost struct {
	*multiraft.Host
	id       byte
	logs     []*raft.MemoryStorage  // by group
	answered chan multiraft.GroupID // has room for all outstanding requests
	serial   uint64
}

func startBenchHosts(b *testing.B, l benchLoad) (hosts []*benchHost) {
	urls := map[fabric.MemberID]string{}
	listeners := map[fabric.MemberID]net.Listener{}
	for id := fabric.MemberID(1); id <= benchHosts; id++ {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		check(err)
		urls[id] = "http://" + listener.Addr().String()
		listeners[id] = listener
	}

	for id, listener := range listeners {
		// Long timeouts keep a busy machine from causing elections.
		host, err := multiraft.Start(multiraft.Config{
			ID:         id,
			Dir:        b.TempDir(),
			Network:    mesh.Config{Peers: urls, Listener: listener},
			Heartbeat:  time.Second,
			StallAfter: benchTimeout,
		})
		check(err)
		b.Cleanup(host.Stop)

		h := &benchHost{Host: host, id: byte(id), answered: make(chan multiraft.GroupID, l.groups*l.backlog)}
		for range l.groups {
			h.logs = append(h.logs, newBenchLog())
		}
		go h.serve()
		hosts = append(hosts, h)
	}

	quiet := &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)}
	for _, h := range hosts {
		for g, s := range h.logs {
			check(h.AddGroup(multiraft.GroupID(g), &raft.Config{Storage: s, Logger: quiet}))
		}
	}
	return hosts
}

func newBenchLog() *raft.MemoryStorage {
	one := new(uint64(1))
	conf := &raftpb.ConfState{Voters: []uint64{1, 2, 3}}

	s := raft.NewMemoryStorage()
	check(s.ApplySnapshot(&raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: one, Term: one, ConfState: conf}}))
	check(s.SetHardState(&raftpb.HardState{Term: one, Commit: one}))
	return s
}

// serve is the Ready loop.
func (h *benchHost) serve() {
	for batch := range h.Ready() {
		for i := range batch {
			rd := &batch[i]
			check(rd.Err)
			check(h.logs[rd.Group].Append(rd.Entries))

			for _, e := range rd.CommittedEntries {
				if len(e.Data) > 0 && e.Data[0] == h.id {
					h.answered <- rd.Group
				}
			}
			for range rd.ReadStates {
				h.answered <- rd.Group
			}
		}
		h.Advance()
	}
}

// request makes n requests and waits for their answers. Each answer makes room for a request in its group.
func (h *benchHost) request(b *testing.B, l benchLoad, n int) {
	ctx, cancel := context.WithTimeout(b.Context(), benchTimeout)
	defer cancel()

	window := min(n, l.groups*l.backlog)
	for i := range n {
		g := multiraft.GroupID(i % l.groups)
		if i >= window {
			g = <-h.answered
		}

		if l.size == 0 {
			check(h.ReadIndex(ctx, g, nil))
			continue
		}

		h.serial++
		data := make([]byte, l.size)
		data[0] = h.id
		binary.LittleEndian.PutUint64(data[1:], h.serial)
		check(h.Propose(ctx, g, data))
	}

	for range window {
		<-h.answered
	}
}
