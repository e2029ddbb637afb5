//go:build long

package bench

import (
	"fmt"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/integration/rig/measure"
)

func TestBenchmarkFindsNoDifferenceBetweenRafthttpAndItself(t *testing.T) {
	r := compareWithRafthttp(t, stockSystem("same"))
	for _, difference := range significantDifferences(&r) {
		t.Error(difference)
	}
}

// This is the negative control. A transport that wastes CPU time must differ from rafthttp.
func TestBenchmarkDetectsDeliberatelySlowTransport(t *testing.T) {
	const burn = 2 * time.Millisecond
	r := compareWithRafthttp(t, planted("slow", func(m []*raftpb.Message) []*raftpb.Message {
		for begin := time.Now(); time.Since(begin) < burn; {
		}
		return m
	}))

	if significantDifferences(&r) == nil {
		t.Errorf("the slow transport measured as fast as rafthttp: %+v", r)
	}
	if ratio := r.Ratio["deliveries_per_s"]; ratio.Hi > 0.5 {
		t.Errorf("the ratio of deliveries_per_s is %v, want at most 0.5", ratio)
	}
	for _, cost := range []string{"cpu_us", "rtt_block_us"} {
		if ratio := r.Ratio[cost]; ratio.Lo < 2 {
			t.Errorf("the ratio of %s is %v, want at least 2", cost, ratio)
		}
	}
}

// compareWithRafthttp measures sys next to rafthttp, for long enough to compare their speeds.
func compareWithRafthttp(t *testing.T, sys *system) measure.Result {
	t.Helper()
	cfg := short()
	cfg.Pairs = 9
	cfg.Duration = 200 * time.Millisecond

	p := port{name: sys.name, make: func(time.Duration) *system { return sys }}
	r, err := runCell(t.Context(), cfg, cell{port: p, members: 3}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// significantDifferences lists the metrics in which the two systems of a result clearly differ. The
// thresholds are generous, because other tests share the machine.
func significantDifferences(r *measure.Result) (all []string) {
	for name, i := range r.Ratio {
		if i.Hi < 0.5 || i.Lo > 2 {
			all = append(all, fmt.Sprintf("%s: the confidence interval %v of the ratio is far from 1", name, i))
		}
	}
	if d := r.Ours["allocs_per_delivery"] - r.Base["allocs_per_delivery"]; d < -2 || d > 2 {
		all = append(all, fmt.Sprintf("allocations differ by %v", d))
	}
	return all
}
