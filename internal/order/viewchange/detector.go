package viewchange

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/suspect"
)

// DetectorConfig configures a Detector. Zero fields take their default values.
type DetectorConfig struct {
	// SuspectAfter is the minimum time without a heartbeat after which a member is suspected. The
	// timeout grows when heartbeats are observed to be late. The default is 60ms.
	SuspectAfter time.Duration
	// MaxSuspectAfter is the upper limit of the adaptive timeout. It is also the timeout for
	// members that announce no heartbeat interval or have never been heard from. The default is 1s
	// or SuspectAfter, whichever is longer.
	MaxSuspectAfter time.Duration
}

// ErrDetector is returned for an invalid DetectorConfig.
var ErrDetector = errors.New("viewchange: invalid detector configuration")

func (c DetectorConfig) withDefaults() DetectorConfig {
	c.SuspectAfter = cmp.Or(c.SuspectAfter, 60*time.Millisecond)
	c.MaxSuspectAfter = cmp.Or(c.MaxSuspectAfter, max(time.Second, c.SuspectAfter))
	return c
}

// Validate applies the defaults and returns an error that lists every invalid field. The error
// wraps ErrDetector.
func (c DetectorConfig) Validate() error {
	c = c.withDefaults()

	var errs []error
	checkSign := func(name string, d time.Duration) {
		if d < 0 {
			errs = append(errs, fmt.Errorf("%w: %s is %v: must not be negative", ErrDetector, name, d))
		}
	}
	checkSign("SuspectAfter", c.SuspectAfter)
	checkSign("MaxSuspectAfter", c.MaxSuspectAfter)

	if c.MaxSuspectAfter < c.SuspectAfter {
		errs = append(errs, fmt.Errorf("%w: MaxSuspectAfter %v is below SuspectAfter %v",
			ErrDetector, c.MaxSuspectAfter, c.SuspectAfter))
	}
	return errors.Join(errs...)
}

// relayWait returns how long suspicion is deferred for a member whose link is down while other
// members still receive from it.
func (c *DetectorConfig) relayWait() time.Duration {
	return 2 * c.SuspectAfter / 3
}

func (c *DetectorConfig) limits() suspect.Limits {
	return suspect.Limits{After: c.SuspectAfter, Max: c.MaxSuspectAfter}
}

// Detector is a failure detector that suspects members from which this member has not received
// anything for too long. It does not read a clock. The caller passes the time with each input, and
// that time must not decrease. A Detector is not safe for concurrent use.
//
// A suspicion can be wrong. The detector is eventually accurate if delays are bounded by those
// observed so far or by MaxSuspectAfter, which is enough for view changes to stop eventually
// (invariant V2).
type Detector struct {
	cfg    DetectorConfig
	self   fabric.MemberID
	config Config
	peers  *suspect.Detector[fabric.MemberID]
}

// NewDetector returns a detector with which self monitors members, starting at time now. The error
// wraps ErrDetector.
func NewDetector(cfg DetectorConfig, self fabric.MemberID, members Config, now time.Duration) (*Detector, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}

	d := &Detector{cfg: cfg.withDefaults(), self: self, config: members.sorted()}
	d.peers = suspect.NewDetector(now, d.cfg.limits(), suspect.DefaultGrace, d.withoutSelf(members.ids()))
	return d, nil
}

// SetMembers replaces the monitored members with those of the configuration plus others. Members
// that were already monitored keep their history.
func (d *Detector) SetMembers(now time.Duration, members Config, others ...fabric.MemberID) {
	d.config = members.sorted()
	d.peers.SetPeers(now, d.withoutSelf(append(members.ids(), others...)))
}

func (d *Detector) withoutSelf(ids []fabric.MemberID) []fabric.MemberID {
	return slices.DeleteFunc(ids, func(id fabric.MemberID) bool { return id == d.self })
}

