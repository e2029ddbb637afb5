package nemesis

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/existing"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/timeline"
)

const ms = time.Millisecond

// idleHosts are hosts whose members are not running. They record the cuts of their links.
type idleHosts struct {
	members []*cluster.Member
	pids    []int
	cuts    [][]netns.Link
	cutTime time.Duration
}

func (h *idleHosts) name(member int) string            { return timeline.MemberName(member) }
func (h *idleHosts) member(member int) *cluster.Member { return h.members[member] }
func (h *idleHosts) client(int) *clientv3.Client       { return nil }
func (h *idleHosts) incarnation(member int) int        { return h.pids[member] }

func (h *idleHosts) Cut(_ context.Context, links []netns.Link) error {
	time.Sleep(h.cutTime)
	h.cuts = append(h.cuts, links)
	return nil
}

func (h *idleHosts) lastCut() string { return fmt.Sprint(h.cuts[len(h.cuts)-1]) }

// idleScene returns a scene of three idle hosts with links and sync gates.
func idleScene() (*Scene, *idleHosts) {
	hosts := &idleHosts{pids: []int{1, 1, 1}}
	s := newScene(hosts, len(hosts.pids))
	s.site = &site.Site{Config: site.Config{Needs: site.Links | site.SyncGates}}
	for i := range s.size {
		hosts.members = append(hosts.members, new(cluster.Member))
		s.site.Hosts = append(s.site.Hosts, &site.Host{Index: i, Syncs: new(fault.SyncGate)})
	}
	return s, hosts
}

func mustInject(ctx context.Context, t *testing.T, s *Scene, steps ...timeline.Step) *Injection {
	t.Helper()
	in, err := s.Inject(ctx, steps, []int{0, 2, 1}, 1)
	if err != nil {
		t.Fatal(err)
	}
	return in
}

func TestEveryFaultIsInjectedOrRefusedByName(t *testing.T) {
	for _, f := range timeline.Faults() {
		err := CheckPlayable(timeline.Timeline{{Fault: f}})
		simulatedOnly := f == timeline.Campaign || f == timeline.AlignTimers
		if refused := err != nil && strings.Contains(err.Error(), string(f)); refused != simulatedOnly {
			t.Errorf("CheckPlayable(%s) = %v", f, err)
		}

		var shape netns.Shape
		step := timeline.Step{Fault: f, For: ms, Delay: ms, Loss: 0.5, Share: 0.5, Limit: 1000}
		linkFault{Injection: &timeline.Injection{Step: step}}.impair(&shape)
		if impairs := f.OnNetwork() && !f.Cuts(); impairs != (shape != netns.Shape{}) {
			t.Errorf("%s gives a link the shape %+v", f, shape)
		}
	}
}

func TestInjectWaitsForEveryStepAndLastsUntilHealed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, hosts := idleScene()
		begin := time.Now()
		in := mustInject(t.Context(), t, s,
			timeline.Step{Fault: timeline.Cut, Target: "leader->follower", For: 100 * ms, Every: 200 * ms},
			timeline.Step{Fault: timeline.Cut, Target: "other-follower->leader", At: 50 * ms, For: ms, Every: 200 * ms, Count: 2},
		)
		const observed = "packets are lost on m1->m3; packets are lost on m2->m1"
		if took := time.Since(begin); took != 250*ms || in.Observed != observed {
			t.Errorf("Inject took %v and observed %q, want 250ms and %q", took, in.Observed, observed)
		}

		time.Sleep(time.Hour)
		synctest.Wait()
		if got := hosts.lastCut(); got != "[{0 2}]" {
			t.Errorf("after an hour, the cut is %s, want the link from the leader to m3", got)
		}
		if _, err := in.Heal(); err != nil || hosts.lastCut() != "[]" {
			t.Errorf("Heal() = %v, and left the cut %s", err, hosts.lastCut())
		}
	})
}

func TestFlapBuildsNoBacklogOfSlowCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, hosts := idleScene()
		s.control = new(existing.Control)
		hosts.cutTime = 1500 * ms
		in := mustInject(t.Context(), t, s, timeline.Step{Fault: timeline.Cut, Target: "m1<->m2", For: 700 * ms, Every: 1400 * ms})
		time.Sleep(time.Minute)

		begin := time.Now()
		if _, err := in.Heal(); err != nil || hosts.lastCut() != "[]" || time.Since(begin) > 2*hosts.cutTime {
			t.Errorf("Heal() = %v after %v, and left the cut %s", err, time.Since(begin), hosts.lastCut())
		}
	})
}

func TestOverlappingInjectionsHealOnlyTheirOwnCutsAndOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, hosts := idleScene()
		interruptible, interrupt := context.WithCancel(t.Context())
		link := mustInject(t.Context(), t, s, timeline.Step{Fault: timeline.Cut, Target: "m1->m2"})
		mustInject(interruptible, t, s, timeline.Step{Fault: timeline.Cut, Target: "m1<->m2"})
		all := mustInject(t.Context(), t, s, timeline.Step{Fault: timeline.Cut, Target: timeline.All})
		heal := func(in *Injection) func() {
			return func() {
				if _, err := in.Heal(); err != nil {
					t.Error(err)
				}
			}
		}

		for i, tc := range []struct {
			end  func()
			want string
		}{
			{end: heal(all), want: "[{0 1} {1 0}]"},
			{end: heal(all), want: "[{0 1} {1 0}]"},
			{end: interrupt, want: "[{0 1}]"},
			{end: heal(link), want: "[]"},
		} {
			tc.end()
			synctest.Wait()
			if got := hosts.lastCut(); got != tc.want {
				t.Errorf("after end number %d, the cut is %s, want %s", i+1, got, tc.want)
			}
		}
	})
}

func TestFaultThatCannotTakeEffectFailsAndIsHealed(t *testing.T) {
	for step, want := range map[timeline.Step]string{
		{Fault: timeline.Ring, Target: timeline.All}:                   "would affect nothing",
		{Fault: timeline.CPULimit, Target: timeline.Leader}:            "equipment",
		{Fault: timeline.Pause, Target: timeline.Leader}:               "not running",
		{Fault: timeline.SlowDisk, Target: timeline.Leader, Delay: ms}: "no fsync call",
		{Fault: timeline.StallApply, Target: timeline.Leader}:          "no fsync call",
	} {
		synctest.Test(t, func(t *testing.T) {
			s, hosts := idleScene()
			steps := timeline.Timeline{{Fault: timeline.Partition, Target: timeline.Follower}, step}
			in, err := s.Inject(t.Context(), steps, Order(0, 3), 1)
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v: Inject() = %v, want an error that contains %q", step, err, want)
			}

			_, _ = in.Heal()
			if len(hosts.cuts) > 0 && hosts.lastCut() != "[]" {
				t.Errorf("%v has left the cut %s", step, hosts.lastCut())
			}
		})
	}
}

func TestMemberChangesTakeEffectOnlyIfOneSucceedsAndNoneIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		done := requestChange(t.Context(), "done", func(context.Context) error { return nil })
		refused := requestChange(t.Context(), "refused", func(context.Context) error { return rpctypes.ErrUnhealthy })
		held := requestChange(t.Context(), "held", func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		})

		for changes, want := range map[[2]Change]bool{
			{done, done}: true, {done, held}: true, {done, refused}: false, {held, held}: false,
		} {
			if err := checkChanges(changes[:]); (err == nil) != want {
				t.Errorf("checkChanges(%+v) = %v", changes, err)
			}
		}
	})
}
