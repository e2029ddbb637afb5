package nemesis

import (
	"context"
	"fmt"
	"sync"

	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// percent converts a probability to the unit of netns.Shape.Loss.
const percent = 100

// linkStates holds the state of every link, by the indexes of its hosts.
type linkStates map[netns.Link]timeline.LinkState

// A network combines the faults of the links with the crashes of hosts. It is safe for concurrent use.
type network struct {
	scene *Scene

	mu      sync.Mutex
	states  linkStates
	crashed map[int]bool // by Host.Index
}

// set replaces the states of all links.
func (n *network) set(ctx context.Context, states linkStates) error {
	n.mu.Lock()
	defer n.mu.Unlock()

	n.states = states
	if n.scene.equipment.Has(site.EmulatedLinks) {
		for link, state := range states {
			n.scene.Site.Emulated.Set(impaired(n.scene.Site.Shape(link), state), link)
		}
	}
	return n.cut(ctx)
}

// setCrashed cuts all links of the hosts, or restores those that no other fault has cut.
func (n *network) setCrashed(ctx context.Context, hosts []Host, crashed bool) error {
	n.mu.Lock()
	defer n.mu.Unlock()

	for _, h := range hosts {
		n.crashed[h.Index] = crashed
	}
	return n.cut(ctx)
}

// cut applies the current cuts. n.mu must be held.
func (n *network) cut(ctx context.Context) error {
	var cuts []netns.Link
	for _, link := range allLinks(indexes(n.scene.Hosts)) {
		if n.states[link].Cut || n.crashed[link.From] || n.crashed[link.To] {
			cuts = append(cuts, link)
		}
	}
	return n.scene.Links.Cut(ctx, cuts)
}

// impaired adds the delay and the loss of a link's faults to its shape.
func impaired(shape netns.Shape, state timeline.LinkState) netns.Shape {
	shape.Delay += state.Delay
	shape.Loss = percent * state.LossWith(shape.Loss/percent)
	return shape
}

// changeLinks performs simultaneous actions on the network in one step, after all earlier ones.
func (d *driver) changeLinks(ctx context.Context, actions []timeline.Action) {
	states := linkStates{}
	for from := range d.hosts {
		for to := range d.hosts {
			if from != to {
				link := timeline.Link{From: from, To: to}
				states[d.hostLink(link)] = d.player.Link(link)
			}
		}
	}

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
		d.applyLinks(ctx, actions, states)
	})
}

func (d *driver) applyLinks(ctx context.Context, actions []timeline.Action, states linkStates) {
	for _, a := range actions {
		stage := Beginning
		if a.End {
			stage = Ending
		}
		d.report(Event{Stage: stage, Injection: a.Injection})
	}

	err := d.network.set(ctx, states)
	if err != nil {
		d.fail(fmt.Errorf("change the links: %w", err))
	}

	for _, a := range actions {
		if a.End {
			d.report(Event{Stage: Ended, Injection: a.Injection, Err: err})
			continue
		}
		d.report(Event{Stage: Applied, Injection: a.Injection, Err: err})
		d.report(Event{Stage: TookEffect, Injection: a.Injection, Observed: d.describeLinks(a.Injection), Err: err})
	}
}

func (d *driver) hostLink(l timeline.Link) netns.Link {
	return netns.Link{From: d.hosts[l.From].Index, To: d.hosts[l.To].Index}
}

func (d *driver) describeLinks(in *timeline.Injection) string {
	var links []netns.Link
	for _, l := range in.Links {
		links = append(links, d.hostLink(l))
	}

	if in.Fault == timeline.Delay {
		return "packets are delayed on " + describe(d.hosts, links)
	}
	return d.Scene.describeCut(links)
}
