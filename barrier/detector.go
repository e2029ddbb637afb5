package barrier

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/suspect"
)

// DetectorConfig are a detector's settings. Zero stands for the default.
type DetectorConfig struct {
	// SuspectAfter is the least silence after which a member is suspected. Default 60ms.
	SuspectAfter time.Duration
	// MaxSuspectAfter bounds the suspect-after that results from observed delays. It also applies
	// to members that announce no beat, and to those never heard. Default 1s, at least
	// SuspectAfter.
	MaxSuspectAfter time.Duration
	// RelayWait is how long a member that a port called down is not suspected while others hear it.
	// Default two thirds of SuspectAfter.
	RelayWait time.Duration
	// Grace is how long signs of life are ignored after a port called a member down: they may have
	// been under way. Default 20ms.
	Grace time.Duration
}

// ErrDetector: invalid settings of a detector.
var ErrDetector = errors.New("barrier: bad settings of the detector")

func (c DetectorConfig) withDefaults() DetectorConfig {
	def := func(v *time.Duration, d time.Duration) {
		if *v == 0 {
			*v = d
		}
	}
	def(&c.SuspectAfter, 60*time.Millisecond)
	def(&c.MaxSuspectAfter, max(time.Second, c.SuspectAfter))
	def(&c.RelayWait, 2*c.SuspectAfter/3)
	def(&c.Grace, 20*time.Millisecond)
	return c
}

// Validate returns all faults of the settings, after defaults are filled in.
func (c DetectorConfig) Validate() error {
	c = c.withDefaults()
	var errs []error
	for _, d := range []struct {
		name string
		v    time.Duration
	}{{"SuspectAfter", c.SuspectAfter}, {"MaxSuspectAfter", c.MaxSuspectAfter}, {"RelayWait", c.RelayWait}, {"Grace", c.Grace}} {
		if d.v < 0 {
			errs = append(errs, fmt.Errorf("%w: %s is %v: want a positive time", ErrDetector, d.name, d.v))
		}
	}
	if c.MaxSuspectAfter < c.SuspectAfter {
		errs = append(errs, fmt.Errorf("%w: MaxSuspectAfter %v is below SuspectAfter %v", ErrDetector, c.MaxSuspectAfter, c.SuspectAfter))
	}
	return errors.Join(errs...)
}

func (c *DetectorConfig) limits() suspect.Limits {
	return suspect.Limits{After: c.SuspectAfter, Max: c.MaxSuspectAfter}
}

// Detector is a failure detector: it suspects members that are silent, by this member's own
// observation alone. It has no clock of its own: every input comes with its time, which must not
// fall.
//
// Suspicion by silence is a guess. It is eventually right if delays are bounded by what was
// observed, or by MaxSuspectAfter; V2 needs no more than that.
type Detector struct {
	cfg             DetectorConfig
	self            fabric.MemberID
	config          Config
	ids             []fabric.MemberID
	monitors        []monitor
	now             time.Duration
	deadline        time.Duration
	falseSuspicions uint64
	lateWakeups     uint64
	changes         uint64
}

// monitor is what is known of one member and of the direct link with it.
type monitor struct {
	suspect.Monitor
	heartbeat     time.Duration // intended pause between signs of life, 0: unknown
	lastDirect    time.Duration // last sign of life that came by no relay
	heardDirectly bool          // lastDirect is valid
}

// NewDetector returns a detector that starts at time now.
func NewDetector(cfg DetectorConfig, self fabric.MemberID, members Config, now time.Duration) (*Detector, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	d := &Detector{cfg: cfg.withDefaults(), self: self, now: now}
	d.deadline = now
	d.SetMembers(now, members)
	d.deadline = d.nextDeadline()
	return d, nil
}

// SetMembers says whom to watch: all members of the configuration, and others. Members that stay
// keep their history.
func (d *Detector) SetMembers(now time.Duration, members Config, others ...fabric.MemberID) {
	d.advanceTo(now)
	d.changes++
	was, had := d.ids, d.monitors
	ids := append(members.ids(), others...)
	slices.Sort(ids)
	ids = slices.Compact(ids)
	d.config, d.ids, d.monitors = members.sorted(), ids, make([]monitor, len(ids))
	for i, id := range ids {
		if k, ok := slices.BinarySearch(was, id); ok {
			d.monitors[i] = had[k]
		} else {
			d.monitors[i] = monitor{Monitor: suspect.Monitor{Last: now, SuspectAfter: d.cfg.MaxSuspectAfter}}
		}
	}
}

func (d *Detector) monitor(id fabric.MemberID) *monitor {
	if i, ok := slices.BinarySearch(d.ids, id); ok && id != d.self {
		return &d.monitors[i]
	}
	return nil
}

// advanceTo starts an input. If the caller's loop stood still, this member could not hear anybody,
// so nobody is suspected for that time. Links that were cut before that stay cut.
func (d *Detector) advanceTo(now time.Duration) {
	now = max(now, d.now)
	if now-d.deadline > d.cfg.SuspectAfter/2 {
		for i := range d.monitors {
			m := &d.monitors[i]
			if d.hears(m) { // as of d.now, the time of the last input
				m.lastDirect = now
			}
			m.Last = now
		}
		d.lateWakeups++
		d.deadline = now
	}
	d.now = now
}

