package transport

import (
	"regexp"
	"runtime"
	"testing"
	"time"

	"go.uber.org/zap/zapcore"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

// liveHeap returns the size of the reachable objects.
func liveHeap() int64 {
	runtime.GC()
	runtime.GC() // A sync.Pool keeps its objects for one more cycle.

	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

func TestTwentyReplacementsLeaveNoSeriesOrBuffers(t *testing.T) {
	const (
		replacements = 20
		firstID      = types.ID(0xabcdef0000)
		// maxKept allows for a member's tokens, counters and events, and for what the test itself keeps.
		// The send buffer of a udp session alone has 64 KiB.
		maxKept = 32 << 10
	)

	// The series with the label Local="abcdef…" are those of the replaced members themselves.
	ofRemoved := regexp.MustCompile(`(To|From|Remote|peer|member|nominee)="abcdef`)

	// Members that share memory also connect over udp and the stream fabric.
	o := nodeOptions{config: withShm(t), core: zapcore.NewNopCore()}
	survivor := startNodes(t, o)[0]
	joinAndLeave := func(id types.ID) {
		n := newNode(t, id, o)
		n.start(t, o)
		defer n.stop()

		resume := survivor.conns.pause() // A dial that comes too early is repeated only after a delay.
		n.tr.AddPeer(survivor.id, []string{survivor.url})
		survivor.tr.AddPeer(id, []string{n.url})
		resume()
		onRoute(t, mesh.FabricShm, survivor, n)
		arrival := appendMsg(survivor.id, id, 7, "x")
		survivor.tr.Send([]*raftpb.Message{arrival})
		arrives(t, survivor, n, arrival)
		if id == firstID && !ofRemoved.MatchString(peertest.Scrape(t)) {
			t.Fatal("the pattern matches no series of a present member")
		}

		survivor.raft.update(func() { survivor.raft.removed[uint64(id)] = true })
		survivor.tr.RemovePeer(id)
		survivor.conns.cut()
	}

	joinAndLeave(firstID)
	before := liveHeap()
	for i := range types.ID(replacements) {
		joinAndLeave(firstID + 1 + i)
	}

	later := time.Now()
	poll.Until(t, "the series of the removed members are gone", func() bool {
		later = later.Add(time.Second)
		survivor.dv.metrics.Sample(later)
		return !ofRemoved.MatchString(peertest.Scrape(t))
	})
	poll.Until(t, "the buffers of the removed members are freed", func() bool {
		return liveHeap()-before < replacements*maxKept
	})
	t.Logf("%d bytes are left for each member", (liveHeap()-before)/replacements)
}
