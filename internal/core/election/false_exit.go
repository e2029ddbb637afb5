package election

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// This file limits the elections that a restart of the leader's proxy causes.
//
// A leader whose connections close, and whose URL refuses new ones, appears to have exited. It is replaced at
// once, whatever the threshold. The exit was false if the same incarnation returns. The members of the
// majority that had suspected that leader then doubt exits for CautionPeriod: they ignore the exit of any leader,
// and go by its silence. Every majority that could start an election includes one of them.
//
// A false exit is also a pause, so caution.go raises the threshold that applies to the silence.

// FalseExit describes why a member treats the exit of a leader as silence.
type FalseExit struct {
	// Member is the leader that had appeared to exit.
	Member fabric.MemberID
	// Remaining is the time for which its false exit still counts.
	Remaining time.Duration
	// Age is how long the member has been cautious, or has doubted exits, without interruption.
	Age time.Duration
}

// An exit records that a peer has appeared to exit as the leader, and has neither returned nor restarted.
type exit struct {
	open        bool
	at          time.Duration
	incarnation uint64
	reconnected bool // a link to the peer has come up since
}

func (d *detector) doubtsExits() bool {
	return d.within(CautionPeriod, d.pauses.falseExit.endedAt)
}

// falseExit returns the effect of the latest false exit. It is zero unless this member doubts exits.
func (d *detector) falseExit() FalseExit {
	if !d.doubtsExits() {
		return FalseExit{}
	}
	return FalseExit{
		Member:    d.pauses.falseExit.member,
		Remaining: d.pauses.falseExit.endedAt + CautionPeriod - d.now,
		Age:       d.now - d.pauses.cautiousSince,
	}
}

// noteExit records that p appears to have exited, and reports whether this member believes that.
func (d *detector) noteExit(p *peer) (believed bool) {
	// The report of a leader's exit can follow the first row of its next incarnation, which does not lead.
	leads := d.leader.isLeaderRow(p) && !d.hasResigned(p)

	// It can also follow the election that the leader's silence has caused.
	if leads || p.absence.open {
		p.exit = exit{open: true, at: d.now, incarnation: p.incarnation}
	}
	return !leads || !d.doubtsExits()
}

// mayBePosthumous reports whether the latest row of p may have been in flight when its process exited.
func (d *detector) mayBePosthumous(p *peer) bool {
	// A peer that returns through a relay brings up no link.
	outlived := p.exit.reconnected || d.now >= p.exit.at+d.cfg.MaxSuspectAfter
	return p.exit.open && p.incarnation == p.exit.incarnation && !outlived
}

// closeExit ends the exit of p, which works again. It must be called before the absence of p ends.
func (d *detector) closeExit(p *peer) {
	wasFalse := p.exit.open && p.incarnation == p.exit.incarnation
	p.exit = exit{}

	// If only a minority saw the exit, the fault may be in its own links. But an exit that is doubted renews the
	// doubt in any case, because the leader may return before anybody misses it.
	doubted := d.doubtsExits()
	counts := p.absence.open || doubted
	if !wasFalse || !counts {
		return
	}

	d.beginCaution()
	d.pauses.falseExit = pause{member: p.id, endedAt: d.now}
	if !doubted {
		d.event(Event{Kind: EventFalseExit, Member: p.id})
	}
}
