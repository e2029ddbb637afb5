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
	// Heartbeat is how often the row is published at least while the group is active. Each row is a sign
	// of life and a promise. Default 10ms, at most a third of Detector.SuspectAfter.
	Heartbeat time.Duration
	// IdleHeartbeat replaces Beat when nothing was sent for IdleAfter. Default 10 × Beat. A silent
	// member is suspected no earlier than after three of its beats.
	IdleHeartbeat time.Duration
	// IdleAfter defaults to 1s.
	IdleAfter time.Duration
	// StallAfter is how long a member that is heard may keep the others waiting. Then it is
	// suspected for as long again. Both are doubled if it happens again soon. Members whose frames
	// or rows break the rules are suspected in the same way. Default 1s.
	StallAfter time.Duration
	// ProposeStagger is how much later than the voter before it a voter proposes a new view. It has
	// to cover a round trip and a write to disk. Default 20ms.
	ProposeStagger time.Duration
	// ExcludeAfter is how long a view that leaves somebody out waits before it is proposed, for programs that have
	// something more urgent to do when a member fails. Default 0.
	ExcludeAfter time.Duration
	// BallotTimeout is how long a ballot may make no progress before another one begins. It is
	// doubled after each ballot, up to 32 times the configured value. Default 5 × ProposeStagger.
	BallotTimeout time.Duration
	// JoinWait is how long a new view waits for voters that are neither suspected nor ready.
	// Default Detector.MaxSuspectAfter.
	JoinWait time.Duration
	// RetryAfter is the pause before a frame that a port refused is sent again. Default 2ms.
	RetryAfter time.Duration
	// DisableLookahead has this member promise nothing beyond its clock, so that each message waits for its
	// answer. By default it promises three IdleBeats ahead while others do the sending; see
	// docs/time-triggered.md. Members may differ in this.
	DisableLookahead bool
	// MaxClockSkew is how far a stamp may be ahead of this member's clock. Stamps beyond are refused, so
	// that one bad clock does not set all others off, unless most other voters are ahead; see
	// clock.go. Default 1h, at least 2 × barrier.Lease, which covers promises ahead, and how far
	// ahead a group may be after all its members restarted.
	MaxClockSkew time.Duration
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
	def(&c.Heartbeat, min(10*time.Millisecond, c.Detector.SuspectAfter/3))
	def(&c.IdleHeartbeat, 10*c.Heartbeat)
	def(&c.IdleAfter, time.Second)
	def(&c.StallAfter, time.Second)
	def(&c.ProposeStagger, 20*time.Millisecond)
	def(&c.BallotTimeout, 5*c.ProposeStagger)
	def(&c.JoinWait, c.Detector.MaxSuspectAfter)
	def(&c.RetryAfter, 2*time.Millisecond)
	def(&c.MaxClockSkew, time.Hour)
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
		{"Heartbeat", c.Heartbeat}, {"IdleHeartbeat", c.IdleHeartbeat}, {"IdleAfter", c.IdleAfter}, {"StallAfter", c.StallAfter}, {"ProposeStagger", c.ProposeStagger},
		{"BallotTimeout", c.BallotTimeout}, {"JoinWait", c.JoinWait}, {"RetryAfter", c.RetryAfter}, {"MaxClockSkew", c.MaxClockSkew},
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
	bad(3*c.Heartbeat > c.Detector.SuspectAfter, "Heartbeat %v is more than a third of SuspectAfter %v: healthy members would be suspected", c.Heartbeat, c.Detector.SuspectAfter)
	bad(3*c.IdleHeartbeat > c.Detector.MaxSuspectAfter, "IdleBeat %v is more than a third of MaxSuspectAfter %v: idle members would be suspected", c.IdleHeartbeat, c.Detector.MaxSuspectAfter)
	bad(c.ExcludeAfter < 0, "LeaveOutAfter is %v: want 0 or more", c.ExcludeAfter)
	bad(c.IdleHeartbeat < c.Heartbeat, "IdleBeat %v is less than Beat %v", c.IdleHeartbeat, c.Heartbeat)
	bad(c.MaxClockSkew < 2*barrier.ReservationLength, "MaxAhead %v is less than %v: members that have restarted would be refused", c.MaxClockSkew, 2*barrier.ReservationLength)
	bad(c.StallAfter < c.Detector.SuspectAfter, "StallAfter %v is less than SuspectAfter %v", c.StallAfter, c.Detector.SuspectAfter)
	return errors.Join(errs...)
}