// Heard records a sign of life: a row or frame that is newer than all before. direct: it came from
// the member itself, not through a relay.
func (d *Detector) Heard(now time.Duration, id fabric.MemberID, direct bool) {
	d.advanceTo(now)
	m := d.monitor(id)
	if m == nil || m.Down && now < m.DownAt+d.cfg.Grace {
		return
	}
	if m.Down || m.Silent || direct && !m.heardDirectly {
		d.changes++
	}
	if m.Alive(now, m.heartbeat, d.cfg.limits()) {
		d.falseSuspicions++
	}
	if direct {
		m.heardDirectly, m.lastDirect = true, now
	}
}

// Pending says that something of this member waits here to be processed, so it is not silent. It
// does not prove a direct link, as it may have come through a relay.
func (d *Detector) Pending(now time.Duration, id fabric.MemberID) {
	d.advanceTo(now)
	if m := d.monitor(id); m != nil && !m.Down {
		if d.hears(m) {
			m.lastDirect = now
		}
		m.Last = now
	}
}

// SetHeartbeat says how often a member intends to give a sign of life; 0: it does not say.
func (d *Detector) SetHeartbeat(id fabric.MemberID, every time.Duration) {
	if m := d.monitor(id); m != nil && m.heartbeat != every {
		m.heartbeat = every
		m.SetBeat(m.heartbeat, d.cfg.limits())
		d.deadline = min(d.deadline, d.nextDeadline())
	}
}

// Down says that a port lost a member. It is suspected at once.
func (d *Detector) Down(now time.Duration, id fabric.MemberID) {
	d.advanceTo(now)
	if m := d.monitor(id); m != nil && !m.Down {
		m.Down, m.DownAt, m.heardDirectly = true, now, false
		d.changes++
	}
}

// Up says that a port reaches a member again.
func (d *Detector) Up(now time.Duration, id fabric.MemberID) {
	d.advanceTo(now)
	if m := d.monitor(id); m != nil {
		if m.Down {
			m.Down = false
			d.changes++
		}
		d.Heard(now, id, true)
	}
}

// Advance lets time pass. Call it no later than Deadline.
func (d *Detector) Advance(now time.Duration) {
	d.advanceTo(now)
	for i, id := range d.ids {
		if m := &d.monitors[i]; id != d.self && !m.Silent && now-m.Last >= m.SuspectAfter {
			m.Silent = true
			d.changes++
		}
	}
	d.deadline = d.nextDeadline()
}

// Deadline is when Advance has to be called at the latest.
func (d *Detector) Deadline() time.Duration { return d.deadline }

// nextDeadline is when the next silence may become too long. It is never further away than half of
// the shortest suspect-after, so that a loop that stood still is noticed.
func (d *Detector) nextDeadline() time.Duration {
	at := d.now + d.cfg.MaxSuspectAfter/2
	for i, id := range d.ids {
		if m := &d.monitors[i]; id != d.self && !m.Silent {
			at = min(at, max(m.Last+m.SuspectAfter, d.now+1), d.now+m.SuspectAfter/2)
		}
	}
	return at
}

// Changes rises when the result of Suspects changes, and when that of Hears does, unless only time
// has passed.
func (d *Detector) Changes() uint64 { return d.changes }

// Suspects lists whom this member suspects. A member that hears no majority of the voters suspects
// only itself: the fault may be its own, and it knows nothing of the others.
//
// hears says whether a member's row shows that it hears another one directly. A member that a port
// called down, but that somebody still hears who is not suspected, may have lost only this one link. It is not suspected
// for RelayWait, so that relaying can begin. What follows from that depends on no earlier answer: else
// members could change their minds, and each other's, without end.
func (d *Detector) Suspects(hears func(member, id fabric.MemberID) bool) (ids []fabric.MemberID) {
	for i, id := range d.ids {
		if m := &d.monitors[i]; id != d.self && (m.Down || m.Silent) {
			ids = append(ids, id)
		}
	}
	for i := 0; i < len(ids); i++ {
		id, m := ids[i], d.monitor(ids[i])
		if m.Down && !m.Silent && d.now-m.DownAt < d.cfg.RelayWait && slices.ContainsFunc(d.ids, func(by fabric.MemberID) bool {
			return by != d.self && !slices.Contains(ids, by) && hears(by, id)
		}) {
			ids, i = slices.Delete(ids, i, i+1), -1 // it may hear others
		}
	}
	if !d.config.majority(func(id fabric.MemberID) bool { return !slices.Contains(ids, id) }) {
		return []fabric.MemberID{d.self}
	}
	return ids
}

// Hears lists whom this member hears directly: those whose own signs of life come in time. The
// limit is a third of suspect-after, or one and a half beats, so that relaying begins before
// suspicion. It is never above SuspectAfter (unless beats are that rare), however late a member has
// been: relays have to be there soon when a leader is suspected.
func (d *Detector) Hears() (ids []fabric.MemberID) {
	for i, id := range d.ids {
		if id != d.self && d.hears(&d.monitors[i]) {
			ids = append(ids, id)
		}
	}
	return ids
}

func (d *Detector) hears(m *monitor) bool {
	return m.heardDirectly && !m.Down && d.now-m.lastDirect < max(min(m.SuspectAfter/3, d.cfg.SuspectAfter), m.heartbeat+m.heartbeat/2)
}

// SuspectAfter is the limit in force for a member, 0 if it is not watched.
func (d *Detector) SuspectAfter(id fabric.MemberID) time.Duration {
	if m := d.monitor(id); m != nil {
		return m.SuspectAfter
	}
	return 0
}

// Counts returns the number of false suspicions by silence, and how often the caller's loop stood
// still for too long.
func (d *Detector) Counts() (falsely, late uint64) { return d.falseSuspicions, d.lateWakeups }
