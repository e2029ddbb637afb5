package transport

import (
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
)

// BenchmarkViews measures the cost of views and ordering. One member repeatedly sends 64 entries of
// 256 bytes to each of two peers, with direct and with ordered delivery. The cpu-ns metric is the
// CPU time of all three members per delivery.
func BenchmarkViews(b *testing.B) {
	for _, views := range []string{"off", "on"} {
		b.Run(views, func(b *testing.B) {
			members := Members{Voters: []fabric.MemberID{1, 2, 3}, Epoch: 1}
			options := make([]nodeOptions, 3)
			for i := range options {
				c := Config{Network: mesh.Config{Fabrics: []string{mesh.FabricUDP}}, Members: func() Members { return members }}
				if views == "on" {
					c.Delivery, c.ViewFile = DeliveryOrdered, filepath.Join(b.TempDir(), "view")
				}
				options[i].config = c
			}
			nodes := startNodes(b, options...)
			onRoute(b, mesh.FabricUDP, nodes...)
			for _, n := range nodes {
				poll.Until(b, "a view with three members is installed", func() bool {
					s := n.dv.State().Order
					return views == "off" || s.Member && !s.Changing && len(s.Members) == 3
				})
			}
			benchmarkBursts(b, nodes)
		})
	}
}

func benchmarkBursts(b *testing.B, nodes []*node) {
	const burst = 64
	from, data, index := nodes[0], strings.Repeat("x", 256), uint64(0)
	begun := cpuTime(b)
	for b.Loop() {
		for range burst {
			index++
			var all []*raftpb.Message
			for _, to := range nodes[1:] {
				all = append(all, appendMsg(from.id, to.id, index, data))
			}
			// Use a separate call for each round, because Send would merge several appends to one
			// peer.
			from.tr.Send(all)
		}
		for _, to := range nodes[1:] {
			to.raft.wait(b, "a burst has arrived", func() bool { return len(to.raft.got) >= burst })
			to.raft.update(func() { to.raft.got = to.raft.got[:0] })
		}
	}
	b.ReportMetric(float64(cpuTime(b)-begun)/float64(b.N*burst*(len(nodes)-1)), "cpu-ns/delivery")
}

// cpuTime returns the CPU time that this process has used, in nanoseconds.
func cpuTime(b *testing.B) int64 {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return u.Utime.Nano() + u.Stime.Nano()
}
