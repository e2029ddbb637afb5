package nemesis

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/internal/dev/bubble"
)

// idleScene returns a scene whose members are not running.
func idleScene(members int) *Scene {
	s := &Scene{Duration: 10 * time.Second, equipment: site.SyncGates}
	for i := range members {
		s.Hosts = append(s.Hosts, Host{Host: &site.Host{Index: i, Syncs: new(fault.SyncGate)}, Member: new(cluster.Member)})
	}
	return s
}

// recordedCuts is a Cutter that records its calls.
type recordedCuts [][]netns.Link

func (r *recordedCuts) Cut(_ context.Context, links []netns.Link) error {
	*r = append(*r, links)
	return nil
}

func TestEveryFaultHasAUniqueActionAndTarget(t *testing.T) {
	seen := map[string]bool{}
	for _, f := range catalog {
		wellFormed := f.Name == None || len(strings.Fields(f.Name)) == 2
		if seen[f.Name] || !wellFormed {
			t.Errorf("the name %q is repeated or malformed", f.Name)
		}
		seen[f.Name] = true
	}
}

func TestEveryCutBeginsAtOnceAndEndsWhenHealed(t *testing.T) {
	wantSteps := map[string]int{"partition leader": 1, "hub lagging-follower": 2, "flap link-300ms": 34}
	for _, f := range catalog {
		if f.Steps == nil {
			continue
		}
		bubble.Test(t, func(t *testing.T) {
			var cuts recordedCuts
			scene := idleScene(f.MinMembers)
			scene.Links = &cuts
			scene.equipment |= site.Links

			injection, injectErr := f.Inject(t.Context(), scene)
			time.Sleep(scene.Duration)
			_, healErr := injection.Heal(t.Context())
			time.Sleep(scene.Duration)
			if err := errors.Join(injectErr, healErr); err != nil {
				t.Fatal(err)
			}

			steps := len(cuts) - 1
			if len(cuts[0]) == 0 || cuts[steps] != nil {
				t.Errorf("%s made the cuts %v, want some links first and none last", f.Name, cuts)
			}
			if want, ok := wantSteps[f.Name]; ok && steps != want {
				t.Errorf("%s took %d steps, want %d", f.Name, steps, want)
			}
		})
	}
}

func TestFaultThatCannotTakeEffectFails(t *testing.T) {
	for name, want := range map[string]string{
		"partition ring":     "5 or more",
		"partition leader":   "equipment",
		"kill leader":        "not running",
		"pause leader":       "not running",
		"slow-disk leader":   "no fsync call",
		"stall-apply leader": "no fsync call",
	} {
		bubble.Test(t, func(t *testing.T) {
			_, err := Named(name).Inject(t.Context(), idleScene(3))
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: Inject() = %v, want an error that contains %q", name, err, want)
			}
		})
	}
}

func TestMemberChangesTakeEffectOnlyIfOneSucceedsAndNoneIsRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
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

func TestRingPartitionGivesEachMemberADifferentMajority(t *testing.T) {
	for n := 5; n <= 9; n++ {
		links := ring(indexes(idleScene(n).Hosts))
		isCut := func(k netns.Link) bool { return slices.Contains(links, k) }

		observed := map[int]bool{}
		for i := range n {
			var reached, count int
			for j := range n {
				if !slices.ContainsFunc(netns.Both(i, j), isCut) {
					reached |= 1 << j
					count++
				}
			}
			if count <= n/2 || observed[reached] {
				t.Errorf("%d members: member %d reaches %b, want a majority that no other member has", n, i, reached)
			}
			observed[reached] = true
		}
	}
}
