package timeline

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// MinEvery is the shortest period with which a step can be repeated.
	MinEvery = 10 * time.Millisecond
	// MaxMTU is the MTU of a healthy link, and minMTU is the least that IPv4 hosts must accept.
	MaxMTU = 1500
	minMTU = 576
)

// A Timeline is a list of steps. Steps that are due at the same time begin in the order of the list.
type Timeline []Step

// A Step injects a fault once or repeatedly. Durations are encoded in JSON as nanoseconds.
type Step struct {
	Fault  Fault  `json:"fault"`
	Target Target `json:"target"`
	// At is the earliest start of the fault, which also waits until it has a target.
	At time.Duration `json:"at,omitempty"`
	// For is the duration of the fault. If it is 0, the fault lasts until the end of the timeline.
	For time.Duration `json:"for,omitempty"`
	// Vary makes each injection longer or shorter by a random time of up to this.
	Vary time.Duration `json:"vary,omitempty"`
	// Every, if not 0, is the period with which the fault is repeated.
	Every time.Duration `json:"every,omitempty"`
	// Count limits the number of injections. If it is 0, a periodic fault is repeated until the end of
	// the timeline, and a fault that targets the nominee strikes one.
	Count int `json:"count,omitempty"`
	// Phase is the moment at which the fault strikes the nominee. The default is AtCampaign.
	Phase Phase `json:"phase,omitempty"`

	// These are the parameters of the faults that name them in [Fault.About].
	Delay time.Duration `json:"delay,omitempty"`
	Loss  float64       `json:"loss,omitempty"`
	Share float64       `json:"share,omitempty"`
	Limit int           `json:"limit,omitempty"`
	// Jitter makes the fault Delay longer or shorter for each packet, by a random time of up to this.
	Jitter time.Duration `json:"jitter,omitempty"`
}

// Name returns the fault and the target, such as "pause leader".
func (s Step) Name() string { return string(s.Fault) + " " + string(s.Target) }

// A phrase is a list of words.
type phrase []string

func (p *phrase) addIf(set bool, format string, value any) {
	if set {
		*p = append(*p, fmt.Sprintf(format, value))
	}
}

// Parameters describes all that the step says apart from its name and its times, such as "by 200ms".
func (s Step) Parameters() string {
	var p phrase
	p.addIf(s.Phase != "", "in the phase %s", s.Phase)
	p.addIf(s.Delay != 0, "by %v", s.Delay)
	p.addIf(s.Jitter != 0, "± %v", s.Jitter)
	p.addIf(s.Loss+s.Share != 0, "with probability %v", s.Loss+s.Share)
	p.addIf(s.Limit != 0, "with the limit %d", s.Limit)
	return strings.Join(p, " ")
}

// String describes the step, such as "at 1s: pause leader for 80ms every 2s".
func (s Step) String() string {
	p := phrase{fmt.Sprintf("at %v: %s", s.At, s.Name())}
	p.addIf(s.Parameters() != "", "%s", s.Parameters())
	p.addIf(s.For != 0, "for %v", s.For)
	p.addIf(s.Vary != 0, "± %v", s.Vary)
	p.addIf(s.Every != 0, "every %v", s.Every)

	text := strings.Join(p, " ")
	if s.Count > 1 {
		text += fmt.Sprintf(", %d times", s.Count)
	}
	return text
}

// Parameters lists the distinct parameters of the steps.
func (t Timeline) Parameters() string {
	var all []string
	for _, s := range t {
		if p := s.Parameters(); p != "" && !slices.Contains(all, p) {
			all = append(all, p)
		}
	}
	return strings.Join(all, ", ")
}

// Has reports whether a step injects the given fault.
func (t Timeline) Has(f Fault) bool {
	return slices.ContainsFunc(t, func(s Step) bool { return s.Fault == f })
}

// HasNominee reports whether a step targets the nominee.
func (t Timeline) HasNominee() bool {
	return slices.ContainsFunc(t, func(s Step) bool { return s.Target.HasNominee() })
}

// Validate returns an error that lists the problems of all steps.
func (t Timeline) Validate(members int, duration time.Duration) error {
	var errs []error
	for _, s := range t {
		if err := s.Validate(members, duration); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", s.Name(), err))
		}
	}
	return errors.Join(errs...)
}

// A KeyError is a problem that one key of a scenario file causes.
type KeyError struct {
	Key string
	// Unwanted is set if no value would suit the key.
	Unwanted bool
	Message  string
}

func (e *KeyError) Error() string { return e.Message }

// keyErrors holds the problems of a step.
type keyErrors []error

func (p *keyErrors) addIf(bad bool, key, format string, args ...any) {
	if bad {
		*p = append(*p, &KeyError{Key: key, Message: fmt.Sprintf(format, args...)})
	}
}

func (p *keyErrors) unwantedIf(bad bool, key, format string, args ...any) {
	if bad {
		*p = append(*p, &KeyError{Key: key, Unwanted: true, Message: fmt.Sprintf(format, args...)})
	}
}

// Validate returns an error that joins a *KeyError for each of the step's problems, in a cluster of the given
// size and a timeline of the given duration.
func (s Step) Validate(members int, duration time.Duration) error {
	if s.Fault.resource() == 0 {
		return &KeyError{Key: "fault", Message: fmt.Sprintf("unknown fault %q: use any of %s", s.Fault, join(Faults()))}
	}

	var p keyErrors
	s.checkTarget(&p, members)
	s.checkTimes(&p, duration)
	s.checkParameters(&p)
	return errors.Join(p...)
}

