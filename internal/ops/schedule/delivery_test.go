package schedule

import (
	"fmt"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/dev/sweep"
)

const (
	// phaseStep is the distance between the times in the cycle at which frames are sent.
	phaseStep = time.Microsecond
	// maxSlack is how far a bound may exceed the longest delivery. The bound is rounded up to a
	// microsecond, and the worst phase may lie between two steps.
	maxSlack = time.Microsecond + phaseStep
	// deliveryLimit is the number of cycles after which a frame counts as never delivered.
	deliveryLimit = 100
	// simulatedHeader is the number of bytes that the simulator adds to the body of a frame.
	simulatedHeader = 32
)

// An experiment sends frames over a simulated network that follows a schedule.
type experiment struct {
	schedule Schedule
	frames   int
	// clockError is the real error of the clocks, which the schedule may have underestimated.
	clockError time.Duration
	loss       float64
}

func newExperiment(t *testing.T, members int, rate Rate, frames int) experiment {
	return experiment{schedule: mustNew(t, members, rate), frames: frames, clockError: usualClockError}
}

// A receiver records when frames arrive.
type receiver struct {
	network *sim.Network
	arrived []time.Duration
}

func (r *receiver) Deliver(_ fabric.MemberID, frames []fabric.Frame) {
	for range frames {
		r.arrived = append(r.arrived, r.network.Now())
	}
}

func (*receiver) Gap(fabric.MemberID, fabric.Gap)        {}
func (*receiver) Row(fabric.MemberID, fabric.Row)        {}
func (*receiver) Link(fabric.MemberID, fabric.LinkState) {}
func (*receiver) Resolve([]fabric.Resolution)            {}

// network returns a network with the schedule, and the receivers of its members. The simulator has no
// switch, so the time that a frame spends there is part of the delay.
func (e *experiment) network(t *testing.T) (*sim.Network, []*receiver) {
	t.Helper()
	s := e.schedule
	n, err := sim.New(sim.Config{
		Seed: sim.Seed(t, 1),
		Medium: sim.Medium{
			Name:         "schedule",
			Rate:         int(s.Rate / 8),
			PayloadBytes: FrameBytes,
			HeaderBytes:  FrameOverhead,
			InOrder:      true,
			Cycle:        s.Cycle,
			Slot:         s.Slot,
			Guard:        s.Guard,
		},
		Faults: sim.Faults{Delay: s.Transit(), Loss: e.loss, ClockError: s.ClockError},
	})
	if err != nil {
		t.Fatal(err)
	}

	receivers := make([]*receiver, s.Members)
	for i := range receivers {
		receivers[i] = &receiver{network: n}
		if _, err := n.Join(fabric.MemberID(i+1), receivers[i]); err != nil {
			t.Fatal(err)
		}
	}
	n.Advance(deliveryLimit * s.Cycle)
	return n, receivers
}

// longestDelivery returns the longest time that the queued frames take. It sends them at every
// phase of the cycle from every member, whose clock stays at one extreme of its error or jumps to
// the other while the frames wait.
func (e *experiment) longestDelivery(t *testing.T) (longest time.Duration) {
	t.Helper()
	s := e.schedule
	n, receivers := e.network(t)
	extremes := []time.Duration{-e.clockError, e.clockError}

	for i := range s.Members {
		from := fabric.MemberID(i + 1)
		to := from%fabric.MemberID(s.Members) + 1
		batch := make([]fabric.Outgoing, e.frames)
		body := make([]byte, FrameBytes-simulatedHeader)
		for j := range batch {
			batch[j] = fabric.Outgoing{To: []fabric.MemberID{to}, Body: body}
		}

		for phase := time.Duration(0); phase < s.Cycle; phase += phaseStep {
			for _, first := range extremes {
				for _, second := range extremes {
					// The acknowledgments of the previous batch take one more cycle.
					n.SetClock(from, first, 0)
					n.Advance(2*s.Cycle - n.Now()%s.Cycle + phase)

					n.After(s.Slot, func() { n.SetClock(from, second, 0) })
					longest = max(longest, e.deliver(t, n.Port(from), batch, receivers[to-1]))
				}
			}
		}
	}
	return longest
}

// deliver sends batch, and returns the time until its last frame arrives.
func (e *experiment) deliver(t *testing.T, port *sim.Port, batch []fabric.Outgoing, r *receiver) time.Duration {
	n := r.network
	begin := n.Now()
	r.arrived = r.arrived[:0]
	if err := port.Send(batch); err != nil {
		t.Fatal(err)
	}

	for len(r.arrived) < len(batch) {
		if n.Now()-begin > deliveryLimit*e.schedule.Cycle {
			t.Fatalf("only %d of %d frames arrived", len(r.arrived), len(batch))
		}
		n.Advance(e.schedule.Cycle)
	}
	return r.arrived[len(batch)-1] - begin
}

func TestBoundsOnDeliveryTimeHoldAndAreTight(t *testing.T) {
	all := []experiment{
		newExperiment(t, 3, 100*Mbit, 1),
		newExperiment(t, 3, Gbit, 1),
		newExperiment(t, 3, 100*Mbit, 2),
		newExperiment(t, 3, 100*Mbit, 10),
		newExperiment(t, 3, Gbit, 40),
		newExperiment(t, 5, 100*Mbit, 1),
		newExperiment(t, 5, 100*Mbit, 4),
		newExperiment(t, 5, Gbit, 1),
		newExperiment(t, 7, Gbit, 6),
	}
	for _, e := range sweep.Size(all[:3], all) {
		s := e.schedule
		t.Run(fmt.Sprintf("%d frames among %d members at %d Mbps", e.frames, s.Members, s.Rate/Mbit), func(t *testing.T) {
			bound := s.Delivery(e.frames)
			if longest := e.longestDelivery(t); longest > bound || longest < bound-maxSlack {
				t.Errorf("the longest delivery took %v, want %v to %v", longest, bound-maxSlack, bound)
			}
		})
	}
}

// This is the negative control: the bound must fail if any of its conditions does not hold.
func TestBoundOnDeliveryTimeIsExceededWithoutItsConditions(t *testing.T) {
	for name, violate := range map[string]func(*experiment){
		"twice the clock error": func(e *experiment) { e.clockError *= 2 },
		"one more frame":        func(e *experiment) { e.frames++ },
		"loss":                  func(e *experiment) { e.loss = 0.001 },
	} {
		t.Run(name, func(t *testing.T) {
			e := newExperiment(t, 3, 100*Mbit, 1)
			bound := e.schedule.Delivery(e.frames)
			violate(&e)

			if longest := e.longestDelivery(t); longest <= bound {
				t.Errorf("the longest delivery took %v, want more than the bound of %v", longest, bound)
			}
		})
	}
}
