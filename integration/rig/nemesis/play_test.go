package nemesis

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// respond passes a response of process 1 to the watcher.
func respond(w *watcher, member, leader int, term uint64) {
	header := &etcdserverpb.ResponseHeader{MemberId: uint64(member + 1)}
	w.note(member, 1, &etcdserverpb.StatusResponse{Header: header, Leader: uint64(leader + 1), RaftTerm: term})
}

// An idlePlay plays a timeline of one second on three members that are not running. Member m1 appears to lead.
type idlePlay struct {
	Play
	*idleHosts
	watcher *watcher
	events  []Event
}

func newIdlePlay(steps ...timeline.Step) *idlePlay {
	p := new(idlePlay)
	p.Play = Play{Timeline: steps, Duration: time.Second, Report: func(e Event) { p.events = append(p.events, e) }}
	p.Scene, p.idleHosts = idleScene()

	p.watcher = newWatcher(p.Scene)
	for member := range p.members {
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
	synctest.Test(t, func(t *testing.T) {
		p := newIdlePlay(
			timeline.Step{Fault: timeline.StallDisk, Target: "m1", For: 80 * ms, Every: 80 * ms, Count: 2},
			timeline.Step{Fault: timeline.Cut, Target: "leader->m2", At: 10 * ms, For: 20 * ms},
			timeline.Step{Fault: timeline.Cut, Target: "m2->m3", At: 20 * ms},
		)
		if _, err := p.run(t.Context(), p.watcher); err != nil {
			t.Fatal(err)
		}

		p.check(t, "0 begin stall-disk", "10 begin cut", "20 begin cut", "30 end cut",
			"80 end stall-disk", "80 begin stall-disk", "160 end stall-disk", "1000 end cut")
		if got, want := fmt.Sprint(p.cuts), "[[{0 1}] [{0 1} {1 2}] [{1 2}] []]"; got != want {
			t.Errorf("the cuts are %s, want %s", got, want)
		}
		for _, e := range p.events {
			if e.Stage == TookEffect && e.Injection.Fault == timeline.StallDisk && e.Err == nil {
				t.Error("a stall has taken effect without a sync")
			}
		}
	})
}

// The members sync only if a case says so.
func TestRecordSaysWhetherAFaultTookEffectAtAnyTime(t *testing.T) {
	const lasts = 2*observeTimeout + 5*ms // It ends between two checks.
	const stall = timeline.StallDisk

	for _, tt := range []struct {
		target timeline.Target
		syncAt time.Duration // of m2
		want   string
	}{
		{target: "m2", syncAt: timeline.Never, want: "[m2] no effect []"},
		{target: "m2", syncAt: ms, want: "[m2]  [m2 stalls]"},
		{target: "m2", syncAt: lasts - ms, want: "[m2]  [m2 stalls]"},
		{target: "m2+m3", syncAt: ms, want: "[m2 m3]  [m2 stalls]"},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			defer func(m method) { methods[stall] = m }(methods[stall])
			methods[stall] = method{inject: func(_ context.Context, v *victim) error {
				v.observed = v.name + " stalls"
				v.tookEffect = func() error {
					if v.name != "m2" || time.Since(start) < tt.syncAt {
						return errors.New("no sync")
					}
					return nil
				}
				return nil
			}}

			p := newIdlePlay(timeline.Step{Fault: stall, Target: tt.target, For: lasts})
			p.Duration = time.Minute
			outcome, err := p.run(t.Context(), p.watcher)
			if err != nil {
				t.Fatal(err)
			}

			r := outcome.Faults[0]
			if got := fmt.Sprintf("%v %s %v", r.Victims, r.Failure(), r.Observed); got != tt.want || r.Healed != lasts {
				t.Errorf("%s with a sync at %v: the record is %+v, want %q", tt.target, tt.syncAt, r, tt.want)
			}
		})
	}
}

func TestPlayHealsAllFaultsIfItIsInterrupted(t *testing.T) {
	for want, pauseAt := range map[error]time.Duration{
		cluster.ErrNotRunning:    10 * ms,
		context.DeadlineExceeded: 30 * ms,
	} {
		synctest.Test(t, func(t *testing.T) {
			p := newIdlePlay(
				timeline.Step{Fault: timeline.Partition, Target: timeline.Leader},
				timeline.Step{Fault: timeline.Pause, Target: "m2", At: pauseAt},
			)
			ctx, cancel := context.WithTimeout(t.Context(), 20*ms)
			defer cancel()

			begin := time.Now()
			_, err := p.run(ctx, p.watcher)
			healed := len(p.cuts) == 2 && p.cuts[1] == nil
			if !errors.Is(err, want) || !healed || time.Since(begin) > pauseAt {
				t.Errorf("run() = %v after %v with the cuts %v, want %v and no cut", err, time.Since(begin), p.cuts, want)
			}
		})
	}
}

