package nemesis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// percent converts a probability to the unit of netns.Shape.
const percent = 100

var errNoTraffic = errors.New("no packet has entered the impaired network: check that the members use it")

// A linkFault is an injection that is in force on links, or a crash, which cuts all links of its victims.
type linkFault struct {
	*timeline.Injection
	began time.Time
}

func (f linkFault) cuts(l timeline.Link) bool {
	return (f.Fault.Cuts() && f.HasLink(l)) || slices.Contains(f.Members, l.From) || slices.Contains(f.Members, l.To)
}

// impair adds the fault to the shape of one of its links. Of two limits, the later applies.
func (f linkFault) impair(shape *netns.Shape) {
	switch f.Fault {
	case timeline.Delay:
		shape.Delay += f.Delay
		shape.Jitter += f.Jitter
	case timeline.Loss:
		shape.Loss += (percent - shape.Loss) * f.Loss
	case timeline.Hold:
		shape.HeldUntil = f.began.Add(f.For)
	case timeline.Reorder:
		shape.Overtakes = percent * f.Share
	case timeline.Duplicate:
		shape.Duplicates = percent * f.Share
	case timeline.Bandwidth:
		shape.Rate = float64(f.Limit)
	case timeline.PathMTU:
		shape.MTU = f.Limit
	case timeline.UDPSize:
		shape.UDPMax = f.Limit
	case timeline.UDPRate:
		shape.UDPRate = float64(f.Limit)
	case timeline.CutUDP:
		shape.UDPCut = true
	}
}

// relink begins and ends faults in one step, and leaves every link as all faults in force make it.
func (s *Scene) relink(ctx context.Context, actions ...timeline.Action) error {
	s.linksMu.Lock()
	defer s.linksMu.Unlock()

	for _, a := range actions {
		if a.End {
			s.onLinks = slices.DeleteFunc(s.onLinks, func(f linkFault) bool { return f.Injection == a.Injection })
		} else {
			s.onLinks = append(s.onLinks, linkFault{Injection: a.Injection, began: time.Now()})
		}
	}

	var cuts []netns.Link
	for from := range s.size {
		for to := range s.size {
			link := timeline.Link{From: from, To: to}
			if from != to && slices.ContainsFunc(s.onLinks, func(f linkFault) bool { return f.cuts(link) }) {
				cuts = append(cuts, netns.Link(link))
			}
		}
	}

	if s.site != nil && s.site.Emulated != nil {
		for _, link := range s.site.Emulated.Links() {
			s.site.Emulated.Set(s.impair(s.site.Shape(link), timeline.Link(link)), link)
		}
	}
	return s.Cut(ctx, cuts)
}

// impair returns the shape of a link with its faults. s.linksMu must be held.
func (s *Scene) impair(shape netns.Shape, link timeline.Link) netns.Shape {
	for _, f := range s.onLinks {
		if f.HasLink(link) {
			f.impair(&shape)
		}
	}
	return shape
}

// expectTraffic returns a check that fails if the steps impair links, but no member has sent a packet since this call.
// Unlike a cut, an impairment is not probed, so it would otherwise pass even if the members bypassed the network.
func (s *Scene) expectTraffic(steps timeline.Timeline) (check func() error) {
	impairs := func(step timeline.Step) bool { return step.Fault.OnNetwork() && !step.Fault.Cuts() }
	if s.site == nil || s.site.Emulated == nil || !slices.ContainsFunc(steps, impairs) {
		return func() error { return nil }
	}

	before := s.site.Emulated.Packets()
	return func() error {
		if s.site.Emulated.Packets() == before {
			return errNoTraffic
		}
		return nil
	}
}

// changeLinks performs simultaneous actions on the network in one step, after all earlier ones.
func (d *driver) changeLinks(ctx context.Context, actions []timeline.Action) {
	due := d.now()
	previous := d.linksChanged
	changed := make(chan struct{})
	d.linksChanged = changed

	d.running.Go(func() {
		defer close(changed)
		if previous != nil {
			<-previous
		}

		// The links that remain cut are restored when the cluster is closed.
		if d.Scene.control != nil && d.now()-due > maxCommandLag {
			d.lagged.Do(func() {
				d.fail(fmt.Errorf("the commands are %v behind the timeline: change the links less often", maxCommandLag))
			})
			return
		}
		d.applyLinks(ctx, actions)
	})
	if d.Scene.control != nil && d.Duration == untilHealed {
		<-changed // The changes that become due meanwhile are then made at once, instead of forming a backlog.
	}
}

func (d *driver) applyLinks(ctx context.Context, actions []timeline.Action) {
	for _, a := range actions {
		stage := Beginning
		if a.End {
			stage = Ending
		}
		d.report(Event{Stage: stage, Injection: a.Injection})
	}

	err := d.Scene.relink(ctx, actions...)
	if err != nil {
		d.fail(fmt.Errorf("change the links: %w", err))
	}

	for _, a := range actions {
		if a.End {
			d.report(Event{Stage: Ended, Injection: a.Injection, Err: err})
			continue
		}
		d.report(Event{Stage: Applied, Injection: a.Injection, Err: err})
		d.report(Event{Stage: TookEffect, Injection: a.Injection, Observed: d.Scene.describeLinks(a.Injection), Err: err})
	}
}

// describeLinks returns what is known about the links of a fault that has been applied.
func (s *Scene) describeLinks(in *timeline.Injection) string {
	var links []netns.Link
	for _, l := range in.Links {
		links = append(links, netns.Link(l))
	}

	if in.Fault.Cuts() && s.control != nil && !s.control.ChecksCut(links) {
		return "the command for cut succeeded on " + in.Victims(s.name) + ", but " + Unchecked
	}
	return in.LinkEffect(s.name)
}
