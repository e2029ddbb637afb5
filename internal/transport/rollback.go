package transport

import (
	"fmt"
	"log/slog"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/transport/metrics"
	"github.com/raftdv/dv/raftdv/status"
)

// A RollbackError reports that the leader relies on entries that this member does not have. Either the
// member has lost entries that it had acknowledged, or the leader is faulty.
type RollbackError struct {
	Leader    fabric.MemberID
	Commit    uint64 // the commit index that the leader sent
	LastIndex uint64 // the last index in this member's log
}

// Error implements the error interface.
func (e *RollbackError) Error() string {
	return fmt.Sprintf("either this member was rolled back, or its leader is faulty: "+
		"leader %s says that this member has acknowledged the log up to index %d, but its log ends at index %d",
		e.Leader, e.Commit, e.LastIndex)
}

// RolledBack reports whether this member is known to have started from a rolled-back log.
func (t *Transport) RolledBack() bool {
	t.driver.mu.Lock()
	defer t.driver.mu.Unlock()
	return t.driver.engine.Rollback.Detected()
}

// rollbackKinds maps the engine's events to their public names and log levels.
var rollbackKinds = map[engine.RollbackEventKind]struct {
	name  string
	level slog.Level
}{
	engine.RollbackDetected:  {"detected", slog.LevelWarn},
	engine.RollbackRecovered: {"recovered", slog.LevelInfo},
	engine.RollbackWithheld:  {"withheld", slog.LevelWarn},
}

// A rollbackTracker records and reports the disk rollbacks that the engine detects.
type rollbackTracker struct {
	*env
	peers    *peerSet
	driver   *driver
	notifier *notifier
	errorC   chan<- error
	byMember map[fabric.MemberID]status.Rollback // guarded by driver.mu
}

// setPosition gives the new engine the position of this member's log, if it is known.
func (rb *rollbackTracker) setPosition() {
	if rb.cfg.LogPosition != nil {
		rb.driver.engine.Position(rb.cfg.LogPosition())
	}
}

// handle updates a member's status.Rollback and schedules a report. The caller must hold driver.mu.
func (rb *rollbackTracker) handle(v *engine.RollbackEvent) {
	r := rb.byMember[v.Member]
	switch v.Kind {
	case engine.RollbackDetected:
		r = status.Rollback{
			Time:     time.Now(),
			Previous: status.LogPosition(v.Previous),
			Current:  status.LogPosition(v.Current),
			Count:    r.Count + 1,
		}
	case engine.RollbackRecovered:
		r.Recovered = true
	}

	rb.byMember[v.Member] = r
	rb.notifier.post(func(at time.Time) { rb.report(at, v) })
}

func (rb *rollbackTracker) report(at time.Time, v *engine.RollbackEvent) {
	if v.Kind == engine.RollbackFatal {
		rb.fatal(&RollbackError{Leader: v.Other, Commit: v.Previous.LastIndex, LastIndex: v.Current.LastIndex})
		return
	}

	kind := rollbackKinds[v.Kind]
	text := rollbackText(v)
	rb.events.add(status.Event{
		Time:     at,
		Member:   rb.self(),
		Peer:     v.Member,
		Rollback: &status.RollbackEvent{Kind: kind.name, Text: text},
	})
	rb.lg.Log(rb.ctx, kind.level, text, rb.idField())
}

// fatal notifies the program that this member must stop.
func (rb *rollbackTracker) fatal(err error) {
	if rb.cfg.OnFatal != nil {
		rb.cfg.OnFatal(err)
		return
	}

	rb.lg.Error("this member must stop because its log lacks entries that the leader relies on",
		rb.idField(), slog.Any("error", err))
	chans.Offer(rb.errorC, err)
}

// rollbackText describes an event other than engine.RollbackFatal.
func rollbackText(v *engine.RollbackEvent) string {
	if v.Kind == engine.RollbackWithheld {
		r := status.Rollback{Member: v.Member, WaitsFor: v.WaitsFor}
		return fmt.Sprintf("member %s was rolled back, and %s. %s", v.Member, r.Waiting(), r.Advice())
	}
	if v.Kind == engine.RollbackRecovered {
		if v.Took == 0 {
			return fmt.Sprintf("member %s had already recovered when this member learned of its disk rollback", v.Member)
		}
		return fmt.Sprintf("member %s recovered %.1f s after its disk rollback", v.Member, v.Took.Seconds())
	}

	r := status.Rollback{
		Member:   v.Member,
		Previous: status.LogPosition(v.Previous),
		Current:  status.LogPosition(v.Current),
	}
	if v.Other != 0 {
		return fmt.Sprintf("%s, according to member %s", r.String(), v.Other)
	}
	return r.String()
}

// states returns an entry for this member and for each peer. Count is 0 for members that were never
// rolled back. The caller must hold driver.mu.
func (rb *rollbackTracker) states() (all []status.Rollback) {
	ids := []fabric.MemberID{rb.self()}
	for _, p := range rb.peers.all() {
		ids = append(ids, p.member)
	}

	for _, id := range ids {
		r := rb.byMember[id]
		r.Member = id
		if id == rb.self() {
			r.WaitsFor = rb.driver.engine.Rollback.WaitsFor()
		}
		all = append(all, r)
	}
	return all
}

func (rb *rollbackTracker) stats() (all []metrics.Disk) {
	var states []status.Rollback
	rb.driver.inspect(func(*engine.Engine) { states = rb.states() })

	for _, r := range states {
		d := metrics.Disk{
			Member:      r.Member,
			Rollbacks:   r.Count,
			Unrecovered: r.Count > 0 && !r.Recovered,
			WaitsFor:    r.WaitsFor,
		}
		if r.Previous.LastIndex > r.Current.LastIndex {
			d.Lost = r.Previous.LastIndex - r.Current.LastIndex
		}
		all = append(all, d)
	}
	return all
}
