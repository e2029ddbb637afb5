package ordered

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
)

func TestGroupTakesTheOwnerOfARowFromItsLink(t *testing.T) {
	var got []fabric.MemberID
	var l loop
	l.init(func(batch []input, _ []fabric.MemberID) int {
		for _, in := range batch {
			if in.kind == inputRow {
				got = append(got, in.row.Owner)
			}
		}
		return 0
	}, nil)
	l.begin()

	handler{loop: &l}.Row(2, fabric.Row{Owner: 3})
	if len(got) != 1 || got[0] != 2 {
		t.Errorf("a row of member 2 in the name of member 3 counts for %v, want [2]", got)
	}
}

// Two members list each other, but each has founded a group of its own.
func TestGroupDeliversNoDirectMessageFromAnotherGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestGroups(t, inMemory, 2)
		var gs []*Group
		for _, id := range p.voters {
			cfg := Config{ID: id, Dir: t.TempDir(), Network: mesh.Config{Peers: p.urls}}
			mustSucceed(t, Found(cfg))

			cfg.Network = p.meshConfig(id)
			g, err := Open(cfg)
			mustSucceed(t, err)
			defer g.Close()
			gs = append(gs, g)
		}
		time.Sleep(longEnough) // The members learn of each other's groups.

		ticket, err := gs[0].SendTo([]fabric.MemberID{2}, fabric.ClassFIFO, []byte("x"))
		mustSucceed(t, err)
		mustSucceed(t, ticket.Wait(deadlineContext(t)))

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for e, err := gs[1].Receive(ctx); err == nil; e, err = gs[1].Receive(ctx) {
			if e.View == nil {
				t.Errorf("received %q from a member of another group", e.Body)
			}
		}
	})
}
