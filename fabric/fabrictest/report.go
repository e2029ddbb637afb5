package fabrictest

import (
	"errors"
	"fmt"
	"time"

	"github.com/raftdv/dv/fabric"
)

var reportCases = []testCase{
	{
		name:     "report/capabilities",
		contract: "P8: Capabilities describes the port and never changes",
		fn:       reportCapabilities,
	},
	{
		name: "report/clock",
		contract: "P7: Now returns the fabric's time with an error bound, " +
			"or a logical time if clocks are not synchronized",
		fn: reportClock,
	},
	{
		name:     "report/stats",
		contract: "LinkStats: counters never decrease and match the traffic",
		fn:       reportStats,
	},
}

func reportCapabilities(e *env) {
	first := e.port(e.ids[0]).Capabilities()
	validFrame := first.MaxFrame > fabric.MaxPrefix && first.MaxFrame <= e.opt.MaxFrame
	validTimeout := first.TicketTimeout > 0 && first.TicketTimeout <= e.opt.TicketTimeout
	if first.Name == "" || !validFrame || !validTimeout {
		e.violate("P8: options %+v resulted in capabilities %+v", e.opt, first)
	}

	e.push(e.ids[0], msg{to: e.others(e.ids[0]), lane: fabric.LaneAppend, size: 10, prefix: noPrefix})
	e.resolveAll()
	for _, id := range e.ids {
		if got := e.port(id).Capabilities(); got != first {
			e.violate("P8: capabilities of %s are %+v, want %+v as for the first member", id, got, first)
		}
	}
}

func reportClock(e *env) {
	last := make(map[fabric.MemberID]fabric.Time)
	for range 200 {
		before := e.port(e.ids[0]).Now()
		for _, id := range e.ids {
			now := e.port(id).Now()
			if before, ok := last[id]; ok && now.Nanos < before.Nanos {
				e.violate("P7: the clock of %s went backward from %d to %d", id, last[id].Nanos, now.Nanos)
			}
			last[id] = now

			// Two clocks cannot be read at once, so compare with readings before and after.
			after := e.port(e.ids[0]).Now()
			if now.Logical || after.Logical {
				continue
			}
			off := time.Duration(max(before.Nanos-now.Nanos, now.Nanos-after.Nanos))
			if now.Error < 0 || off > now.Error+after.Error {
				e.violate("P7: the clock of %s is off by %v, "+
					"which exceeds the error bounds %v and %v of the two clocks", id, off, now.Error, after.Error)
			}
		}

		// Move virtual time by one step. Real time passes by itself.
		e.eventually(virtualStep, func() bool { return !e.virtual() })
	}
}

func reportStats(e *env) {
	a := e.ids[0]
	before := e.stats(a)
	for i := range 60 {
		e.push(a, msg{to: e.others(a), lane: fabric.Lane(i % fabric.Lanes), size: 100, prefix: noPrefix})
		e.mustPublish(a, uint64(i+1), e.ids[1:])
	}
	e.resolveAll()
	e.awaitAckedDelivered()
	e.awaitRow(a, 60, e.others(a)...)

	after := e.stats(a)
	if len(after) != len(e.ids)-1 {
		e.violate("Stats has %d entries for %d peers", len(after), len(e.ids)-1)
	}
	for peer, s := range after {
		if countersDecreased(before[peer], s) {
			e.violate("Stats: counters for %s decreased from %+v to %+v", peer, before[peer], s)
		}
		if !s.Up || s.BytesSent == 0 || s.RowsSent == 0 {
			e.violate("Stats: the link to %s is down or shows no traffic after 60 frames and rows: %+v", peer, s)
		}
	}
}

func countersDecreased(old, now fabric.LinkStats) bool {
	before := counters(old)
	for i, n := range counters(now) {
		if n < before[i] {
			return true
		}
	}
	return false
}

