package transport

import (
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/transport/metrics"
	"github.com/raftdv/dv/ordered"
	"github.com/raftdv/dv/raftdv/status"
)

// A RollbackMode selects how a Transport handles a disk rollback, in which a member restarts with a
// log or term that is older than what it had acknowledged.
type RollbackMode uint8

const (
	// RollbackDetect reports the member in the log, the state and the metrics. It delays nothing
	// and never changes the leader. If raft would panic, the member calls Config.OnFatal instead.
	RollbackDetect RollbackMode = iota
	// RollbackRecover also prevents the member from voting until it has caught up, and transfers
	// leadership so that it can catch up. Every starting member waits for its peers for at most one
	// election timeout. Only the log is recovered. A program whose state machine can be restored
	// separately from the log must verify it; see Config.Data.
	RollbackRecover
	// RollbackOff disables the detection of disk rollbacks.
	RollbackOff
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

// SetUnverified records whether the program has yet to verify that its state machine matches the
// cluster's log. An unverified member does not campaign. SetUnverified has no effect without
// RollbackRecover.
func (t *Transport) SetUnverified(unverified bool) {
	t.driver.input(func(e *engine.Engine, now ordered.Instant) { e.SetUnverified(now, unverified) })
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
	engine.RollbackDetected:    {"detected", slog.LevelWarn},
	engine.RollbackRecovered:   {"recovered", slog.LevelInfo},
	engine.RollbackHandover:    {"leader-transfer", slog.LevelInfo},
	engine.RollbackNoSuccessor: {"transfer-blocked", slog.LevelWarn},
	engine.RollbackWaiting:     {"waiting", slog.LevelWarn},
	engine.RollbackNoHandover:  {"leader-unsupported", slog.LevelWarn},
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
		rb.driver.engine.SetUnverified(rb.driver.now(), rb.cfg.Data != nil)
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
		r.BlockedReason = ""
	case engine.RollbackHandover:
		r.BlockedReason = ""
	case engine.RollbackNoSuccessor, engine.RollbackWaiting, engine.RollbackNoHandover:
		r.BlockedReason = rollbackText(v)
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
	select {
	case rb.errorC <- err:
	default:
	}
}

func rollbackText(v *engine.RollbackEvent) string {
	who := fmt.Sprintf("member %s", v.Member)
	switch v.Kind {
	case engine.RollbackDetected:
		r := status.Rollback{
			Member:   v.Member,
			Previous: status.LogPosition(v.Previous),
			Current:  status.LogPosition(v.Current),
		}
		if v.Other != 0 {
			return fmt.Sprintf("%s, according to member %s", r.String(), v.Other)
		}
		return r.String()
	case engine.RollbackRecovered:
		if v.Took == 0 {
			return who + " had already recovered when this member learned of its disk rollback"
		}
		return fmt.Sprintf("%s recovered %.1f s after its disk rollback", who, v.Took.Seconds())
	case engine.RollbackHandover:
		return fmt.Sprintf("transferring leadership to member %s so that %s can catch up", v.Other, who)
	case engine.RollbackNoSuccessor:
		if v.Other == 0 {
			return fmt.Sprintf("cannot transfer leadership to let %s catch up: no other voter is available", who)
		}
		return fmt.Sprintf("cannot transfer leadership to let %s catch up: member %s is %d entries behind",
			who, v.Other, v.Lacks)
	case engine.RollbackWaiting:
		var missing []string
		for _, id := range v.Missing {
			missing = append(missing, "member "+id.String())
		}
		return fmt.Sprintf("%s will not vote or acknowledge entries until it hears from %s: "+
			"no other member may know its previous log position", who, strings.Join(missing, " and "))
	}

	return fmt.Sprintf("%s cannot catch up while member %s leads, "+
		"because that member runs stock etcd or has recovery disabled: run etcdctl move-leader there", who, v.Other)
}

// states returns an entry for this member and for each peer. Count is 0 for members that were never
// rolled back.
func (rb *rollbackTracker) states() (all []status.Rollback) {
	ids := []fabric.MemberID{rb.self()}
	for _, p := range rb.peers.all() {
		ids = append(ids, p.member)
	}

	rb.driver.mu.Lock()
	defer rb.driver.mu.Unlock()
	for _, id := range ids {
		r := rb.byMember[id]
		r.Member = id
		all = append(all, r)
	}
	return all
}

func (rb *rollbackTracker) stats() (all []metrics.Disk) {
	for _, r := range rb.states() {
		d := metrics.Disk{Member: r.Member, Rollbacks: r.Count, Unrecovered: r.Count > 0 && !r.Recovered}
		if r.Previous.LastIndex > r.Current.LastIndex {
			d.Lost = r.Previous.LastIndex - r.Current.LastIndex
		}
		all = append(all, d)
	}
	return all
}
