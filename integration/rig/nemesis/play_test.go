package nemesis

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/internal/dev/bubble"
)

// respond passes a response of process 1 to the watcher.
func respond(w *watcher, member, leader int, term uint64) {
	header := &etcdserverpb.ResponseHeader{MemberId: uint64(member + 1)}
	w.note(member, 1, &etcdserverpb.StatusResponse{Header: header, Leader: uint64(leader + 1), RaftTerm: term})
}

// An idlePlay plays a timeline of one second on three members that are not running. Member m1 appears
// to lead, and is on the last host.
type idlePlay struct {
	*driver
	cuts   recordedCuts
	events []Event
}

func newIdlePlay(t *testing.T, steps ...timeline.Step) *idlePlay {
	p := new(idlePlay)
	scene := idleScene(3)
	scene.Links = &p.cuts
	scene.equipment |= site.Links
	for i, h := range scene.Hosts {
		h.Member.Name = timeline.MemberName(2 - i)
	}

	var err error
	record := func(e Event) { p.events = append(p.events, e) }
	p.driver, err = newDriver(Play{Scene: scene, Timeline: steps, Duration: time.Second, Report: record})
	if err != nil {
		t.Fatal(err)
	}

	p.watcher.pid = func(int) int { return 1 }
	for member := range p.hosts {
		respond(p.watcher, member, 0, 2)
	}
	return p
}

// check compares the times at which faults were applied and healed, in whole milliseconds.
func (p *idlePlay) check(t *testing.T, want ...string) {
	t.Helper()
	var got []string
	for _, e := range p.events {
		if verb := map[Stage]string{Applied: "begin", Ended: "end"}[e.Stage]; verb != "" {
			got = append(got, fmt.Sprintf("%d %s %s", e.At.Milliseconds(), verb, e.Injection.Fault))
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("the events are %q, want %q", got, want)
	}
}

func TestFaultThatAwaitsItsEffectDelaysNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := newIdlePlay(t,
			timeline.Step{Fault: timeline.StallDisk, Target: "m1", For: 80 * ms, Every: 80 * ms, Count: 2},
			timeline.Step{Fault: timeline.Cut, Target: "leader->m2", At: 10 * ms, For: 20 * ms},
			timeline.Step{Fault: timeline.Cut, Target: "m2->m3", At: 20 * ms},
		)
		if _, err := p.run(t.Context()); err != nil {
			t.Fatal(err)
		}

		p.check(t, "0 begin stall-disk", "10 begin cut", "20 begin cut", "30 end cut",
			"80 end stall-disk", "80 begin stall-disk", "160 end stall-disk", "1000 end cut")
		if got, want := fmt.Sprint(p.cuts), "[[{2 1}] [{1 0} {2 1}] [{1 0}] []]"; got != want {
			t.Errorf("the cuts are %s, want %s", got, want)
		}
		for _, e := range p.events {
			if e.Stage == TookEffect && e.Injection.Fault == timeline.StallDisk && e.Err == nil {
				t.Error("a stall has taken effect without a sync")
			}
		}
	})
}

func TestPlayHealsAllFaultsIfItIsInterrupted(t *testing.T) {
	for want, pauseAt := range map[error]time.Duration{
		cluster.ErrNotRunning:    10 * ms,
		context.DeadlineExceeded: 30 * ms,
	} {
		bubble.Test(t, func(t *testing.T) {
			p := newIdlePlay(t,
				timeline.Step{Fault: timeline.Partition, Target: timeline.Leader},
				timeline.Step{Fault: timeline.Pause, Target: "m2", At: pauseAt},
			)
			ctx, cancel := context.WithTimeout(t.Context(), 20*ms)
			defer cancel()

			_, err := p.run(ctx)
			healed := len(p.cuts) == 2 && p.cuts[1] == nil
			if !errors.Is(err, want) || !healed || p.now() > pauseAt {
				t.Errorf("run() = %v after %v with the cuts %v, want %v and no cut", err, p.now(), p.cuts, want)
			}
		})
	}
}

func TestNomineeIsStruckWhenItLogsThePhase(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := newIdlePlay(t, timeline.Step{Fault: timeline.StallDisk, Target: timeline.Nominee, Count: 2})
		const old = "a became candidate at term 2\n"
		log := func(h Host, text string) {
			if err := os.WriteFile(h.Member.LogPath(), []byte(old+text), 0o644); err != nil {
				t.Error(err)
			}
		}
		for _, h := range p.hosts {
			h.Member.Dir = t.TempDir()
			log(h, "")
		}
		time.AfterFunc(10*ms, func() { log(p.hosts[1], "b became pre-candidate at term 2\n") })
		time.AfterFunc(20*ms, func() { log(p.hosts[2], "c became can") })
		time.AfterFunc(30*ms, func() { log(p.hosts[2], "c became candidate at term 3\n") })

		outcome, err := p.run(t.Context())
		if err != nil || outcome.Missed != 1 {
			t.Fatalf("run() = %+v, %v, want one missed injection", outcome, err)
		}
		if got := p.events[1].Injection; !slices.Equal(got.Members, []int{2}) {
			t.Errorf("injected %v, want the victim m3", got)
		}
	})
}

func TestVictimIsExpectedDownUntilItHasRestarted(t *testing.T) {
	p := newIdlePlay(t)
	killed := &timeline.Injection{Step: timeline.Step{Fault: timeline.Kill}, Members: []int{1}}
	stalled := &timeline.Injection{Step: timeline.Step{Fault: timeline.StallDisk}, Members: []int{1}}

	p.report(Event{Stage: Beginning, Injection: killed})
	p.report(Event{Stage: Ended, Injection: stalled})
	p.report(Event{Stage: Ended, Injection: killed})
	for i, want := range []int{1, 1, 0} {
		if got := len(p.events[i].Down); got != want {
			t.Errorf("event %d expects %d members to be down, want %d", i, got, want)
		}
	}
}

func TestFaultsOfLinksAddUp(t *testing.T) {
	got := impaired(netns.Shape{Delay: ms, Loss: 50}, timeline.LinkState{Delay: 2 * ms, Loss: 0.5})
	if want := (netns.Shape{Delay: 3 * ms, Loss: 75}); got != want {
		t.Errorf("impaired() = %+v, want %+v", got, want)
	}

	p := newIdlePlay(t)
	err := errors.Join(
		p.network.setCrashed(t.Context(), p.hosts[:1], true),
		p.network.set(t.Context(), linkStates{{From: 2, To: 1}: {Cut: true}}),
		p.network.setCrashed(t.Context(), p.hosts[:1], false),
	)
	if err != nil || len(p.cuts[1]) != 4 || len(p.cuts[2]) != 1 {
		t.Errorf("the cuts are %v (%v), want four links during the crash and one after it", p.cuts, err)
	}
}

func TestLeaderRemainsUntilItExitsOrALaterTermHasOne(t *testing.T) {
	w := newIdlePlay(t).watcher
	check := func(when string, leader, elections int, responds bool) {
		t.Helper()
		l := w.leadership()
		if l.leader != leader || len(l.elections) != elections || l.responds != responds {
			t.Errorf("%s: got %+v, want the leader %d after %d elections", when, l, leader, elections)
		}
	}

	w.note(0, 1, nil)
	respond(w, 1, timeline.NoMember, 3)
	check("during a pause and a campaign", 0, 1, false)

	respond(w, 1, 1, 4)
	respond(w, 2, 1, 4)
	check("after an election", 1, 2, true)

	w.pid = func(member int) int { return []int{1, 0, 1}[member] }
	check("after the new leader has exited", timeline.NoMember, 2, false)
}