func (s Step) checkParameters(p *keyErrors) {
	check := func(key string, isSet, isValid bool, want string) {
		takes := s.Fault.definition().key == key
		p.unwantedIf(isSet && !takes, key, "the fault %s has no %s: remove that key", s.Fault, key)
		p.addIf(takes && !isValid, key, "the fault %s needs %s", s.Fault, want)
	}
	check("delay", s.Delay != 0, s.Delay > 0, "a delay, like delay: 50ms")
	check("loss", s.Loss != 0, s.Loss > 0 && s.Loss < 1, "a probability below 1, like loss: 0.1")
	check("share", s.Share != 0, s.Share > 0 && s.Share < 1, "a probability below 1, like share: 0.1")

	if s.Fault == MTU || s.Fault == PathMTU {
		check("limit", true, s.Limit >= minMTU && s.Limit <= MaxMTU, fmt.Sprintf("a limit from %d to %d", minMTU, MaxMTU))
	} else {
		check("limit", s.Limit != 0, s.Limit > 0, "a limit, like limit: 1000")
	}

	fitsDelay := s.Fault == Delay && s.Jitter > 0 && s.Jitter <= s.Delay
	p.addIf(s.Jitter != 0 && !fitsDelay, "jitter",
		"only the fault delay has a jitter, of at most its delay: change that key")
}

func (s Step) checkTarget(p *keyErrors, members int) {
	if err := s.Target.validate(members); err != nil {
		*p = append(*p, &KeyError{Key: "target", Message: err.Error()})
		return
	}

	isLinks := s.Target.parse().to != nil
	p.addIf(isLinks && s.Fault.resource() != links, "target",
		"the fault %s acts on members: use cut, delay or loss for links", s.Fault)
	p.addIf(!s.canStrike(members), "target",
		"%s would affect nothing in a cluster of %d: change the target", s.Name(), members)
	needsAll := s.Fault == AlignTimers || s.Fault == Ring
	p.addIf(needsAll && s.Target != All, "target", "the fault %s needs the target all", s.Fault)

	if s.Phase != "" {
		p.addIf(!slices.Contains(Phases(), s.Phase), "phase",
			"unknown phase %q: use any of %s", s.Phase, join(Phases()))
		p.unwantedIf(!s.Target.HasNominee(), "phase", "only the target nominee has a phase: remove that key")
	}
}

// canStrike reports whether the target selects anything for some assignment of the roles.
func (s Step) canStrike(members int) bool {
	target := s.Target.parse()
	for shift := range members {
		var r roster
		for i := range members {
			r.order = append(r.order, (i+shift)%members)
		}

		for i, leader := range r.order {
			r.leader = leader
			r.followers = slices.Concat(r.order[:i], r.order[i+1:])
			r.nominee = leader // No target has both roles.
			if !s.Fault.OnNetwork() {
				return r.group(target.from) != nil
			}

			// The role Each falls on the leader, and then on another member.
			for _, turn := range []int{i, i + 1} {
				r.turn = turn
				if r.links(s.Fault, target) != nil {
					return true
				}
			}
		}
	}
	return false
}

func (s Step) checkTimes(p *keyErrors, duration time.Duration) {
	// A scenario file cannot express these values, so they need no key.
	p.addIf(min(s.At, s.For, s.Vary, s.Every) < 0 || s.Count < 0, "", "times and counts must not be negative")
	p.addIf(s.At >= duration, "at",
		"the fault begins at %v, but the scenario ends at %v: raise its duration", s.At, duration)

	isEvent := s.Fault.resource() == raft
	p.unwantedIf(isEvent && s.For != 0, "for", "the fault %s has no duration: remove the key for", s.Fault)
	p.addIf(s.Fault == Hold && s.For == 0, "for", "the fault hold needs a duration, like for: 300ms")
	p.addIf(s.Vary > 0 && s.Vary >= s.For, "vary", "the duration varies by %v, so the key for must exceed that", s.Vary)

	if s.Every == 0 {
		p.addIf(s.Count > 1 && !s.Target.HasNominee(), "count", "a count of %d needs a period, like every: 2s", s.Count)
		return
	}

	p.addIf(s.Every < MinEvery, "every", "the period of %v is too short: use at least %v", s.Every, MinEvery)
	p.unwantedIf(s.Target.HasNominee(), "every",
		"the target nominee has no period: use count to strike several nominees")
	p.addIf(s.For == 0 && !isEvent, "every", "a repeated fault needs a duration, like for: 80ms")

	longest := s.For + s.Vary
	p.addIf(longest > s.Every, "for", "the fault lasts %v, which exceeds its period of %v: shorten it", longest, s.Every)
}

// injections returns how often the step is due in a timeline of the given duration.
func (s Step) injections(duration time.Duration) int {
	if s.Every == 0 {
		return max(1, s.Count)
	}

	fitting := int((duration - s.At + s.Every - 1) / s.Every)
	if s.Count == 0 {
		return fitting
	}
	return min(s.Count, fitting)
}

func join[T ~string](names []T) string {
	var all []string
	for _, name := range names {
		all = append(all, string(name))
	}
	return strings.Join(all, ", ")
}
