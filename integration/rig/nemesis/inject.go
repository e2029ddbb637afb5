package nemesis

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/timeline"
)

const (
	// untilHealed is the length of an injected timeline, which outlasts every command.
	untilHealed = 365 * 24 * time.Hour
	// strikeTimeout bounds how long Inject waits for a step to strike after it was due.
	strikeTimeout = time.Minute
)

// Results holds what some faults measure.
type Results struct {
	// Changes holds the outcomes of the requests of the fault change-members.
	Changes []Change `json:"member_changes,omitempty"`
	// Load counts the requests of the fault overload, once it is healed.
	Load load.Requests `json:"load,omitzero"`
}

// An Injection is a timeline that plays until it is healed.
type Injection struct {
	// Observed describes the evidence that the faults have taken effect.
	Observed string
	// Victims names the members and links that have been struck until then.
	Victims []string
	*Results

	stop context.CancelFunc
	done chan struct{} // closed when all faults have ended

	// The driver owns these fields until done is closed.
	healed []string
	err    error
}

// Inject plays a timeline, and returns once each step has taken effect as often as its count says, or else once.
// The argument order lists the leader, and then the followers in the order in which faults target them. They keep
// these roles, so that no member is polled.
//
// The timeline continues until it is healed or ctx is done, even if Inject fails. The Injection is never nil.
func (s *Scene) Inject(ctx context.Context, steps timeline.Timeline, order []int, seed uint64) (*Injection, error) {
	playing, stop := context.WithCancel(ctx)
	d := newDriver(Play{Scene: s, Timeline: steps, Duration: untilHealed, Seed: seed})
	d.leader = func() int { return order[0] }
	in := &Injection{Results: &d.results, stop: stop, done: make(chan struct{})}

	pending := map[int]int{} // injections by the index of their step
	var lastDue time.Duration
	for i, step := range steps {
		pending[i] = max(1, step.Count)
		lastDue = max(lastDue, step.At+time.Duration(step.Count)*step.Every)
	}

	var observed, victims []string
	struck := make(chan error, 1)
	d.Report = func(e Event) {
		switch {
		case e.Stage == Ended:
			in.healed = addNew(in.healed, e.Observed)
		case len(pending) > 0 && e.Stage == Beginning:
			for _, name := range e.Victims {
				victims = addNew(victims, name)
			}
		case len(pending) == 0 && e.Stage == Started:
			struck <- nil
		case len(pending) > 0 && e.Stage == TookEffect:
			observed = addNew(observed, e.Observed)
			if pending[e.Injection.Index]--; pending[e.Injection.Index] <= 0 {
				delete(pending, e.Injection.Index)
			}
			if e.Err != nil || len(pending) == 0 {
				clear(pending)
				struck <- e.Err
			}
			if e.Err != nil {
				<-playing.Done() // Healing would hide a crash before the caller has looked.
			}
		}
	}

	checkTraffic := s.expectTraffic(steps)
	s.injecting.Go(func() {
		defer close(in.done)
		defer context.AfterFunc(s.closed, stop)()
		in.err = d.play(ctx, playing, order[1:])
		if in.err == nil && ctx.Err() == nil {
			in.err = checkTraffic()
		}
	})

	select {
	case err := <-struck:
		in.Observed = strings.Join(observed, "; ")
		in.Victims = victims
		return in, err
	case <-in.done:
		_, err := in.Heal()
		return in, cmp.Or(err, context.Cause(playing))
	case <-time.After(lastDue + strikeTimeout):
		return in, fmt.Errorf("a step of %v has found no target within %v", steps, strikeTimeout)
	}
}

// addNew appends a text to a list, unless it is empty or the list has it.
func addNew(list []string, text string) []string {
	if text == "" || slices.Contains(list, text) {
		return list
	}
	return append(list, text)
}

// Heal ends all faults of the injection, and describes any further effect that it has observed. It does not wait for
// the cluster to recover. Later calls do nothing, and so does a call on nil.
func (in *Injection) Heal() (observed string, err error) {
	if in == nil {
		return "", nil
	}
	in.stop()
	<-in.done

	observed, err = strings.Join(in.healed, "; "), in.err
	in.healed = nil
	in.err = nil
	return observed, err
}

// Stopped returns the members whose processes Inject may stop as soon as it is called.
func Stopped(steps timeline.Timeline, order []int) (members []int) {
	cfg := timeline.Config{
		Timeline:  steps,
		Members:   len(order),
		Duration:  untilHealed,
		Leader:    order[0],
		Followers: order[1:],
	}
	for _, a := range timeline.NewPlayer(cfg).Advance(0, order[0]) {
		if m := methods[a.Fault]; m.stops || m.restarts {
			members = append(members, a.Members...)
		}
	}
	return members
}

// Order returns the argument of Inject for a cluster whose followers are targeted in the order of their numbers.
func Order(leader, members int) []int {
	order := []int{leader}
	for m := range members {
		if m != leader {
			order = append(order, m)
		}
	}
	return order
}
