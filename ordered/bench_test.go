package ordered

import (
	"context"
	"fmt"
	"io"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/internal/order/ordertest"
)

// pinger returns a function that measures one round trip of the fabric's ports.
func pinger(b *testing.B, name string) func() time.Duration {
	p := newTestGroups(b, name, 2)
	var es []*ordertest.Echo
	for _, id := range p.voters {
		e := ordertest.NewEcho()
		port, err := attachMesh(id, p.meshConfig(id))(e, uint64(time.Now().UnixMicro()))
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { port.Close() })
		e.Port = port
		es = append(es, e)
	}
	for _, e := range es {
		<-e.Ready
	}
	return func() time.Duration {
		start := time.Now()
		if err := es[0].Port.Send([]fabric.Outgoing{{To: []fabric.MemberID{2}, Body: []byte("x"), Lane: fabric.LaneAppend}}); err != nil {
			b.Fatal(err)
		}
		<-es[0].Replies
		return time.Since(start)
	}
}

// BenchmarkLatency measures the time until a sender delivers its own agreed and safe messages. It
// interleaves these measurements with plain round trips on the same fabric.
func BenchmarkLatency(b *testing.B) {
	for _, name := range fabrics() {
		for _, n := range []int{3, 5} {
			b.Run(fmt.Sprintf("%s/%d", name, n), func(b *testing.B) {
				ping := pinger(b, name)
				p := newTestGroups(b, name, n)
				gs := p.openAll()
				ctx, cancel := context.WithCancel(context.Background())
				var wg sync.WaitGroup
				defer wg.Wait()
				defer cancel()
				for _, g := range gs {
					waitForView(b, g, n)
					wg.Go(func() {
						for ctx.Err() == nil {
							_, _ = g.Receive(ctx)
						}
					})
				}
				var times [3][]time.Duration
				for b.Loop() {
					times[0] = append(times[0], ping())
					for _, class := range []fabric.Class{fabric.ClassAgreed, fabric.ClassSafe} {
						start := time.Now()
						ticket, err := gs[0].TrySend(class, []byte("x"))
						if err == nil {
							err = ticket.Wait(ctx)
						}
						if err != nil {
							b.Fatal(err)
						}
						times[class-fabric.ClassFIFO] = append(times[class-fabric.ClassFIFO], time.Since(start))
					}
				}
				var p50 [3]time.Duration
				for i := range times {
					slices.Sort(times[i])
					p50[i] = times[i][len(times[i])/2]
				}
				b.ReportMetric(float64(p50[0])/1e3, "rtt-µs")
				b.ReportMetric(float64(p50[1])/1e3, "agreed-µs")
				b.ReportMetric(float64(p50[2])/1e3, "safe-µs")
				b.ReportMetric(float64(p50[1])/float64(p50[0]), "agreed/rtt")
				b.ReportMetric(float64(p50[2])/float64(p50[0]), "safe/rtt")
				b.ReportMetric(0, "ns/op")
			})
		}
	}
}

// BenchmarkThroughput measures the delivery rate per member while all members send 256-byte agreed
// messages as fast as they can.
func BenchmarkThroughput(b *testing.B) { benchmarkThroughput(b, nil) }

// BenchmarkThroughputWithHistory is like BenchmarkThroughput for a group with state transfer, whose
// members keep the latest messages.
func BenchmarkThroughputWithHistory(b *testing.B) {
	benchmarkThroughput(b, func(c *Config) {
		c.Snapshot = func() func(io.Writer) error { return func(io.Writer) error { return nil } }
		c.Restore = func(io.Reader) error { return nil }
	})
}

// BenchmarkMessageSize is like BenchmarkThroughput for messages of up to MaxMessage bytes.
func BenchmarkMessageSize(b *testing.B) {
	for _, name := range fabrics() {
		for _, size := range []int{2560, 64 << 10, MaxMessage} {
			b.Run(fmt.Sprintf("%s/%d", name, size), func(b *testing.B) { flood(b, newTestGroups(b, name, 3), size) })
		}
	}
}

