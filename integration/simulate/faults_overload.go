package simulate

import (
	"time"

	"github.com/raftdv/dv/fabric/sim"
)

// An overload is a stream of large puts that the links cannot carry, because their queues hold less than is
// sent in a round trip. The followers then see long backlogs of appends, and with another fault also gaps and
// duplicates. Half of the overloads end with the crash of the leader.

const (
	// DefaultOverloads is the value of Config.Overloads in "raftdv-lab sim".
	DefaultOverloads = 1
	// maxOverloads is the maximum of Config.Overloads.
	maxOverloads = 16
)

// An overload draws its duration, the size of its puts, its rate in bytes per second and the delay that it adds
// to the links from these ranges.
const (
	minOverloadTime  = 500 * time.Millisecond
	maxOverloadTime  = 2 * time.Second
	minOverloadSize  = 16 << 10
	maxOverloadSize  = 256 << 10
	minOverloadRate  = 10 << 20
	maxOverloadRate  = 40 << 20
	minOverloadDelay = 20 * time.Millisecond
	maxOverloadDelay = 60 * time.Millisecond
)

// overloads is the fault that Config.Overloads schedules.
var overloads = kind{name: "overload", members: 2, start: overloadFault}

// overloads returns the random overloads of a seed. They are numbered after the rollbacks.
func (c *cluster) overloads(end time.Duration) (faults []Fault) {
	span := end - faultFree - maxOverloadTime
	if span <= 0 {
		return nil
	}

	rng := stream(c.cfg.Seed, streamOverloads)
	for i := range c.cfg.Overloads {
		faults = append(faults, Fault{
			Number: maxScheduledFaults + maxFailovers + maxRollbacks + i,
			Kind:   overloads.name,
			At:     faultFree + rand64(rng, span),
			For:    minOverloadTime + rand64(rng, maxOverloadTime-minOverloadTime),
		})
	}
	return faults
}

// An overload is the state of an active overload fault.
type overload struct {
	*injection
	size     int           // of each put, in bytes
	interval time.Duration // mean time between two puts
	restart  func()        // restarts the leader, if the overload has crashed it
	over     bool
}

func overloadFault(s *injection) func() {
	delay := minOverloadDelay + rand64(s.rng, maxOverloadDelay-minOverloadDelay)
	restoreLinks := s.degradeLinks(func(f *sim.Faults) { f.Delay += delay })
	if restoreLinks == nil {
		return nil
	}

	size := minOverloadSize + s.rng.IntN(maxOverloadSize-minOverloadSize)
	rate := minOverloadRate + s.rng.IntN(maxOverloadRate-minOverloadRate)
	o := &overload{injection: s, size: size, interval: time.Duration(size) * time.Second / time.Duration(rate)}
	o.put()

	// The crash comes late, when the backlog is longest.
	if s.rng.IntN(2) == 0 {
		s.c.net.After(s.For*3/4, func() { o.restart = s.crash(s.leaderOr()) })
	}

	return func() {
		o.over = true
		restoreLinks()
		if o.restart != nil {
			o.restart()
		}
	}
}

// put sends a large put to a random member and schedules the next one, however many are in flight.
func (o *overload) put() {
	if o.over {
		return
	}

	if m := o.anyone(); m != nil {
		o.c.clients.sendBallast(m, o.size)
	}
	o.c.net.After(time.Duration(o.rng.ExpFloat64()*float64(o.interval)), o.put)
}
