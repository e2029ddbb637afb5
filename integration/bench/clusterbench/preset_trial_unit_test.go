package clusterbench

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/integration/rig/timeline"
)

func TestTrialConfigReportsAllErrors(t *testing.T) {
	err := TrialConfig{
		Programs: Programs{Stock: "/no/stock", DV: "/no/dv"},
		System:   "neither",
		Members:  10,
		Loss:     1,
		Duration: time.Hour,
		Size:     -1,
		Timeline: timeline.Timeline{
			{Fault: "nonsense"},
			{Fault: timeline.Campaign, Target: timeline.Follower},
			{Fault: timeline.Swap, Target: timeline.Nominee, Phase: timeline.AtSuspicion},
		},
	}.Validate()

	for _, want := range []string{
		"/no/stock", "/no/dv", `system "neither"`, "10 members", "loss 1", "1h0m0s", "0 writes", "-1 bytes",
		`fault "nonsense"`, "fault campaign", "phase suspicion",
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
}

func TestTrialWithOnlySignalsNeedsNoEquipment(t *testing.T) {
	steps := timeline.Timeline{{Fault: timeline.Kill}, {Fault: timeline.Pause}, {Fault: timeline.Terminate}}
	if needs := (TrialConfig{Timeline: steps}).needs(); needs != 0 {
		t.Errorf("needs() = %b, want nothing", needs)
	}
}

// One member never responds, and the other loses all writes during the outage.
func TestTrialMeasuresOutageHoweverManyWritesHang(t *testing.T) {
	const rtt = 10 * time.Millisecond

	for _, tc := range []struct {
		rate   int
		outage time.Duration
	}{
		{rate: 1, outage: 60 * time.Millisecond},
		{rate: 4 * maxTrialWrites, outage: 0},
		{rate: 4 * maxTrialWrites, outage: 800 * time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			recovery := time.Now().Add(tc.outage)
			hang := func(ctx context.Context) (uint64, error) {
				<-ctx.Done()
				return 0, ctx.Err()
			}
			serve := func(ctx context.Context) (uint64, error) {
				if time.Now().Before(recovery) {
					return hang(ctx)
				}
				time.Sleep(rtt)
				return 1, nil
			}

			members := []load.Op{hang, serve}
			l := newTrialLoad(TrialConfig{Members: 2, RTT: rtt, Rate: tc.rate}, members, members)
			l.observe(nemesis.Event{Stage: nemesis.Started, Term: 1})
			stop := task.Start(t.Context(), l.run)
			l.observe(nemesis.Event{Stage: nemesis.Applied})
			time.Sleep(time.Second)
			l.observe(nemesis.Event{Stage: nemesis.Finished})
			stop()

			got := l.result(nemesis.Outcome{}).Outages.Total
			if got < tc.outage || got > tc.outage+tc.outage/10 {
				t.Errorf("%d writes per second: measured an outage of %v, want %v", tc.rate, got, tc.outage)
			}
		})
	}
}

func TestTrialCountsFailedWritesUnlessTheirMemberIsStopped(t *testing.T) {
	const took = 10 * time.Millisecond

	for fault, want := range map[timeline.Fault]timeline.Latencies{
		timeline.Kill:  {Median: took, P99: took},
		timeline.Pause: {Median: took, P99: timeline.FailedLatency},
	} {
		synctest.Test(t, func(t *testing.T) {
			refuse := func(context.Context) (uint64, error) { return 0, errors.New("refused") }
			serve := func(context.Context) (uint64, error) {
				time.Sleep(took)
				return 1, nil
			}
			injection := &timeline.Injection{Step: timeline.Step{Fault: fault}, Members: []int{0}}

			members := []load.Op{refuse, serve, serve}
			l := newTrialLoad(TrialConfig{Members: 3, Rate: 200}, members, members)
			l.observe(nemesis.Event{Stage: nemesis.Started, Term: 1})
			l.observe(nemesis.Event{Stage: nemesis.Beginning, Injection: injection})
			stop := task.Start(t.Context(), l.run)
			time.Sleep(time.Second)
			l.observe(nemesis.Event{Stage: nemesis.Finished})
			stop()

			if got := l.result(nemesis.Outcome{}).Latencies; got != want {
				t.Errorf("%s: measured the latencies %+v, want %+v", fault, got, want)
			}
		})
	}
}

func TestTimeToLeaderCountsFromTheFirstFault(t *testing.T) {
	for firstFault, want := range map[time.Duration]time.Duration{timeline.Never: 2, 3: 4, 8: -1} {
		if got := timeToLeader(firstFault, []time.Duration{2, 7}); got != want {
			t.Errorf("timeToLeader(%v) = %v, want %v", firstFault, got, want)
		}
	}
}
