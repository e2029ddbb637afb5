package endpoint

import (
	"cmp"
	"errors"
	"time"

	"github.com/raftdv/dv/internal/base/errlist"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// Config configures an Endpoint. Zero values select the defaults, except in the embedded
// viewchange.Settings.
type Config struct {
	Settings
	// Detector configures the failure detector.
	Detector viewchange.DetectorConfig
	// Heartbeat is the maximum interval between publications of the member's row while the group is
	// active. Each row shows that the member is alive and carries its promise. The default is 10ms,
	// and the maximum is a third of Detector.SuspectAfter.
	Heartbeat time.Duration
	// IdleHeartbeat replaces Heartbeat after IdleAfter without traffic. The default is 10 ×
	// Heartbeat. A silent member is not suspected before it has missed three heartbeats. With Turns,
	// only suspicions and view changes count as traffic; see Endpoint.Suspect.
	IdleHeartbeat time.Duration
	// IdleAfter is the time without traffic after which the group is idle. The default is 1s.
	IdleAfter time.Duration
	// StallAfter is how long a responsive member may block the others before it is suspected. The
	// suspicion lasts equally long, and doubles if the member stalls again soon. Members that
	// violate the protocol are suspected in the same way. The default is 1s.
	StallAfter time.Duration
	// ProposeStagger is the delay between the turns of successive voters to propose a view. It must
	// cover a round trip and a disk write. The default is 20ms.
	ProposeStagger time.Duration
	// BallotTimeout is how long a ballot may make no progress before another one starts. It doubles
	// after each ballot, up to 32 times the configured value. The default is 5 × ProposeStagger.
	BallotTimeout time.Duration
	// JoinWait is how long a proposer waits for voters that are neither suspected nor ready to
	// join. The default is Detector.MaxSuspectAfter.
	JoinWait time.Duration
	// DisableLookahead makes every message wait for a response from this member. By default, a
	// member that is not sending promises in advance that it will use no timestamp within the next
	// three IdleHeartbeats, so that others can deliver without waiting for it. The setting may
	// differ between members. See docs/operators/time-triggered.md.
	DisableLookahead bool
	// MaxClockSkew is how far a received timestamp may be ahead of the local clock. Later
	// timestamps are rejected, unless most other voters are that far ahead too, so that one faulty
	// clock cannot advance all logical clocks. The default is 1h. The minimum is 2 ×
	// viewchange.ReservationLength, which covers lookahead and the jump after all members restart.
	MaxClockSkew time.Duration
}

func (c Config) withDefaults() Config {
	c.Settings = c.Settings.withDefaults()

	// The order matters, because some defaults derive from earlier settings.
	// etcd-dv and raftdv.Node override the 60ms with reach.SuspectAfter.
	c.Detector.SuspectAfter = cmp.Or(c.Detector.SuspectAfter, 60*time.Millisecond)
	c.Detector.MaxSuspectAfter = cmp.Or(c.Detector.MaxSuspectAfter, max(time.Second, c.Detector.SuspectAfter))
	c.Heartbeat = cmp.Or(c.Heartbeat, min(10*time.Millisecond, c.Detector.SuspectAfter/3))
	c.IdleHeartbeat = cmp.Or(c.IdleHeartbeat, 10*c.Heartbeat)
	c.IdleAfter = cmp.Or(c.IdleAfter, time.Second)
	c.StallAfter = cmp.Or(c.StallAfter, time.Second)

	c.ProposeStagger = cmp.Or(c.ProposeStagger, 20*time.Millisecond)
	c.BallotTimeout = cmp.Or(c.BallotTimeout, 5*c.ProposeStagger)
	c.JoinWait = cmp.Or(c.JoinWait, c.Detector.MaxSuspectAfter)

	c.DisableLookahead = c.DisableLookahead || c.Turns
	c.MaxClockSkew = cmp.Or(c.MaxClockSkew, time.Hour)
	return c
}

// Scaled returns c with the unset durations adapted to Heartbeat and Detector.SuspectAfter, so that a
// caller can raise those two alone. If neither is set, the result is equivalent to c.
func (c Config) Scaled() Config {
	d := c.withDefaults()
	c.IdleHeartbeat = cmp.Or(c.IdleHeartbeat, min(d.IdleHeartbeat, d.Detector.MaxSuspectAfter/3))
	c.StallAfter = cmp.Or(c.StallAfter, max(d.StallAfter, d.Detector.SuspectAfter))
	c.ProposeStagger = cmp.Or(c.ProposeStagger, max(d.ProposeStagger, 2*d.Heartbeat))
	return c
}

// Validate applies the defaults and returns an error that lists every invalid setting.
func (c Config) Validate() error {
	c = c.withDefaults()
	var errs errlist.List
	requirePositive := func(name string, d time.Duration) {
		errs.Require(d > 0, "%s is %v: must be a positive duration", name, d)
	}

	requirePositive("Heartbeat", c.Heartbeat)
	requirePositive("IdleHeartbeat", c.IdleHeartbeat)
	requirePositive("IdleAfter", c.IdleAfter)
	requirePositive("StallAfter", c.StallAfter)
	requirePositive("ProposeStagger", c.ProposeStagger)
	requirePositive("BallotTimeout", c.BallotTimeout)
	requirePositive("JoinWait", c.JoinWait)
	requirePositive("MaxClockSkew", c.MaxClockSkew)

	if 3*c.Heartbeat > c.Detector.SuspectAfter {
		errs.Add("Heartbeat %v is more than a third of SuspectAfter %v: healthy members would be suspected",
			c.Heartbeat, c.Detector.SuspectAfter)
	}
	if 3*c.IdleHeartbeat > c.Detector.MaxSuspectAfter {
		errs.Add("IdleHeartbeat %v is more than a third of MaxSuspectAfter %v: idle members would be suspected",
			c.IdleHeartbeat, c.Detector.MaxSuspectAfter)
	}
	if c.IdleHeartbeat < c.Heartbeat {
		errs.Add("IdleHeartbeat %v is less than Heartbeat %v", c.IdleHeartbeat, c.Heartbeat)
	}
	if least := 2 * viewchange.ReservationLength; c.MaxClockSkew < least {
		errs.Add("MaxClockSkew %v is less than %v: "+
			"the timestamps of restarted members would be rejected as too far ahead", c.MaxClockSkew, least)
	}
	if c.StallAfter < c.Detector.SuspectAfter {
		errs.Add("StallAfter %v is less than SuspectAfter %v", c.StallAfter, c.Detector.SuspectAfter)
	}

	return errors.Join(c.Detector.Validate(), c.Settings.validate(), errs.Wrap(ErrSettings))
}
