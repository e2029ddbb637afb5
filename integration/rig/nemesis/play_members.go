package nemesis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/internal/base/chans"
)

// A strike is an injection into members. It has a goroutine of its own, which injects and heals the fault.
type strike struct {
	*timeline.Injection
	method
	victims []*victim

	end    context.CancelFunc // makes the goroutine heal the fault
	healed chan struct{}
}

// excludes reports whether s must be healed before the injection can begin.
func (s *strike) excludes(in *timeline.Injection) bool {
	sharesVictim := slices.ContainsFunc(in.Members, func(m int) bool { return slices.Contains(s.Members, m) })
	return sharesVictim && (s.replaces || s.Fault.Excludes(in.Fault))
}

// each calls do for all victims concurrently, and joins the results.
func (s *strike) each(do func(*victim) (string, error)) (observed string, err error) {
	texts := make([]string, len(s.victims))
	errs := task.Map(len(s.victims), func(i int) (err error) {
		texts[i], err = do(s.victims[i])
		return err
	})

	texts = slices.DeleteFunc(texts, func(text string) bool { return text == "" })
	return strings.Join(texts, "; "), errors.Join(errs...)
}

// beginStrike starts the goroutine of an injection into members.
func (d *driver) beginStrike(ctx context.Context, in *timeline.Injection) {
	lasting, end := context.WithCancel(ctx)
	s := &strike{Injection: in, method: methods[in.Fault], end: end, healed: make(chan struct{})}
	if d.Scene.control != nil {
		s.method = method{inject: runCommand}
	}

	d.strikes = slices.DeleteFunc(d.strikes, func(s *strike) bool { return chans.IsClosed(s.healed) })
	earlier := slices.Clone(d.strikes)
	d.strikes = append(d.strikes, s)

	d.running.Go(func() {
		defer close(s.healed)
		for _, other := range earlier {
			if other.excludes(in) && !chans.Await(lasting, other.healed) {
				return // The fault is over before its victims are free.
			}
		}

		d.inject(ctx, lasting, s)
		<-lasting.Done()
		if d.Scene.closed.Err() == nil {
			d.heal(ctx, s)
		}
	})
}

func (d *driver) endStrike(in *timeline.Injection) {
	for _, s := range d.strikes {
		if s.Injection == in {
			s.end()
		}
	}
}

// findVictims sets the victims of a strike. It fails if an earlier fault has left a host without its member.
func (d *driver) findVictims(s *strike) error {
	for _, m := range s.Members {
		v := &victim{scene: d.Scene, step: s.Injection, number: m, name: d.Scene.name(m), leader: d.leader()}
		v.results = &d.results
		if at := d.Scene.site; at != nil {
			v.Host = at.Hosts[m]
			v.member = d.Scene.member(m)
			if v.member == nil && at.Cluster != nil {
				return fmt.Errorf("the host of %s has no member", v.name)
			}
		}

		if len(s.victims) == 0 || !s.together {
			s.victims = append(s.victims, v)
		}
	}
	return nil
}

// inject applies the fault, and waits until it has taken effect or lasting is done.
func (d *driver) inject(ctx, lasting context.Context, s *strike) {
	d.report(Event{Stage: Beginning, Injection: s.Injection})
	if s.stops || s.restarts {
		d.Scene.countDown(s.Members, 1)
	}
	d.isolateCrash(ctx, timeline.Action{Injection: s.Injection})

	var observed string
	err := d.findVictims(s)
	if err == nil {
		err = task.Each(s.victims, func(v *victim) error { return s.inject(ctx, v) })
	}
	d.report(Event{Stage: Applied, Injection: s.Injection, Err: err})

	if err != nil {
		d.fail(fmt.Errorf("inject %v: %w", s.Injection, err))
	} else {
		observed, err = d.awaitEffect(lasting, s)
	}

	if s.restarts {
		d.Scene.countDown(s.Members, -1)
	}
	d.report(Event{Stage: TookEffect, Injection: s.Injection, Observed: observed, Err: err})
}

// awaitEffect waits until all victims show the effect of a fault, or the fault is over.
func (d *driver) awaitEffect(lasting context.Context, s *strike) (observed string, err error) {
	// The caller of Inject heals the fault only after this wait.
	injected := d.Duration == untilHealed
	if injected {
		var cancel context.CancelFunc
		lasting, cancel = context.WithTimeout(lasting, observeTimeout)
		defer cancel()
	}

	observed, err = s.each(func(v *victim) (string, error) {
		if v.tookEffect == nil || task.Retry(lasting, observeInterval, v.tookEffect) == nil {
			return v.observed, nil
		}
		// The effect may have come since the last check.
		if err := v.tookEffect(); err != nil {
			return "", fmt.Errorf("%s: %w", v.name, err)
		}
		return v.observed, nil
	})

	// Another fault of a timeline may stop or isolate some victims, so the effect on one suffices.
	if observed != "" && !injected {
		return observed, nil
	}
	return observed, err
}

func (d *driver) heal(ctx context.Context, s *strike) {
	d.report(Event{Stage: Ending, Injection: s.Injection})
	if s.restarts {
		d.Scene.countDown(s.Members, 1)
	}
	d.isolateCrash(ctx, timeline.Action{Injection: s.Injection, End: true})

	observed, err := s.each(func(v *victim) (string, error) {
		if v.heal == nil {
			return "", nil
		}
		return v.heal(ctx)
	})
	if err != nil {
		d.fail(fmt.Errorf("heal %v: %w", s.Injection, err))
	}

	if s.stops || s.restarts {
		d.Scene.countDown(s.Members, -1)
	}
	d.report(Event{Stage: Ended, Injection: s.Injection, Observed: observed, Err: err})
}

// isolateCrash cuts or restores the links of a site's members that crash.
func (d *driver) isolateCrash(ctx context.Context, a timeline.Action) {
	if a.Fault == timeline.Crash && d.Scene.site != nil {
		d.fail(d.Scene.relink(ctx, a))
	}
}
