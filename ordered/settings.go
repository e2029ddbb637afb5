package ordered

import (
	"errors"
	"fmt"
	"time"

	"github.com/raftdv/dv/barrier"
)

// EndpointConfig are an endpoint's settings. Zero stands for the default, except in
// barrier.Settings.
type EndpointConfig struct {
	Settings
	// Detector says when a silent member is suspected.
	Detector barrier.DetectorConfig
	// Beat is how often the row is published at least while the group is active. Each row is a sign
	// of life and a promise. Default 10ms, at most a third of Detector.SuspectAfter.
	Beat time.Duration
	// IdleBeat replaces Beat when nothing was sent for IdleAfter. Default 10 × Beat. A silent
	// member is suspected no earlier than after three of its beats.
	IdleBeat time.Duration
	// IdleAfter defaults to 1s.
	IdleAfter time.Duration
	// StallAfter is how long a member that is heard may keep the others waiting. Then it is
	// suspected for as long again. Both are doubled if it happens again soon. Members whose frames
	// or rows break the rules are suspected in the same way. Default 1s.
	StallAfter time.Duration
	// ProposeStagger is how much later than the voter before it a voter proposes a new view. It has
	// to cover a round trip and a write to disk. Default 20ms.
	ProposeStagger time.Duration
	// LeaveOutAfter is how long a view that leaves somebody out waits before it is proposed, for programs that have
	// something more urgent to do when a member fails. Default 0.
	LeaveOutAfter time.Duration
	// BallotTimeout is how long a ballot may make no progress before another one begins. It is
	// doubled after each ballot, up to 32 times the configured value. Default 5 × ProposeStagger.
	BallotTimeout time.Duration
	// JoinWait is how long a new view waits for voters that are neither suspected nor ready.
	// Default Detector.MaxSuspectAfter.
	JoinWait time.Duration
	// RetryAfter is the pause before a frame that a port refused is sent again. Default 2ms.
	RetryAfter time.Duration
	// NoPromisesAhead has this member promise nothing beyond its clock, so that each message waits for its
	// answer. By default it promises three IdleBeats ahead while others do the sending; see
	// docs/time-triggered.md. Members may differ in this.
	NoPromisesAhead bool
	// MaxAhead is how far a stamp may be ahead of this member's clock. Stamps beyond are refused, so
	// that one bad clock does not set all others off, unless most other voters are ahead; see
	// clock.go. Default 1h, at least 2 × barrier.Lease, which covers promises ahead, and how far
	// ahead a group may be after all its members restarted.
	MaxAhead time.Duration
}

func (c EndpointConfig) withDefaults() EndpointConfig {
	def := func(v *time.Duration, d time.Duration) {
		if *v == 0 {
			*v = d
		}
	}
	c.Settings = c.Settings.withDefaults()
	def(&c.Detector.SuspectAfter, 60*time.Millisecond)
	def(&c.Detector.MaxSuspectAfter, max(time.Second, c.Detector.SuspectAfter))
	def(&c.Beat, min(10*time.Millisecond, c.Detector.SuspectAfter/3))
	def(&c.IdleBeat, 10*c.Beat)
	def(&c.IdleAfter, time.Second)
	def(&c.StallAfter, time.Second)
	def(&c.ProposeStagger, 20*time.Millisecond)
	def(&c.BallotTimeout, 5*c.ProposeStagger)
	def(&c.JoinWait, c.Detector.MaxSuspectAfter)
	def(&c.RetryAfter, 2*time.Millisecond)
	def(&c.MaxAhead, time.Hour)
	return c
}

// Validate returns all faults of the settings, after defaults are filled in.
func (c EndpointConfig) Validate() error {
	c = c.withDefaults()
	errs := []error{c.Detector.Validate(), c.Settings.validate()}
	for _, d := range []struct {
		name string
		v    time.Duration
	}{
		{"Beat", c.Beat}, {"IdleBeat", c.IdleBeat}, {"IdleAfter", c.IdleAfter}, {"StallAfter", c.StallAfter}, {"ProposeStagger", c.ProposeStagger},
		{"BallotTimeout", c.BallotTimeout}, {"JoinWait", c.JoinWait}, {"RetryAfter", c.RetryAfter}, {"MaxAhead", c.MaxAhead},
	} {
		if d.v <= 0 {
			errs = append(errs, fmt.Errorf("%w: %s is %v: want a positive time", ErrSettings, d.name, d.v))
		}
	}
	bad := func(wrong bool, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf("%w: "+format, append([]any{ErrSettings}, args...)...))
		}
	}
	bad(3*c.Beat > c.Detector.SuspectAfter, "Beat %v is more than a third of SuspectAfter %v: healthy members would be suspected", c.Beat, c.Detector.SuspectAfter)
	bad(3*c.IdleBeat > c.Detector.MaxSuspectAfter, "IdleBeat %v is more than a third of MaxSuspectAfter %v: idle members would be suspected", c.IdleBeat, c.Detector.MaxSuspectAfter)
	bad(c.LeaveOutAfter < 0, "LeaveOutAfter is %v: want 0 or more", c.LeaveOutAfter)
	bad(c.IdleBeat < c.Beat, "IdleBeat %v is less than Beat %v", c.IdleBeat, c.Beat)
	bad(c.MaxAhead < 2*barrier.Lease, "MaxAhead %v is less than %v: members that have restarted would be refused", c.MaxAhead, 2*barrier.Lease)
	bad(c.StallAfter < c.Detector.SuspectAfter, "StallAfter %v is less than SuspectAfter %v", c.StallAfter, c.Detector.SuspectAfter)
	return errors.Join(errs...)
}
