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
	// etcd-dv and raftdv.Node override it with reach.SuspectAfter.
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
	// The embedded detector takes the inputs, and judges each member by itself.
	*suspect.Detector[fabric.MemberID]

	cfg    DetectorConfig
	self   fabric.MemberID
	config Config
}

// NewDetector returns a detector with which self monitors members, starting at time now. The error
// wraps ErrDetector.
func NewDetector(cfg DetectorConfig, self fabric.MemberID, members Config, now time.Duration) (*Detector, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}

	d := &Detector{cfg: cfg.withDefaults(), self: self, config: members.sorted()}
	d.Detector = suspect.NewDetector(now, d.cfg.limits(), suspect.DefaultGrace, d.withoutSelf(members.ids()))
	return d, nil
}

// SetMembers replaces the monitored members with those of the configuration plus others. Members
// that were already monitored keep their history.
func (d *Detector) SetMembers(now time.Duration, members Config, others ...fabric.MemberID) {
	d.config = members.sorted()
	d.SetPeers(now, d.withoutSelf(append(members.ids(), others...)))
}

func (d *Detector) withoutSelf(ids []fabric.MemberID) []fabric.MemberID {
	return slices.DeleteFunc(ids, func(id fabric.MemberID) bool { return id == d.self })
}

// Suspects returns the members that this member suspects. A member that cannot hear a majority of
// the voters suspects only itself, because the fault is probably local.
//
// hears reports whether member has announced that it receives directly from id. If a member's link
// is down but an unsuspected member still receives from it, only that one link may have failed.
// Suspicion is then deferred for two thirds of SuspectAfter, so that relaying can start. The result
// does not depend on earlier results, because members could otherwise make each other's suspicions
// oscillate forever.
func (d *Detector) Suspects(hears func(member, id fabric.MemberID) bool) (ids []fabric.MemberID) {
	for _, id := range d.Peers() {
		if m := d.Monitor(id); m.Down || m.Silent {
			ids = append(ids, id)
		}
	}

	trusted := func(id fabric.MemberID) bool { return !slices.Contains(ids, id) }
	mayBeRelayed := func(id fabric.MemberID) bool {
		witness := func(by fabric.MemberID) bool { return trusted(by) && hears(by, id) }
		return d.justWentDown(id) && slices.ContainsFunc(d.Peers(), witness)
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
	m := d.Monitor(id)
	return m.Down && !m.Silent && d.Now()-m.DownAt < d.cfg.relayWait()
}
