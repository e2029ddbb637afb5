package nemesis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/raftdv/dv/integration/rig/timeline"
)

// A strike is an injection into members. It has a goroutine of its own, which injects and heals the fault.
type strike struct {
	*timeline.Injection
	victims []Host
	// parts holds an Injection for each victim.
	parts []Injection

	end    context.CancelFunc // makes the goroutine heal the fault
	healed chan struct{}
}

func (s *strike) isHealed() bool {
	select {
	case <-s.healed:
		return true
	default:
		return false
	}
}

// excludes reports whether s must be healed before the injection can begin.
func (s *strike) excludes(in *timeline.Injection) bool {
	sharesVictim := slices.ContainsFunc(in.Members, func(m int) bool { return slices.Contains(s.Members, m) })
	return sharesVictim && s.Fault.Excludes(in.Fault)
}

// eachPart calls do for all victims concurrently, and joins the results.
func (s *strike) eachPart(do func(*Injection) (string, error)) (observed string, err error) {
	texts := make([]string, len(s.parts))
	errs := make([]error, len(s.parts))

	var wg sync.WaitGroup
	for i := range s.parts {
		wg.Go(func() { texts[i], errs[i] = do(&s.parts[i]) })
	}
	wg.Wait()

	texts = slices.DeleteFunc(texts, func(text string) bool { return text == "" })
	return strings.Join(texts, "; "), errors.Join(errs...)
}

// beginStrike starts the goroutine of an injection into members.
func (d *driver) beginStrike(ctx context.Context, in *timeline.Injection) {
	lasting, end := context.WithCancel(ctx)
	s := &strike{Injection: in, end: end, healed: make(chan struct{})}
	for _, m := range in.Members {
		s.victims = append(s.victims, d.hosts[m])
		s.parts = append(s.parts, Injection{victims: []Host{d.hosts[m]}})
	}

	d.strikes = slices.DeleteFunc(d.strikes, (*strike).isHealed)
	earlier := slices.Clone(d.strikes)
	d.strikes = append(d.strikes, s)

	d.running.Go(func() {
		defer close(s.healed)
		for _, other := range earlier {
			if !other.excludes(in) {
				continue
			}
			select {
			case <-other.healed:
			case <-lasting.Done():
				d.skipped.Add(1)
				return
			}
		}

		d.inject(ctx, lasting, s)
		<-lasting.Done()
		d.heal(ctx, s)
	})
}

func (d *driver) endStrike(in *timeline.Injection) {
	for _, s := range d.strikes {
		if s.Injection == in {
			s.end()
		}
	}
}

// inject applies the fault, and waits until it has taken effect or lasting is done.
func (d *driver) inject(ctx, lasting context.Context, s *strike) {
	d.report(Event{Stage: Beginning, Injection: s.Injection})
	method := d.methodOf(s.Step)
	if method.isolates {
		d.fail(d.network.setCrashed(ctx, s.victims, true))
	}

	observed, err := s.eachPart(func(in *Injection) (string, error) {
		err := method.inject(ctx, d.Scene, in)
		return in.Observed, err
	})
	d.report(Event{Stage: Applied, Injection: s.Injection, Err: err})

	if err != nil {
		d.fail(fmt.Errorf("inject %v: %w", s.Injection, err))
	} else {
		_, err = s.eachPart(func(in *Injection) (string, error) { return "", in.awaitEffect(lasting) })
	}
	d.report(Event{Stage: TookEffect, Injection: s.Injection, Observed: observed, Err: err})
}

func (d *driver) heal(ctx context.Context, s *strike) {
	d.report(Event{Stage: Ending, Injection: s.Injection})
	if d.methodOf(s.Step).isolates {
		d.fail(d.network.setCrashed(ctx, s.victims, false))
	}

	observed, err := s.eachPart(func(in *Injection) (string, error) { return in.Heal(ctx) })
	if err != nil {
		d.fail(fmt.Errorf("heal %v: %w", s.Injection, err))
	}
	d.report(Event{Stage: Ended, Injection: s.Injection, Observed: observed, Err: err})
}
