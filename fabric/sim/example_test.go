package sim_test

import (
	"fmt"
	"log"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
)

// Two members exchange a frame over a network that drops 30% of its packets.
func Example() {
	network, err := sim.New(sim.Config{Seed: 1, Faults: sim.Faults{Delay: time.Millisecond, Loss: 0.3}})
	if err != nil {
		log.Fatal(err)
	}
	for _, id := range []fabric.MemberID{1, 2} {
		_, err := network.Join(id, printer{})
		if err != nil {
			log.Fatal(err)
		}
	}
	network.Advance(time.Second) // let the links come up

	err = network.Port(1).Send([]fabric.Outgoing{{To: []fabric.MemberID{2}, Body: []byte("hello")}})
	if err != nil {
		log.Fatal(err)
	}
	network.Advance(time.Second)
	// Output: from 1: hello
}

// printer is a handler that prints the frames that it receives.
type printer struct{}

func (p printer) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	for _, f := range frames {
		fmt.Printf("from %s: %s\n", from, f.Body)
	}
}

func (p printer) Link(_ fabric.MemberID, _ fabric.LinkState) {}

func (printer) Gap(fabric.MemberID, fabric.Gap) {}
func (printer) Row(fabric.MemberID, fabric.Row) {}
func (printer) Resolve([]fabric.Resolution)     {}