// maxMembersPerCPU limits the sizes that are measured. The heartbeats of more members saturate the machine.
const maxMembersPerCPU = 8

// BenchmarkGroupSize is like BenchmarkThroughput for up to the largest number of voters.
func BenchmarkGroupSize(b *testing.B) {
	for _, n := range []int{3, 9, 16, 32} {
		if n > maxMembersPerCPU*runtime.NumCPU() {
			break
		}
		b.Run(fmt.Sprintf("udp/%d", n), func(b *testing.B) { flood(b, newTestGroups(b, "udp", n), 256) })
	}
}

func benchmarkThroughput(b *testing.B, tune func(*Config)) {
	for _, name := range fabrics() {
		b.Run(name+"/3", func(b *testing.B) {
			p := newTestGroups(b, name, 3)
			p.tune = tune
			flood(b, p, 256)
		})
	}
}

// flood lets the members send b.N agreed messages between them, and waits until each has received all.
func flood(b *testing.B, p *testGroups, size int) {
	// The members compete for the CPUs, and one that was excluded would wait for its messages forever.
	tune := p.tune
	p.tune = func(c *Config) {
		patient(c)
		if tune != nil {
			tune(c)
		}
	}

	gs := p.openAll()
	for _, g := range gs {
		waitForView(b, g, len(gs))
	}

	body := make([]byte, size)
	b.ReportAllocs()
	b.SetBytes(int64(size))
	b.ResetTimer()
	before := testenv.CPUTime()

	var wg sync.WaitGroup
	for i, g := range gs {
		wg.Go(func() {
			for range (b.N + i) / len(gs) {
				if _, err := g.Send(b.Context(), fabric.ClassAgreed, body); err != nil {
					b.Error(err)
					return
				}
			}
		})
		wg.Go(func() {
			for got := 0; got < b.N; {
				e, err := g.Receive(b.Context())
				if err != nil {
					b.Error(err)
					return
				}
				if e.View == nil {
					got++
				}
			}
		})
	}
	wg.Wait()

	b.StopTimer()
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "messages/s")
	b.ReportMetric(float64(testenv.CPUTime()-before)/float64(b.N), "cpu-ns/op")
}

// BenchmarkIdle measures the CPU usage of an idle member.
func BenchmarkIdle(b *testing.B) {
	for _, name := range fabrics() {
		for _, n := range []int{3, 7} {
			b.Run(fmt.Sprintf("%s/%d", name, n), func(b *testing.B) {
				p := newTestGroups(b, name, n)
				for _, g := range p.openAll() {
					waitForView(b, g, n)
				}
				time.Sleep(2 * time.Second) // let the members switch to the idle heartbeat
				b.ResetTimer()
				const length = 5 * time.Second
				before := testenv.CPUTime()
				time.Sleep(length)
				used := testenv.CPUTime() - before
				b.ReportMetric(0, "ns/op")
				b.ReportMetric(100*used.Seconds()/length.Seconds()/float64(n), "%-of-a-core")
			})
		}
	}
}

// BenchmarkProduce measures the rate of 256-byte keyed messages from one producer to three consumers.
func BenchmarkProduce(b *testing.B) {
	gs := newTestGroups(b, "stream", 3).openAll()
	var consumers sync.WaitGroup
	for _, g := range gs {
		waitForView(b, g, 3)
		consumers.Go(func() {
			for {
				if e, err := g.Receive(b.Context()); err != nil || e.Kind == KindSealed {
					return
				}
			}
		})
	}
	key, body := Key{View: gs[0].State().View.Number, Producers: []fabric.MemberID{1}}, make([]byte, 256)
	b.ResetTimer()
	for range b.N {
		if err := gs[0].Produce(b.Context(), key, body); err != nil {
			b.Fatal(err)
		}
	}
	gs[0].Seal(b.Context(), key)
	consumers.Wait()
}
