package ordered_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/ordered"
)

// A step is a party's message: the result of its work in a phase, or its arrival at that phase. A party
// that restarts or was excluded may repeat a step, even after the phase has passed.
type step struct {
	Phase   int
	Result  int
	Arrival bool
}

// A tally is the replicated state of the barrier. It depends only on the ordered messages and views,
// so each phase passes at the same position in the order for all parties.
type tally struct {
	Members []fabric.MemberID       // of the latest view
	Arrived map[fabric.MemberID]int // the latest arrival of each party
	Pending map[fabric.MemberID]int // each party's result for the next phase
	Passed  int
	Results map[fabric.MemberID]int // the results for the phase that has passed
}

// apply processes an event, and passes the next phase if all members of the view have arrived at it.
func (t *tally) apply(e ordered.Event) error {
	switch e.Kind {
	case ordered.KindView:
		t.Members = e.View.Members
	case ordered.KindMessage:
		var s step
		if err := json.Unmarshal(e.Body, &s); err != nil {
			return err
		}
		if s.Phase <= t.Passed {
			return nil
		}

		if s.Arrival {
			t.Arrived[e.From] = s.Phase
		} else {
			t.Pending[e.From] = s.Result
		}
	default:
		return nil
	}

	for _, id := range t.Members {
		if t.Arrived[id] <= t.Passed {
			return nil
		}
	}
	t.Passed++
	t.Results = t.Pending
	t.Pending = map[fabric.MemberID]int{}
	return nil
}

// A party is one member of the group, with its copy of the tally.
type party struct {
	group *ordered.Group

	mu      sync.Mutex // guards the fields below
	tally   tally
	member  bool          // false while the party is outside the view or catching up
	changed chan struct{} // closed and replaced after each event
}

// openParty starts a party. One that joins or returns obtains the tally from the others.
func openParty(ctx context.Context, cfg ordered.Config) *party {
	p := &party{
		tally:   tally{Arrived: map[fabric.MemberID]int{}, Pending: map[fabric.MemberID]int{}},
		changed: make(chan struct{}),
	}
	cfg.Snapshot = p.snapshot
	cfg.Restore = p.restore

	group, err := ordered.Open(cfg)
	exitOn(err)
	p.group = group

	go p.receive(ctx)
	return p
}

func (p *party) snapshot() func(io.Writer) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	saved, err := json.Marshal(p.tally)
	exitOn(err)
	return func(w io.Writer) error {
		_, err := w.Write(saved)
		return err
	}
}

func (p *party) restore(r io.Reader) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.tally = tally{}
	return json.NewDecoder(r).Decode(&p.tally)
}

// receive applies the group's events until the group closes.
func (p *party) receive(ctx context.Context) {
	for {
		e, err := p.group.Receive(ctx)
		if err != nil {
			return
		}

		p.mu.Lock()
		exitOn(p.tally.apply(e))
		if e.View != nil {
			p.member = e.Member
		}
		close(p.changed)
		p.changed = make(chan struct{})
		p.mu.Unlock()
	}
}

// await returns the tally once it is that of the group and meets a condition.
func (p *party) await(ctx context.Context, met func(tally) bool) tally {
	for {
		p.mu.Lock()
		current := p.tally
		done := p.member && met(current)
		changed := p.changed
		p.mu.Unlock()
		if done {
			return current
		}

		select {
		case <-changed:
		case <-ctx.Done():
			exitOn(ctx.Err())
		}
	}
}

// send returns once the step has its position in the order. If the party is excluded meanwhile, send
// waits until it has returned and sends the step again.
func (p *party) send(ctx context.Context, s step) {
	body, err := json.Marshal(s)
	exitOn(err)

	for {
		ticket, err := p.group.Send(ctx, fabric.ClassAgreed, body)
		exitOn(err)

		err = ticket.Wait(ctx)
		if !errors.Is(err, ordered.ErrUncertain) {
			exitOn(err)
			return
		}
	}
}

// runPhase lets each party send a result and arrive at the next phase. It prints what each
// has received when that phase passes.
func runPhase(ctx context.Context, parties ...*party) {
	var phase int
	for _, p := range parties {
		// A party that has returned learns from the tally which phase is next.
		current := p.await(ctx, func(t tally) bool { return len(t.Members) >= len(parties) })
		phase = current.Passed + 1

		p.send(ctx, step{Phase: phase, Result: 10*phase + int(p.group.ID())})
		p.send(ctx, step{Phase: phase, Arrival: true})
	}

	for _, p := range parties {
		passed := p.await(ctx, func(t tally) bool { return t.Passed >= phase })
		fmt.Printf("party %v passed phase %d with the results %v\n", p.group.ID(), passed.Passed, passed.Results)
	}
}

func exitOn(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// This example builds a barrier on the order. Everything that a party has sent before its arrival is
// delivered before the phase passes. A phase waits only for the members of the view, so a party can
// leave and return, as long as a majority stays. The three parties run in one process here.
//
// Package barrier is simpler and faster if the parties are fixed and their messages need no order.
func Example_barrier() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	dir, err := os.MkdirTemp("", "barrier")
	exitOn(err)
	defer os.RemoveAll(dir)

	listeners := map[fabric.MemberID]net.Listener{}
	urls := map[fabric.MemberID]string{}
	for _, id := range []fabric.MemberID{1, 2, 3} {
		listeners[id], err = net.Listen("tcp", "127.0.0.1:0")
		exitOn(err)
		urls[id] = "http://" + listeners[id].Addr().String()
	}
	config := func(id fabric.MemberID) ordered.Config {
		return ordered.Config{
			ID:      id,
			Dir:     filepath.Join(dir, id.String()),
			Network: mesh.Config{Peers: urls, Listener: listeners[id]},
			// The default timeouts are much shorter. These suit a machine that may be overloaded.
			SuspectAfter: 10 * time.Second,
			StallAfter:   20 * time.Second,
		}
	}

	exitOn(ordered.Found(config(1)))
	first := openParty(ctx, config(1))
	defer first.group.Close()
	second := openParty(ctx, config(2))
	defer second.group.Close()
	third := openParty(ctx, config(3))
	exitOn(first.group.AddVoter(ctx, 2, ""))
	exitOn(first.group.AddVoter(ctx, 3, ""))
	runPhase(ctx, first, second, third)

	// The next phase passes once the third party is no longer in the view.
	exitOn(third.group.Close())
	runPhase(ctx, first, second)

	listeners[3] = nil // The party listens at its URL again.
	third = openParty(ctx, config(3))
	defer third.group.Close()
	runPhase(ctx, first, second, third)

	// Output:
	// party 1 passed phase 1 with the results map[1:11 2:12 3:13]
	// party 2 passed phase 1 with the results map[1:11 2:12 3:13]
	// party 3 passed phase 1 with the results map[1:11 2:12 3:13]
	// party 1 passed phase 2 with the results map[1:21 2:22]
	// party 2 passed phase 2 with the results map[1:21 2:22]
	// party 1 passed phase 3 with the results map[1:31 2:32 3:33]
	// party 2 passed phase 3 with the results map[1:31 2:32 3:33]
	// party 3 passed phase 3 with the results map[1:31 2:32 3:33]
}
