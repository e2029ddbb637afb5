package failover

import (
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/measure"
	"github.com/raftdv/dv/internal/testenv"
)

func TestTrafficBenchmarkCountsPacketsPerWrite(t *testing.T) {
	p := programs(t)
	cfg := MessagesConfig{Programs: p, Members: []int{3}, Writers: []int{0, 1}, Duration: time.Second, Trials: 1}
	got := results(t, RunMessages, cfg)
	checkCleanedUp(t, p.Dir)
	if len(got) > 0 && got[0].Skipped != "" {
		testenv.SkipOrFail(t, got[0].Skipped, testenv.Bridges()...)
	}
	if len(got) != 2 {
		t.Fatalf("%+v", got)
	}
	for _, n := range []measure.Numbers{got[1].Base, got[1].Ours} {
		// A write needs at least one message to a follower and one response.
		if x := n["packets_per_write"]; n["writes_per_s"] <= 0 || x < 2 || n["packets_per_write_min"] != x || n["packets_per_write_max"] != x || n["bytes_per_write"] < 100 {
			t.Errorf("%+v", n)
		}
	}
	for _, n := range []measure.Numbers{got[0].Base, got[0].Ours} {
		if n["packets_per_s"] <= 0 || n["writes_per_s"] != 0 || n["packets_per_write"] != 0 {
			t.Errorf("without load: %+v", n)
		}
	}
	cfg.Writers = []int{0} // a run without any writes must pass verification
	if got := results(t, RunMessages, cfg); len(got) != 1 {
		t.Errorf("want one result for an idle cluster, got %+v", got)
	}
}

func TestMessagesConfigReportsAllErrors(t *testing.T) {
	err := MessagesConfig{Members: []int{1}, Writers: []int{-1}, Duration: time.Millisecond, Trials: -1}.Validate()
	for _, want := range []string{"1 members", "-1 writers", "invalid duration 1ms", "-1 trials", "stock etcd", "etcd-dv"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
}
