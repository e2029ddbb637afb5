package endpoint

import (
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// AppendSection appends this package's section of the local row to dst. See
// viewchange.Core.AppendSection.
func (e *Endpoint) AppendSection(dst []byte) []byte { return e.core.viewChange.AppendSection(dst) }

// Idle reports whether the last input changed nothing, so that the call to Take can be deferred
// until Deadline or the next input.
func (e *Endpoint) Idle() bool {
	timerDue := e.now.Mono >= min(e.deadline, e.suspectsDueAt)
	if timerDue || e.detector.Deadline() < e.deadline {
		return false
	}
	if e.probe.opensTurn || e.probe.stalled {
		return false // Any row may end the wait.
	}
	return !e.suspectsStale() && len(e.faults) == 0 && e.core.isIdle()
}

// Config returns the configuration with its defaults. The caller must not modify it.
func (e *Endpoint) Config() *Config { return &e.cfg }

// Now returns the time of the latest input.
func (e *Endpoint) Now() Instant { return e.now }

// View returns the latest installed view, whose event Take may not have returned yet.
func (e *Endpoint) View() *viewchange.View { return e.core.view }

// Full returns the value that was last passed to SetFull.
func (e *Endpoint) Full() bool { return e.core.full }

// Withdrawn returns the value that was last passed to SetWithdrawn.
func (e *Endpoint) Withdrawn() bool { return e.withdrawn }

// HasOutput reports whether actions are waiting for Take.
func (e *Endpoint) HasOutput() bool { return !e.core.isIdle() }

// HasEvents reports whether events are waiting for Take.
func (e *Endpoint) HasEvents() bool { return len(e.core.output.Events) > 0 }

// HasUnstable reports whether an admitted frame is undelivered, or is not known to have reached all members.
func (e *Endpoint) HasUnstable() bool {
	return slices.ContainsFunc(e.core.streams, func(s stream) bool { return len(s.messages) > 0 })
}

// DeliveredUpTo returns the timestamp up to which all frames have become events, or zero outside a view.
func (e *Endpoint) DeliveredUpTo() fabric.Timestamp { return e.core.deliveredUpTo() }

// Suspects returns the suspected members. The caller may keep the slice, but must not modify it.
func (e *Endpoint) Suspects() []fabric.MemberID { return e.suspects }

// Awaited returns the members for which a delivery or a view change is waiting. That is the local member if its
// event queue is too full to admit the frames that have arrived.
func (e *Endpoint) Awaited() (ids []fabric.MemberID) {
	if e.core.holdsBack() {
		return []fabric.MemberID{e.cfg.Self}
	}

	vc := e.core.viewChange
	holders := vc.CutHolders(e.cfg.Self)
	hasMajority := e.trustsMajority()
	for _, p := range e.peers {
		rank, inView := e.core.memberRank(p.id)
		remains := inView && !vc.Excludes([]fabric.MemberID{p.id})
		if !remains && hasMajority {
			continue
		}

		framesAreMissing := false
		if inView {
			_, framesAreMissing = vc.Lags(p.id, rank)
		}
		if framesAreMissing || vc.Blocks(p.id) || slices.Contains(holders, p.id) {
			ids = append(ids, p.id)
		}
	}
	return ids
}

// Hears returns the members that the local one hears. The caller must not modify the slice.
func (e *Endpoint) Hears() []fabric.MemberID { return e.hears }

// Isolated reports whether the local member suspects itself, because it hears no majority or is stalled.
func (e *Endpoint) Isolated() bool { return e.isIsolated(e.suspects) }

// NumPeers returns the number of members to which the row is published.
func (e *Endpoint) NumPeers() int { return len(e.peers) }