// Heard records a heartbeat from a member. Any row or frame that is newer than all earlier ones
// counts as a heartbeat. direct is true if it did not pass through a relay.
func (d *Detector) Heard(now time.Duration, id fabric.MemberID, direct bool) {
	d.peers.Heard(now, id, direct)
}

// Pending records that input from a member is queued locally, so the member must not be considered
// silent. It does not establish a direct link, because the input may have been relayed.
func (d *Detector) Pending(now time.Duration, id fabric.MemberID) {
	d.peers.Pending(now, id)
}

// SetHeartbeat records the heartbeat interval that a member has announced. Zero means unknown.
func (d *Detector) SetHeartbeat(id fabric.MemberID, every time.Duration) {
	d.peers.SetHeartbeat(id, every)
}

// Down records that a port has lost its link to a member. The member is suspected immediately,
// unless others still hear it (see Suspects).
func (d *Detector) Down(now time.Duration, id fabric.MemberID) {
	d.peers.Down(now, id)
}

// Suspect suspects a member until it is heard again, on the word of another failure detector.
func (d *Detector) Suspect(now time.Duration, id fabric.MemberID) {
	d.peers.Suspect(now, id)
}

// Up records that a port has restored its link to a member.
func (d *Detector) Up(now time.Duration, id fabric.MemberID) {
	d.peers.Up(now, id)
}

// Advance updates the suspicions for the current time. Call it no later than Deadline.
func (d *Detector) Advance(now time.Duration) {
	d.peers.Advance(now)
}

// Deadline returns the time by which Advance must be called.
func (d *Detector) Deadline() time.Duration { return d.peers.Deadline() }

// Changes returns a counter that increases when the result of Suspects or Hears changes, except for
// changes caused only by the passage of time.
func (d *Detector) Changes() uint64 { return d.peers.Changes() }

// Suspects returns the members that this member suspects. A member that cannot hear a majority of
// the voters suspects only itself, because the fault is probably local.
//
// hears reports whether member has announced that it receives directly from id. If a member's link
// is down but an unsuspected member still receives from it, only that one link may have failed.
// Suspicion is then deferred for two thirds of SuspectAfter, so that relaying can start. The result
// does not depend on earlier results, because members could otherwise make each other's suspicions
// oscillate forever.
func (d *Detector) Suspects(hears func(member, id fabric.MemberID) bool) (ids []fabric.MemberID) {
	for _, id := range d.peers.Peers() {
		if m := d.peers.Monitor(id); m.Down || m.Silent {
			ids = append(ids, id)
		}
	}

	trusted := func(id fabric.MemberID) bool { return !slices.Contains(ids, id) }
	mayBeRelayed := func(id fabric.MemberID) bool {
		witness := func(by fabric.MemberID) bool { return trusted(by) && hears(by, id) }
		return d.justWentDown(id) && slices.ContainsFunc(d.peers.Peers(), witness)
	}

	// Search from the start each time, because a member that was just cleared may receive from other
	// suspects, which clears them too.
	for {
		i := slices.IndexFunc(ids, mayBeRelayed)
		if i < 0 {
			break
		}
		ids = slices.Delete(ids, i, i+1)
	}

	if !d.config.Majority(trusted) {
		return []fabric.MemberID{d.self}
	}
	return ids
}

// justWentDown reports whether the only evidence against a member is that its link failed less than
// relayWait ago.
func (d *Detector) justWentDown(id fabric.MemberID) bool {
	m := d.peers.Monitor(id)
	return m.Down && !m.Silent && d.peers.Now()-m.DownAt < d.cfg.relayWait()
}

// Hears returns the members whose heartbeats arrive directly and on time. The limit is a third of
// the member's timeout, so that relaying starts before suspicion. It is capped at SuspectAfter
// however late the member has been, because relays must be ready soon after a leader is suspected.
// It is never below one and a half heartbeat intervals.
func (d *Detector) Hears() []fabric.MemberID { return d.peers.Hears() }
