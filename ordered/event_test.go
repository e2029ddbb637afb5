package ordered

import (
	"reflect"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/raftdv/dv/fabric"
)

// receiveKind returns the next event, which must have the given kind.
func receiveKind(t *testing.T, g *Group, want Kind) Event {
	t.Helper()
	e, err := g.Receive(deadlineContext(t))
	if err != nil || e.Kind != want {
		t.Fatalf("Receive() = %+v, %v, want the kind %v", e, err, want)
	}
	return e
}

func TestGroupGivesEachWayOfSendingItsOwnKind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := deadlineContext(t)
		gs := newTestGroups(t, inMemory, 2).openAll()
		sender := gs[0]
		receiver := gs[1]
		view := receiveKind(t, receiver, KindView).View

		check := func(want Kind, sendErr error) Event {
			t.Helper()
			if sendErr != nil {
				t.Fatal(sendErr)
			}
			return receiveKind(t, receiver, want)
		}

		_, err := sender.Send(ctx, fabric.ClassAgreed, nil)
		check(KindMessage, err)
		_, err = sender.SendLarge(ctx, fabric.ClassSafe, strings.NewReader("large"))
		check(KindLarge, err).Large.Close()
		_, err = sender.SendTo([]fabric.MemberID{receiver.ID()}, fabric.ClassFIFO, []byte("direct"))
		check(KindDirect, err)

		key := Key{View: view.Number, Producers: []fabric.MemberID{sender.ID()}}
		check(KindKeyed, sender.Produce(ctx, key, nil))
		check(KindSealed, sender.Seal(ctx, key))
	})
}

func TestGroupReportsViewsToAllAndNoticesToAJoiner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestGroups(t, inMemory, 3)
		all := openCounters(p, nil)
		before := all[0].State().View
		all[2].stop()
		waitForView(t, all[0].Group, 2)

		p.tune = func(cfg *Config) {
			cfg.Snapshot = all[2].snapshot
			cfg.Restore = all[2].restore
		}
		joiner := p.open(3)
		var e Event
		for !e.Member {
			var err error
			e, err = joiner.Receive(deadlineContext(t))
			if err != nil {
				t.Fatal(err)
			}
		}
		if e.Kind != KindNotice || e.Stayed {
			t.Fatalf("the first event with Member set is %+v, want a notice without Stayed", e)
		}

		want := &View{
			Number:  e.View.Number + 1,
			Members: []fabric.MemberID{1, 3},
			Since:   []uint64{before.Since[0], e.View.Number},
			Voters:  p.voters,
		}
		all[1].stop()
		e = receiveKind(t, joiner, KindView)
		if !e.Member || !e.Stayed || !reflect.DeepEqual(e.View, want) {
			t.Errorf("got %+v with the view %+v, want Member, Stayed and %+v", e, e.View, want)
		}
		if e.Index != want.Number {
			t.Errorf("Index = %d, want %d, because all events were views", e.Index, want.Number)
		}
	})
}
