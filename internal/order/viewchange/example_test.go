package viewchange_test

import (
	"fmt"
	"log"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// This example forms a view of two members and orders one frame. It passes rows and
// frames between the members directly, where a real program would use a fabric and stable storage.
func Example() {
	config := viewchange.Config{Epoch: 1, Voters: []fabric.MemberID{1, 2}}
	var cores []*viewchange.Core
	for _, id := range config.Voters {
		c, err := viewchange.New(viewchange.Settings{Self: id, Incarnation: 1, Config: config, NewMember: true}, nil)
		if err != nil {
			log.Fatal(err)
		}
		cores = append(cores, c)
	}
	a, b := cores[0], cores[1]

	// exchange saves each member's state and passes its updates to the other until neither member
	// has any work left.
	exchange := func() {
		for busy := true; busy; {
			busy = false
			for i, c := range cores {
				out := c.Take()
				if out.Save != nil {
					c.Saved() // A real program first writes out.Save to disk.
				}
				section, _ := fabric.FindSection(c.AppendSection(nil), sectionid.Barrier)
				if err := cores[1-i].Row(c.Self().Member, c.Self().Incarnation, &section); err != nil {
					log.Fatal(err)
				}
				busy = busy || out.Save != nil || out.Publish
			}
		}
	}

	exchange()
	a.Propose()
	exchange()
	view, _ := b.View()
	fmt.Printf("view %d has %d members\n", view.Number, len(view.Members))

	const now = 1000 // the fabric's clock, in nanoseconds
	seq, timestamp, err := a.AssignTimestamp(now)
	if err != nil {
		log.Fatal(err)
	}
	if _, err := b.Frame(a.Self(), a.ViewID(), seq, timestamp); err != nil {
		log.Fatal(err)
	}

	// Until a receives a row from b, it cannot rule out a frame from b with an earlier
	// timestamp.
	deliverable := func() bool { return !a.Barrier().Before(timestamp) && a.AtMajority(seq) }
	fmt.Println("deliverable before exchanging rows:", deliverable())
	exchange()
	fmt.Println("deliverable after exchanging rows:", deliverable())

	// Output:
	// view 1 has 2 members
	// deliverable before exchanging rows: false
	// deliverable after exchanging rows: true
}
