package jobqueue

import (
	"context"
	"fmt"
	"runtime"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/raftdv/dv/raftdv/replica"
)

// BenchmarkLargeState fills a queue, and reports how long a restart takes until the first command has its result. A
// second member then joins under writes, for which it reports the time, and the largest live heap of both.
func BenchmarkLargeState(b *testing.B) {
	for _, megabytes := range []int{200, 2000} {
		b.Run(fmt.Sprint(megabytes, "MB"), func(b *testing.B) { benchmarkLargeState(b, megabytes) })
	}
}

func benchmarkLargeState(b *testing.B, megabytes int) {
	c := newCluster(b)
	registry := prometheus.NewRegistry()
	c.template.Registerer = registry
	must(b, replica.Create(c.config(1)))
	q := c.open(1)
	put := func(size int) {
		if _, err := q.Put(b.Context(), make([]byte, size)); err != nil {
			b.Errorf("put %d bytes: %v", size, err)
		}
	}

	var writers sync.WaitGroup
	for range 20 {
		writers.Go(func() {
			for range megabytes / 2 {
				put(100_000)
			}
		})
	}
	writers.Wait()
	b.ReportMetric(0, "ns/op")

	families, err := registry.Gather()
	must(b, err)
	for _, f := range families {
		if f.GetName() == "raftdv_replica_snapshot_written_bytes_total" {
			defer b.ReportMetric(f.Metric[0].GetCounter().GetValue(), "copied-B")
		}
	}

	var restarts time.Duration
	for b.Loop() {
		must(b, q.Close())
		began := time.Now()
		q = c.open(1)
		put(100)
		restarts += time.Since(began)
	}
	b.ReportMetric(restarts.Seconds()/float64(b.N), "restart-s")

	ctx, stop := context.WithTimeout(b.Context(), 10*time.Minute)
	var heap atomic.Uint64
	writers.Go(func() {
		sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		for i := 0; ctx.Err() == nil; i++ {
			put(1000)
			if i%20 == 0 {
				runtime.GC()
				metrics.Read(sample)
				heap.Store(max(heap.Load(), sample[0].Value.Uint64()))
			}
			time.Sleep(5 * time.Millisecond)
		}
	})

	began := time.Now()
	must(b, q.Add(ctx, 2, urlOf(2)))
	err = c.open(2, 1).Promote(ctx)
	b.ReportMetric(time.Since(began).Seconds(), "join-s")
	stop()
	writers.Wait()
	must(b, err)
	b.ReportMetric(float64(heap.Load())/1e6, "heap-MB")
}
