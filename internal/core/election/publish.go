package election

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// A publisher decides when this member's row is published. Rows also serve as heartbeats.
type publisher struct {
	facts
	prober *prober

	last        section // the election section as of the last step
	publishedAt time.Duration
	activeUntil time.Duration // until then, the heartbeat interval is Beat and not IdleBeat
	urgentUntil time.Duration // until then, heartbeats count as the answer to a probe
}

// update asks the caller to publish the row if its section s has news, or if a heartbeat is due.
func (p *publisher) update(s section) {
	news := s.needsPublishing(&p.last)
	if p.last.is(flagIdle) && p.prober.asked {
		// The route may have failed unnoticed, and the peers now expect every heartbeat.
		p.urgentUntil = p.now + p.cfg.IdleBeat
	}
	p.last = s

	beatDue := p.mode != Off && p.now >= p.nextBeat()
	if news || beatDue {
		p.output.Publish = true
		p.output.Urgent = p.output.Urgent || p.now < p.urgentUntil || p.prober.probing()
		p.publishedAt = p.now
	}

	// The interval grows only some time after the change has been announced, because the
	// announcement may be lost.
	if s.isActive(p.cfg.Self) {
		p.activeUntil = p.now + p.cfg.Backoff
	}
}

// IsPeriodic reports whether m is one of raft's periodic heartbeats, or the response to one. All members are
// awake while they exchange these, so that is the cheapest time for other periodic work.
func IsPeriodic(m *raftpb.Message) bool {
	isHeartbeat := m.GetType() == raftpb.MsgHeartbeat || m.GetType() == raftpb.MsgHeartbeatResp
	return isHeartbeat && len(m.GetContext()) == 0
}

// beatEarly publishes the row if half of IdleBeat has passed, and reports whether it did.
func (p *publisher) beatEarly() bool {
	if p.mode == Off || p.now < p.publishedAt+p.cfg.IdleBeat/2 {
		return false
	}

	p.output.Publish = true
	p.publishedAt = p.now
	return true
}

// nextBeat returns when the row must be published even if it has not changed.
func (p *publisher) nextBeat() time.Duration {
	if p.last.isActive(p.cfg.Self) || p.now < p.activeUntil || p.prober.probing() {
		return p.publishedAt + p.cfg.Beat
	}
	return p.publishedAt + p.cfg.IdleBeat
}

// replyToLeader speeds up the heartbeats for a leader that has set flagUnanswered.
func (p *publisher) replyToLeader() {
	p.activeUntil = max(p.activeUntil, p.now+replyBeats*p.cfg.Beat)
}
