package timeline

import (
	"testing"
	"time"
)

func TestFailedAndUnfinishedWritesDoNotLowerTheLatency(t *testing.T) {
	const (
		ms  = time.Millisecond
		end = 20 * time.Second
	)

	// A batch is a number of equal writes. Those that neither fail nor have a latency are unfinished.
	type batch struct {
		count  int
		began  time.Duration
		took   time.Duration
		failed bool
	}
	for name, tt := range map[string]struct {
		batches []batch
		want    Latencies
	}{
		"no writes": {want: Latencies{Median: -1, P99: -1}},
		"all acknowledged": {
			batches: []batch{{count: 50, took: ms}, {count: 49, took: 2 * ms}, {count: 1, took: 9 * ms}},
			want:    Latencies{Median: ms, P99: 2 * ms},
		},
		"a few are refused at once": {
			batches: []batch{{count: 98, took: ms}, {count: 2, began: end, failed: true}},
			want:    Latencies{Median: ms, P99: FailedLatency},
		},
		"most are refused": {
			batches: []batch{{count: 49, took: ms}, {count: 51, failed: true}},
			want:    Latencies{Median: FailedLatency, P99: FailedLatency},
		},
		"an outage outlasts the timeline": {
			batches: []batch{{count: 90, took: ms}, {count: 10, began: end - 100*ms}},
			want:    Latencies{Median: ms, P99: FailedLatency},
		},
		"healthy writes are in flight at the end": {
			batches: []batch{{count: 40, took: 50 * ms}, {count: 60, began: end - 10*ms}},
			want:    Latencies{Median: 50 * ms, P99: 50 * ms},
		},
		"a failure is not faster than a slow write": {
			batches: []batch{{count: 60, took: 9 * time.Second}, {count: 40, failed: true}},
			want:    Latencies{Median: 9 * time.Second, P99: 9 * time.Second},
		},
	} {
		m := NewLatencyMeter(1)
		for _, b := range tt.batches {
			for range b.count {
				w := m.Began(b.began, 0)
				if b.failed {
					w.Failed()
				} else if b.took > 0 {
					w.Acked(b.began + b.took)
				}
			}
		}

		if got := m.Latencies(end); got != tt.want {
			t.Errorf("%s: Latencies() = %+v, want %+v", name, got, tt.want)
		}
	}
}

func TestWriteIsLeftOutOnlyIfItsMemberIsStoppedAndAnotherRuns(t *testing.T) {
	m := NewLatencyMeter(2)
	crash := &Injection{Step: Step{Fault: Crash}, Members: []int{0}}
	pause := &Injection{Step: Step{Fault: Pause}, Members: []int{0}}
	killOther := &Injection{Step: Step{Fault: Kill}, Members: []int{1}}

	for _, tt := range []struct {
		action Action
		counts bool
	}{
		{action: Action{Injection: crash}, counts: false},
		{action: Action{Injection: killOther}, counts: true},
		{action: Action{Injection: killOther, End: true}, counts: false},
		{action: Action{Injection: crash, End: true}, counts: true},
		{action: Action{Injection: pause}, counts: true},
	} {
		m.Observe(tt.action)
		if counts := m.Began(0, 0) != nil; counts != tt.counts {
			t.Errorf("after %v (end: %t), the write counts: %t, want %t", tt.action, tt.action.End, counts, tt.counts)
		}
	}
}
