package transport

import (
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/raftdv/status"
)

func TestEventLogKeepsNewestEvents(t *testing.T) {
	var l eventLog
	events, missed, changed := l.after(0)
	if len(events) != 0 || missed != 0 {
		t.Errorf("an empty log has %d events, %d missed", len(events), missed)
	}
	l.add(status.Event{Peer: 1})
	select {
	case <-changed:
	default:
		t.Error("the channel was not closed by the first event")
	}
	for i := 2; i <= maxEvents+10; i++ {
		l.add(status.Event{Peer: fabric.MemberID(i)})
	}
	for _, c := range []struct{ after, missed, first, count uint64 }{
		{0, 10, 11, maxEvents},
		{9, 1, 11, maxEvents},
		{10, 0, 11, maxEvents},
		{maxEvents, 0, maxEvents + 1, 10},
		{maxEvents + 9, 0, maxEvents + 10, 1},
		{maxEvents + 10, 0, 0, 0},
	} {
		events, missed, changed := l.after(c.after)
		if uint64(len(events)) != c.count || missed != c.missed {
			t.Errorf("after %d: %d events, %d missed, want %d and %d", c.after, len(events), missed, c.count, c.missed)
			continue
		}
		for i, e := range events {
			if want := c.first + uint64(i); e.Number != want || e.Peer != fabric.MemberID(want) {
				t.Errorf("after %d: event %d has number %d and peer %d, want %d", c.after, i, e.Number, e.Peer, want)
			}
		}
		select {
		case <-changed:
			t.Errorf("after %d: the channel is closed although no event was added", c.after)
		default:
		}
	}
}

// A transport publishes route, link and activity events with consecutive numbers.
func TestTransportPublishesPeerEvents(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{}, nodeOptions{})
		onRoute(t, mesh.FabricStream, nodes...)
		a, b := nodes[0], nodes[1]
		poll.Until(t, "b is active", func() bool { return !a.tr.ActiveSince(b.id).IsZero() })
		b.stop()
		seen := map[string]bool{}
		after := uint64(0)
		poll.Until(t, "all expected events are published", func() bool {
			events, missed, _ := a.dv.EventsAfter(after)
			if missed > 0 {
				t.Fatalf("%d events missed", missed)
			}
			for _, e := range events {
				if e.Number != after+1 {
					t.Fatalf("event number = %d, want the successor of %d", e.Number, after)
				}
				after = e.Number
				if e.Member == a.member() && e.Peer == b.member() {
					note(seen, &e)
				}
			}
			return seen["path stream"] && seen["left stream"] && seen["stream up"] &&
				seen["stream down"] && seen["heard"] && seen["silent"]
		})
	})
}

func note(seen map[string]bool, e *status.Event) {
	switch {
	case e.Route != nil:
		seen["path "+e.Route.To], seen["left "+e.Route.From] = true, true
	case e.Link != nil && e.Link.Up:
		seen[e.Link.Fabric+" up"] = true
	case e.Link != nil:
		seen[e.Link.Fabric+" down"] = true
	case e.Activity != nil && e.Activity.Active:
		seen["heard"] = true
	case e.Activity != nil:
		seen["silent"] = true
	}
}