func TestNomineeIsStruckWhenItLogsThePhase(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newIdlePlay(timeline.Step{Fault: timeline.StallDisk, Target: timeline.Nominee, Count: 2})
		const old = "a became candidate at term 2\n"
		log := func(m *cluster.Member, text string) {
			if err := os.WriteFile(m.LogPath(), []byte(old+text), 0o644); err != nil {
				t.Error(err)
			}
		}
		for _, m := range p.members {
			m.Dir = t.TempDir()
			log(m, "")
		}
		time.AfterFunc(10*ms, func() { log(p.members[1], "b became pre-candidate at term 2\n") })
		time.AfterFunc(20*ms, func() { log(p.members[2], "c became can") })
		time.AfterFunc(30*ms, func() { log(p.members[2], "c became candidate at term 3\n") })

		outcome, err := p.run(t.Context(), p.watcher)
		if err != nil || outcome.Faults[1].Failure() != timeline.NotInjected {
			t.Fatalf("run() = %+v, %v, want one missed injection", outcome, err)
		}
		if got := p.events[1].Injection; !slices.Equal(got.Members, []int{2}) {
			t.Errorf("injected %v, want the victim m3", got)
		}
	})
}

// No member of the scene runs, so each counts as crashed unless a fault excuses it.
func TestVictimIsExcusedOnlyWhileItsFaultMayHaveStoppedIt(t *testing.T) {
	for f, want := range map[timeline.Fault]string{
		timeline.Kill:  "[3 2 2 2 3]",
		timeline.Swap:  "[3 2 3 3 3]",
		timeline.Pause: "[3 3 3 3 3]",
	} {
		var crashed []int
		s, _ := idleScene()
		d := newDriver(Play{Scene: s, Report: func(Event) { crashed = append(crashed, len(s.Crashed())) }})
		d.leader = func() int { return 0 }

		st := &strike{Injection: &timeline.Injection{Members: []int{1}}, method: methods[f]}
		st.inject = func(context.Context, *victim) error { return nil }
		d.inject(t.Context(), t.Context(), st)
		d.heal(t.Context(), st)
		if got := fmt.Sprint(crashed); got != want {
			t.Errorf("%s: the numbers of crashed members at each stage are %s, want %s", f, got, want)
		}
	}
}

func TestFaultsOfLinksAddUp(t *testing.T) {
	s, hosts := idleScene()
	link := []timeline.Link{{From: 0, To: 1}}
	crash := &timeline.Injection{Step: timeline.Step{Fault: timeline.Crash}, Members: []int{0}}

	err := errors.Join(
		s.relink(t.Context(), timeline.Action{Injection: crash}),
		s.relink(t.Context(),
			timeline.Action{Injection: &timeline.Injection{Step: timeline.Step{Fault: timeline.Cut}, Links: link}},
			timeline.Action{Injection: &timeline.Injection{Step: timeline.Step{Fault: timeline.Loss, Loss: 0.5}, Links: link}},
			timeline.Action{Injection: &timeline.Injection{Step: timeline.Step{Fault: timeline.Delay, Delay: ms}, Links: link}},
		),
		s.relink(t.Context(), timeline.Action{Injection: crash, End: true}),
	)
	if err != nil || len(hosts.cuts[1]) != 4 || len(hosts.cuts[2]) != 1 {
		t.Errorf("the cuts are %v (%v), want four links during the crash and one after it", hosts.cuts, err)
	}

	got := s.impair(netns.Shape{Delay: ms, Loss: 50}, link[0])
	if want := (netns.Shape{Delay: 2 * ms, Loss: 75}); got != want {
		t.Errorf("impair() = %+v, want %+v", got, want)
	}
}

func TestLeaderRemainsUntilItExitsOrALaterTermHasOne(t *testing.T) {
	p := newIdlePlay()
	w := p.watcher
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

	p.pids[1] = 0
	check("after the new leader has exited", timeline.NoMember, 2, false)
}
