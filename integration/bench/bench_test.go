//go:build e2e

package bench

import (
	"testing"
)

// The benchmarks in this file are meant for profiling with -cpuprofile and -memprofile. Comparing
// systems requires the interleaved measurements of RunTransport.

func benchmarkFlood(b *testing.B, sys *system, https bool) {
	g := openBench(b, sys, https)
	f := newFlood(g, testLoad)
	defer f.close()
	factory := newMessageFactory(g.leader().id, g.followers(), defaultSize, defaultWindow)
	b.ReportAllocs()
	for b.Loop() {
		if err := f.step(b.Context(), factory); err != nil {
			b.Fatal(err)
		}
	}
	if err := f.drain(b.Context()); err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(float64(b.N*len(g.followers()))/b.Elapsed().Seconds(), "deliveries/s")
}

func openBench(b *testing.B, sys *system, https bool) *group {
	certs, remove, err := certificates(https)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(remove)
	g, err := openGroup(b.Context(), sys, 3, certs)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(g.close)
	return g
}

// Each iteration sends one entry to two followers.
func BenchmarkFlood(b *testing.B) {
	for _, https := range []bool{false, true} {
		b.Run(schemeName(https), func(b *testing.B) {
			for _, p := range ports {
				b.Run(p.name, func(b *testing.B) { benchmarkFlood(b, p.make(0), https) })
			}
		})
	}
	b.Run("nothing", func(b *testing.B) { benchmarkFlood(b, nullSystem(), false) })
}

// Each iteration is one round trip.
func BenchmarkRoundTrip(b *testing.B) {
	for _, p := range ports {
		b.Run(p.name, func(b *testing.B) { benchmarkRoundTrip(b, p.make(0)) })
		if p.name != PortRafthttp {
			b.Run(p.name+"-spin", func(b *testing.B) { benchmarkRoundTrip(b, p.make(defaultSpin)) })
		}
	}
}

func benchmarkRoundTrip(b *testing.B, sys *system) {
	g := openBench(b, sys, false)
	p := newPingpong(g, defaultSize)
	b.ReportAllocs()
	b.ResetTimer()
	if err := p.run(b.Context(), func(n int) bool { return n >= b.N }); err != nil {
		b.Fatal(err)
	}
	for _, stat := range []string{"p50", "p99", "p999", "max"} {
		b.ReportMetric(p.samples.Stat(stat), "µs-"+stat)
	}
}
