package ordered

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// echo is a handler that replies to every frame from member 1, and signals the arrival of any other
// frame.
type echo struct {
	port  fabric.Port
	came  chan struct{}
	ready chan struct{}
	once  sync.Once
}

func (e *echo) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	for range frames {
		if from == 1 {
			_ = e.port.Send([]fabric.Outgoing{{To: []fabric.MemberID{1}, Body: []byte("x"), Lane: fabric.LaneAppend}})
		} else {
			e.came <- struct{}{}
		}
	}
}
func (e *echo) Gap(fabric.MemberID, fabric.Gap) {}
func (e *echo) Row(fabric.MemberID, fabric.Row) {}
func (e *echo) Resolve([]fabric.Resolution)     {}
func (e *echo) Link(_ fabric.MemberID, s fabric.LinkState) {
	if s.Up {
		e.once.Do(func() { close(e.ready) })
	}
}

// pinger returns a function that measures one round trip of the fabric's ports.
func pinger(b *testing.B, name string) func() time.Duration {
	p := newTestGroups(b, name, 2)
	var es []*echo
	for _, id := range p.voters {
		e := &echo{came: make(chan struct{}, 1), ready: make(chan struct{})}
		port, err := attachMesh(id, p.meshConfig(id))(e, uint64(time.Now().UnixMicro()))
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { port.Close() })
		e.port = port
		es = append(es, e)
	}
	for _, e := range es {
		<-e.ready
	}
	return func() time.Duration {
		start := time.Now()
		if err := es[0].port.Send([]fabric.Outgoing{{To: []fabric.MemberID{2}, Body: []byte("x"), Lane: fabric.LaneAppend}}); err != nil {
			b.Fatal(err)
		}
		<-es[0].came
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
	benchmarkThroughput(b, func(c *GroupConfig) {
		c.Snapshot = func() func(io.Writer) error { return func(io.Writer) error { return nil } }
		c.Restore = func(io.Reader) error { return nil }
	})
}

func benchmarkThroughput(b *testing.B, tune func(*GroupConfig)) {
	for _, name := range fabrics() {
		b.Run(name+"/3", func(b *testing.B) {
			const n = 3
			p := newTestGroups(b, name, n)
			p.tune = tune
			gs := p.openAll()
			for _, g := range gs {
				waitForView(b, g, n)
			}
			body := make([]byte, 256)
			ctx := context.Background()
			var wg sync.WaitGroup
			b.ResetTimer()
			for i, g := range gs {
				each := b.N / n
				if i == 0 {
					each = b.N - each*(n-1)
				}
				wg.Go(func() {
					for k := 0; k < each; {
						if _, err := g.TrySend(fabric.ClassAgreed, body); err != nil {
							time.Sleep(50 * time.Microsecond)
							continue
						}
						k++
					}
				})
				wg.Go(func() {
					for got := 0; got < b.N; {
						e, err := g.Receive(ctx)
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
		})
	}
}

// BenchmarkGrowth measures latency by group size in virtual time, using the link models of
// docs/research/link-models.md. One message is sent at a time, and its latency ends when the last
// member delivers it. The baseline is a plain round trip in the same model.
func BenchmarkGrowth(b *testing.B) {
	for _, name := range []string{"ethernet", "ib-rc", "data-vortex", "wan"} {
		model, err := sim.ModelByName(name)
		if err != nil {
			b.Fatal(err)
		}
		for _, n := range []int{3, 5, 9, 16, 32} {
			b.Run(fmt.Sprintf("%s/%d", name, n), func(b *testing.B) {
				cfg := sim.Config{Seed: 1}
				model.Apply(&cfg)
				var p50, p99 [2]time.Duration
				for b.Loop() {
					c := newCluster(b, n, cfg, EndpointConfig{})
					if !c.until(5*time.Second, c.allInView) || c.err != nil {
						b.Fatalf("no view formed: %v", c.err)
					}
					for i, class := range []fabric.Class{fabric.ClassAgreed, fabric.ClassSafe} {
						times := c.latencies(b, class, 200)
						p50[i], p99[i] = times[len(times)/2], times[len(times)*99/100]
					}
				}
				rtt := roundTrip(b, cfg)
				b.ReportMetric(0, "ns/op")
				b.ReportMetric(float64(rtt)/1e3, "rtt-µs")
				b.ReportMetric(float64(p50[0])/1e3, "agreed-p50-µs")
				b.ReportMetric(float64(p99[0])/1e3, "agreed-p99-µs")
				b.ReportMetric(float64(p50[1])/1e3, "safe-p50-µs")
				b.ReportMetric(float64(p50[0])/float64(rtt), "agreed/rtt")
				b.ReportMetric(float64(p50[1])/float64(rtt), "safe/rtt")
			})
		}
	}
}

// latencies sends n messages from the members in turn and returns the sorted delivery latencies.
func (c *cluster) latencies(b *testing.B, class fabric.Class, n int) (times []time.Duration) {
	got, last := 0, time.Duration(0)
	c.onEvent = func(_ *member, e Event) {
		if e.View == nil {
			got, last = got+1, c.net.Now()
		}
	}
	for k := range n {
		c.net.Advance(1700 * time.Microsecond)
		got = 0
		sent := c.net.Now()
		if err := c.members[k%len(c.members)].send(class, uint64(class)<<32|uint64(k)); err != nil {
			b.Fatal(err)
		}
		for got < len(c.members) && c.net.Now()-sent < time.Second && c.net.Step() {
		}
		times = append(times, last-sent)
	}
	slices.Sort(times)
	return times
}

// roundTrip returns the median round-trip time of a small frame.
func roundTrip(b *testing.B, cfg sim.Config) time.Duration {
	net, err := sim.New(cfg)
	if err != nil {
		b.Fatal(err)
	}
	es := [2]*echo{}
	for i := range es {
		es[i] = &echo{came: make(chan struct{}, 1), ready: make(chan struct{})}
		if es[i].port, err = net.Join(fabric.MemberID(i+1), es[i]); err != nil {
			b.Fatal(err)
		}
	}
	net.Advance(time.Second)
	var times []time.Duration
	for range 200 {
		net.Advance(500 * time.Microsecond)
		sent := net.Now()
		if err := es[0].port.Send([]fabric.Outgoing{{To: []fabric.MemberID{2}, Body: make([]byte, 32), Lane: fabric.LaneAppend}}); err != nil {
			b.Fatal(err)
		}
		for len(es[0].came) == 0 && net.Step() {
		}
		<-es[0].came
		times = append(times, net.Now()-sent)
	}
	slices.Sort(times)
	return times[len(times)/2]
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
				if e, err := g.Receive(b.Context()); err != nil || e.Sealed != nil {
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
