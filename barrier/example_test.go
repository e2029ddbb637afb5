package barrier_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/fabric/sim"
)

// runPhases is the work of one process. peers maps the ID of each party to a URL such as
// "http://10.0.0.1:7001". All parties get the same run, such as the scheduler's number for the job.
func runPhases(ctx context.Context, run uint64, id fabric.MemberID, peers map[fabric.MemberID]string, work func(int64)) error {
	network := mesh.Config{Peers: peers, ClusterID: run} // Each run of the job has its own number.
	b, err := barrier.Open(barrier.Config{ID: id, Network: network})
	if err != nil {
		return err
	}

	for phase := int64(1); phase <= 10 && err == nil; phase++ {
		work(phase)
		err = b.Wait(ctx, phase) // A timeout names the missing parties.
	}
	return errors.Join(err, b.Close(ctx))
}

// This example is the first of three processes. The others differ only in their ID.
func Example() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	peers := map[fabric.MemberID]string{
		1: "http://127.0.0.1:7001",
		2: "http://127.0.0.1:7002",
		3: "http://127.0.0.1:7003",
	}
	const run = 2041
	err := runPhases(ctx, run, 1, peers, func(phase int64) { fmt.Println("working on phase", phase) })
	if err != nil {
		log.Print(err)
	}
}

// This example runs two parties on a simulated network, whose time passes only in Advance.
func ExampleConfig_attach() {
	network, err := sim.New(sim.Config{Faults: sim.Faults{Delay: time.Millisecond, Loss: 0.2}})
	if err != nil {
		log.Fatal(err)
	}

	ids := []fabric.MemberID{1, 2}
	var parties []*barrier.Barrier
	for _, id := range ids {
		attach := func(h fabric.Handler, _ uint64) (fabric.Port, error) { return network.Join(id, h) }
		b, err := barrier.Open(barrier.Config{ID: id, Parties: ids, Attach: attach})
		if err != nil {
			log.Fatal(err)
		}
		parties = append(parties, b)
	}

	for _, b := range parties {
		if err := b.Arrive(1); err != nil {
			log.Fatal(err)
		}
		network.Advance(time.Second)
		fmt.Println("passed phase", parties[0].Passed())
	}

	// Output:
	// passed phase 0
	// passed phase 1
}
