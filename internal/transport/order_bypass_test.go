package transport

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/raftdv/status"
)

// wantMetric checks the value of a member's metric that has no further labels.
func wantMetric(t *testing.T, r *raftNode, name string, value uint64) {
	t.Helper()
	if line := fmt.Sprintf(`%s{local="%s"} %d`, name, r.id, value); !strings.Contains(peertest.Scrape(t), line+"\n") {
		t.Errorf("the metrics lack %s", line)
	}
}

// A follower crashes while no member can write its view state, so that the view change cannot end.
func TestEpisodeOfBypassingIsReported(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		dir := t.TempDir()
		core, log := observer.New(zap.InfoLevel)
		rafts := startOrdered(t, 3, func(i int, o *nodeOptions) {
			o.core = core
			o.config.ViewFile = filepath.Join(dir, fmt.Sprint("view", i))
		})
		leader := idleLeader(t, rafts)
		earlier := leader.dv.State().Order.BypassEpisodes
		before := markEvents([]*raftNode{leader})
		log.TakeAll()

		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		crashed := others(rafts, leader)[0]
		crashed.kill()
		rest := others(rafts, crashed)
		poll.Until(t, "the view change has begun", func() bool { return leader.dv.State().Order.Changing })

		began := time.Now()
		replicate(t, leader, rest)
		if took := time.Since(began); took > 400*time.Millisecond {
			t.Errorf("a write took %v during the view change", took)
		}

		s := leader.dv.State().Order
		if s.Bypassing != "view-changes" || s.BypassEpisodes != earlier+1 || s.LastBypass.Before(began) {
			t.Errorf("the state is %+v, want a new episode because of a view change", s)
		}
		if s.LongestHold == 0 || s.LongestHold > 300 {
			t.Errorf("the longest hold is %v ms, want up to 300", s.LongestHold)
		}
		wantMetric(t, leader, "raftdv_order_bypassing", 1)
		wantMetric(t, leader, "raftdv_order_bypass_episodes_total", earlier+1)

		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		view := inOneView(t, rest)
		replicate(t, leader, rest)
		trace := commonTrace(t, rest, view)
		wantMetric(t, leader, "raftdv_order_bypassing", 0)

		bypassed := leader.dv.State().Order.NotSent["view-changes"]
		wantEpisodeEvents(t, before, bypassed)
		announces := func(e status.TraceEntry) bool { return e.Kind == status.TraceBypass && e.Count == bypassed }
		if !slices.ContainsFunc(trace, announces) {
			t.Errorf("the trace does not show %d bypassed messages: %+v", bypassed, trace)
		}

		own := log.FilterField(zap.String("local-member-id", leader.id.String()))
		for _, message := range []string{"messages bypass the order", "ordered delivery has resumed"} {
			if n := own.FilterMessage(message).Len(); n != 1 {
				t.Errorf("%q is logged %d times, want once", message, n)
			}
		}
	})
}

// wantEpisodeEvents checks that one episode with the given number of messages has begun and ended.
func wantEpisodeEvents(t *testing.T, before eventMarks, messages uint64) {
	t.Helper()
	var got []status.BypassEvent
	for _, e := range before.since() {
		if e.Bypass != nil {
			got = append(got, *e.Bypass)
		}
	}

	want := []status.BypassEvent{
		{Reason: "view-changes"},
		{Reason: "view-changes", Ended: true, Messages: messages},
	}
	if !slices.Equal(got, want) {
		t.Errorf("the events are %+v, want %+v", got, want)
	}
}
