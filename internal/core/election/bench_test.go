package election

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

func benchArbiter(b *testing.B) *testCluster {
	t := newTestCluster(b, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	for i := range t.arbiters {
		t.publish(i)
	}
	t.lead(1, 5)
	t.advance(100 * ms)
	b.ReportAllocs()
	return t
}

func BenchmarkReceive(b *testing.B) {
	t := benchArbiter(b)
	m := msg(raftpb.MsgHeartbeat, 1, 2, 5)
	for b.Loop() {
		t.arbiters[1].Receive(t.now, m)
	}
}

func BenchmarkSent(b *testing.B) {
	t := benchArbiter(b)
	m := []*raftpb.Message{acceptMsg(2, 1, 5, 10)}
	for b.Loop() {
		t.arbiters[1].Sent(t.now, m)
	}
}

func BenchmarkRow(b *testing.B) {
	t := benchArbiter(b)
	row := fabric.Row{Owner: 1, Incarnation: 1, Version: 1 << 40}
	for b.Loop() {
		row.Version++
		t.arbiters[0].raft.progress++
		row.Sections = t.arbiters[0].AppendSection(row.Sections[:0])
		if err := t.arbiters[1].Row(t.now, &row); err != nil {
			b.Fatal(err)
		}
	}
}

// Rows that carry acknowledgements arrive up to 100,000 times per second, so processing one must
// not allocate.
func TestProcessingPeerStateAndHeartbeatsDoesNotAllocate(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3, 4, 5), 1, 2, 3, 4, 5)
	row := fabric.Row{Owner: 1, Incarnation: 1, Version: 1 << 40}
	version := func() {
		row.Version++
		b.arbiters[0].raft.progress++
		row.Sections = b.arbiters[0].AppendSection(row.Sections[:0])
		must(b.arbiters[1].Row(b.now, &row))
	}
	version()
	version() // The second call allocates the other of the peer's two buffers for decoded sections.
	if n := testing.AllocsPerRun(100, version); n > 0 {
		t.Errorf("%v allocations per row, want 0", n)
	}
	beat, accept := msg(raftpb.MsgHeartbeat, 1, 2, 5), []*raftpb.Message{acceptMsg(2, 1, 5, 10)}
	if n := testing.AllocsPerRun(100, func() {
		b.arbiters[1].Receive(b.now, beat)
		b.arbiters[1].Sent(b.now, accept)
	}); n > 0 {
		t.Errorf("%v allocations per heartbeat and response, want 0", n)
	}
}

func BenchmarkAppendSection(b *testing.B) {
	t := benchArbiter(b)
	var room []byte
	for b.Loop() {
		room = t.arbiters[0].AppendSection(room[:0])
	}
}
