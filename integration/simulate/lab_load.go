package simulate

import (
	"time"

	"github.com/raftdv/dv/integration/rig/timeline"
)

// A labLoad is the clients of a trial. They start writes at random times through random members, however
// many are in flight, and send the probes that measure outages.
type labLoad struct {
	t *labTrial

	// These fields are nil until the timeline starts.
	meter   *timeline.OutageMeter
	alarm   *labAlarm
	latency *timeline.LatencyMeter
}

// measure starts to measure outages and latencies.
func (l *labLoad) measure(leader *member) {
	l.meter = timeline.NewOutageMeter(l.roundTrip(leader, nil), leader.node.term)
	l.alarm = l.t.newAlarm(l.probe)
	l.latency = timeline.NewLatencyMeter(l.t.c.cfg.Members)
}

// roundTrip returns the time in which the leader hears from a majority under the active injections.
func (l *labLoad) roundTrip(leader *member, active []*timeline.Injection) time.Duration {
	members := l.t.c.cfg.Members
	if members == 1 {
		return 0
	}

	link := &l.t.Link
	rtt := l.t.Distances.ToMajority(leader.rank, members, 2*link.Faults.Delay, active)
	return rtt + 2*(link.Faults.Jitter+link.Medium.Cycle)
}

// writeLater schedules the next write of the workload.
func (l *labLoad) writeLater() {
	t := l.t
	mean := float64(time.Second) / float64(t.Rate)

	t.c.net.After(time.Duration(t.rng.ExpFloat64()*mean), func() {
		l.write(t.c.members[t.rng.IntN(len(t.c.members))], false)
		l.writeLater()
	})
}

// disturbed records that a fault has begun or ended.
func (l *labLoad) disturbed() {
	l.meter.Disturbed(l.t.now())
	l.alarm.set(l.meter.Deadline())
}

func (l *labLoad) probe() {
	if l.meter.Probe(l.t.now()) {
		for _, m := range l.t.c.members {
			l.write(m, true)
		}
	}
	l.alarm.set(l.meter.Deadline())
}

func (l *labLoad) write(m *member, isProbe bool) {
	if l.meter != nil {
		l.meter.Began(l.t.now())
		l.alarm.set(l.meter.Deadline())
	}

	var measured *timeline.Write
	if l.latency != nil && !isProbe {
		measured = l.latency.Began(l.t.now(), m.rank)
	}
	if m.dead {
		measured.Failed()
		return
	}

	clients := l.t.c.clients
	number := uint64(len(clients.calls) + 1)
	put := &call{
		cs:       clients,
		number:   number,
		key:      uint8(number % keys),
		put:      true,
		begun:    clients.tick(),
		at:       l.t.c.net.Now(),
		by:       m,
		isProbe:  isProbe,
		measured: measured,
	}
	clients.calls = append(clients.calls, put)

	// The member's own timer lets a request wait while the member is paused, as its socket would.
	n := m.node
	n.sim.After(0, func() {
		// As in etcd-dv, a member that has just resumed first processes its other input.
		wait := n.features.WriteDelay.CaughtUp(n.instant()) - m.clock()
		n.sim.After(max(wait, 0), func() { l.propose(n, put) })
	})
}

func (l *labLoad) propose(n *node, put *call) {
	size := l.t.Size
	if put.isProbe {
		size = min(size, timeline.MaxProbeSize)
	}

	cmd := command{number: put.number, key: put.key}
	if !n.propose(put, cmd.encode(size)) {
		put.over = true
		put.rejected = true
		put.measured.Failed()
	}
}

// answered records an acknowledged write.
func (l *labLoad) answered(put *call) {
	if l.meter == nil {
		return
	}

	t := l.t
	if put.isProbe {
		t.result.Probes++
	} else if put.at >= t.start {
		t.result.Acked++
	}

	put.measured.Acked(t.now())
	l.meter.Acked(t.now(), put.at-t.start, put.by.node.term)
	if leader := t.c.leader(); leader != nil && t.c.hasSites() {
		l.meter.Adapt(l.roundTrip(leader, t.faults.player.Active()))
	}
	l.alarm.set(l.meter.Deadline())
}
