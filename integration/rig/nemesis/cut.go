package nemesis

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/timeline"
)

const (
	// minFlapTime and maxFlapTime bound the time between two changes of a link that flaps randomly.
	// The range extends from about one raft heartbeat to more than the election timeout.
	minFlapTime = 100 * time.Millisecond
	maxFlapTime = 1300 * time.Millisecond
	// HubLag is how long the hub of "hub lagging-follower" falls behind before the other links are cut.
	HubLag = time.Second
)

// A Step is one stage of a fault that cuts links.
type Step struct {
	// Cut lists all links that are down during the step.
	Cut []netns.Link
	// For is the time until the next step. The last step lasts until the fault is healed.
	For time.Duration
}

// A schedule returns one or more steps.
type schedule func(*Scene) iter.Seq[Step]

func cut(name string, steps schedule) Fault {
	return Fault{
		Name:       name,
		Needs:      site.Links,
		MinMembers: faultTolerant,
		Steps:      steps,
		Command:    timeline.Cut,
		inject:     steps.inject,
	}
}

// inject takes the first step, and leaves the others to a goroutine.
func (steps schedule) inject(ctx context.Context, s *Scene, in *Injection) error {
	next, release := iter.Pull(steps(s))
	step, _ := next()
	in.Observed = s.describeCut(step.Cut)
	firstErr := s.Links.Cut(ctx, step.Cut)

	// Healing ends the pauses, but does not interrupt a step that is being taken.
	pausing, stop := context.WithCancel(ctx)
	done := make(chan error, 1)
	taken := 1
	go func() {
		defer close(done)
		defer release()
		for firstErr == nil && load.Sleep(pausing, step.For) {
			var more bool
			step, more = next()
			if !more {
				return
			}
			if err := s.Links.Cut(ctx, step.Cut); err != nil {
				done <- err
				return
			}
			taken++
		}
	}()

	in.heal = func(ctx context.Context) (observed string, err error) {
		stop()
		err = <-done
		if taken > 1 {
			observed = fmt.Sprintf("the links changed %d times", taken)
		}
		return observed, errors.Join(err, s.Links.Cut(ctx, nil))
	}
	return firstErr
}

// describeCut returns what is known about links that have been cut.
func (s *Scene) describeCut(links []netns.Link) string {
	if s.control != nil && !s.control.ChecksCut(links) {
		return "the command for cut succeeded on " + describe(s.Hosts, links) + ", but " + Unchecked
	}
	return "packets are lost on " + describe(s.Hosts, links)
}

// describe lists links by the names of their members. A link that is cut in both directions is listed once.
func describe(hosts []Host, links []netns.Link) string {
	name := map[int]string{}
	for _, h := range hosts {
		name[h.Index] = h.name()
	}

	var all []string
	for _, k := range links {
		if !slices.Contains(links, netns.Link{From: k.To, To: k.From}) {
			all = append(all, name[k.From]+"→"+name[k.To])
		} else if k.From < k.To {
			all = append(all, name[k.From]+"↔"+name[k.To])
		}
	}
	return strings.Join(all, ", ")
}

func steady(links linkSelector) schedule {
	return func(s *Scene) iter.Seq[Step] { return slices.Values([]Step{{Cut: links(indexes(s.Hosts))}}) }
}

// laggingHub lets a follower fall behind, and then leaves only its links to the other followers.
func laggingHub(s *Scene) iter.Seq[Step] {
	order := indexes(s.Hosts)
	return slices.Values([]Step{
		{Cut: leaderAndFollower(order), For: HubLag},
		{Cut: slices.Concat(leaderAndFollower(order), allButFollower(order))},
	})
}

// rotatingHub cuts all links except those of one member. The members take turns, the leader last.
func rotatingHub(turn time.Duration) schedule {
	return func(s *Scene) iter.Seq[Step] {
		order := indexes(s.Hosts)
		return func(yield func(Step) bool) {
			hub := 1
			for yield(Step{Cut: allBut(order, hub), For: turn}) {
				hub = (hub + 1) % len(order)
			}
		}
	}
}

func flapEvery(period time.Duration, links linkSelector) schedule {
	return func(s *Scene) iter.Seq[Step] {
		return alternate(links(indexes(s.Hosts)), func() time.Duration { return period })
	}
}

func flapRandomly(links linkSelector) schedule {
	return func(s *Scene) iter.Seq[Step] {
		random := s.randomDurations(minFlapTime, maxFlapTime)
		return alternate(links(indexes(s.Hosts)), random)
	}
}

// alternate cuts and restores links endlessly. The function length gives the length of each step.
func alternate(links []netns.Link, length func() time.Duration) iter.Seq[Step] {
	return func(yield func(Step) bool) {
		for yield(Step{Cut: links, For: length()}) {
			if !yield(Step{For: length()}) {
				return
			}
		}
	}
}