// counters lists the values in s that must never decrease.
func counters(s fabric.LinkStats) []uint64 {
	all := []uint64{
		s.BytesSent, s.BytesReceived,
		s.DatagramsSent, s.DatagramsReceived,
		s.RowsSent, s.RowsReceived,
		s.Retransmissions, s.Refused,
		s.PacketsResolved, s.PacketsLost,
	}
	for _, l := range s.Lane {
		all = append(all, l.Sent, l.Delivered, l.Acked, l.Lost, l.NoCredit, l.Gaps)
	}
	return all
}

func (e *env) stats(id fabric.MemberID) map[fabric.MemberID]fabric.LinkStats {
	stats := make(map[fabric.MemberID]fabric.LinkStats)
	for _, s := range e.port(id).(fabric.StatsReporter).Stats(nil) {
		stats[s.Peer] = s
	}
	return stats
}

// checkStats compares the ports' counters with the suite's own records, unless the case injected
// faults.
func (e *env) checkStats() {
	if e.faultsInjected {
		return
	}

	// A port may update a counter after the handler call that it counts, so allow for some delay.
	for _, id := range e.ids {
		for _, peer := range e.others(id) {
			for _, lane := range allLanes {
				if !e.eventually(e.f.Timeout, func() bool { return e.statsMismatch(id, peer, lane) == "" }) {
					e.violate("Stats of %s for peer %s, lane %v: %s", id, peer, lane, e.statsMismatch(id, peer, lane))
					return
				}
			}
		}
	}
}

// checkFaultless checks that no port dropped a datagram or reported a link as down. It applies only
// to MixedLoadViolations.
func (e *env) checkFaultless() {
	if !e.f.faultless {
		return
	}

	for _, id := range e.ids {
		for peer, s := range e.stats(id) {
			if s.Refused > 0 {
				e.violate("%s has refused %d datagrams from %s", id, s.Refused, peer)
			}
		}
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	for _, m := range e.incarnations {
		for id, p := range m.peers {
			for _, l := range p.links {
				if !l.Up {
					e.violateLocked("%s reported the link to %s as down: %v", m.id, id, l.Err)
				}
			}
		}
	}
}

// statsMismatch describes the first counter of a lane that disagrees with the suite's
// records. It returns "" if all agree.
func (e *env) statsMismatch(id, peer fabric.MemberID, lane fabric.Lane) string {
	got := e.stats(id)[peer].Lane[lane]

	countSent := func(want func(*destination) bool) int {
		return e.count(func(s *sentFrame, d *destination) bool { return s.sentIn(id, lane) && d.to == peer && want(d) })
	}
	sent := countSent(func(d *destination) bool { return d.state != refused })
	acks := countSent(func(d *destination) bool { return d.state == acked })
	refusals := countSent(func(d *destination) bool {
		return d.state == refused && errors.Is(d.err, fabric.ErrNoCredit)
	})
	delivered := e.count(func(s *sentFrame, d *destination) bool {
		return s.sentIn(peer, lane) && d.to == id && d.delivered
	})

	// The suite does not see the acks of frames without a ticket, so acks is only a lower bound.
	switch {
	case got.Queued != 0 || got.QueuedBytes != 0:
		return differs("Queued", got.Queued, 0)
	case int(got.Sent) < acks || int(got.Sent) > sent:
		return differs("Sent", int(got.Sent), sent)
	case int(got.Acked) < acks || int(got.Acked) > sent:
		return differs("Acked", int(got.Acked), acks)
	case got.Lost != 0:
		return differs("Lost", int(got.Lost), 0)
	case int(got.NoCredit) != refusals:
		return differs("NoCredit", int(got.NoCredit), refusals)
	case int(got.Delivered) != delivered:
		return differs("Delivered", int(got.Delivered), delivered)
	}
	return ""
}

func differs(what string, got, want int) string {
	return fmt.Sprintf("%s is %d, want %d", what, got, want)
}
