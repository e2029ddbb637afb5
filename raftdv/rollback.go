package raftdv

import (
	"fmt"
	"strings"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/ordered"
	"github.com/raftdv/dv/raftdv/internal/metrics"
)

// RollbackMode says what a Transport does about a member that starts with less on its disk than it had.
type RollbackMode uint8

const (
	// RollbackDetect names the member in the log, the state and the metrics. It delays nothing and never changes the leader. Where
	// raft would panic, the member's Config.OnFatal is called instead.
	RollbackDetect RollbackMode = iota
	// RollbackRecover also keeps the member from voting until it has caught up, and has the leader hand over so that it can. Every
	// member that starts waits for its peers, for one election timeout at most. Only the log is recovered: a program whose state
	// machine can be restored apart from the log must verify it; see Config.StateHandler.
	RollbackRecover
	// RollbackOff leaves rollbacks to raft.
	RollbackOff
)

// StatePath is the path under a peer URL at which Config.StateHandler is served.
const StatePath = "/raft/dv-state"

// A RollbackError reports that the leader counts on entries that this member acknowledged and no longer has.
type RollbackError struct {
	Leader types.ID
	// Commit is the index that the leader told this member to commit, and LastIndex is where the member's log ends.
	Commit, LastIndex uint64
}

func (e *RollbackError) Error() string {
	return fmt.Sprintf("this member was rolled back: it had acknowledged the log up to index %d to leader %s, but its log ends at index %d",
		e.Commit, e.Leader, e.LastIndex)
}

// SetUnverified records whether the program doubts that its state machine belongs to the cluster's log. While it does, this member
// does not campaign. It has no effect without RollbackRecover.
func (t *Transport) SetUnverified(unverified bool) {
	t.driver.input(func(m *engine.Engine, now ordered.Instant) { m.SetUnverified(now, unverified) })
}

// RolledBack reports whether this member is known to have started with less on its disk than it had.
func (t *Transport) RolledBack() bool {
	t.driver.mu.Lock()
	defer t.driver.mu.Unlock()
	return t.driver.engine.RolledBack()
}

// RollbackState is the last time that a member came back with less on its disk than it had.
type RollbackState struct {
	Member   string      `json:"member"`
	Time     time.Time   `json:"time"`
	Previous LogPosition `json:"previous"`
	Current  LogPosition `json:"current"`
	// Recovered: it has caught up since. With RollbackRecover it does not vote until then. Waits is what it waits for, if
	// that is known.
	Recovered     bool   `json:"recovered"`
	BlockedReason string `json:"blocked_reason,omitempty"`
	// Count counts all of them since this process started.
	Count uint64 `json:"count"`
}

// String says what the disk had, and what it has.
func (r *RollbackState) String() string {
	if r.Previous.LastTerm == r.Current.LastTerm && r.Previous.LastIndex == r.Current.LastIndex {
		return fmt.Sprintf("member %s was in term %d, and came back in term %d", r.Member, r.Previous.Term, r.Current.Term)
	}
	return fmt.Sprintf("member %s had its log up to %s, and came back with %s", r.Member, r.Previous.last(), r.Current.last())
}

// LogPosition is how far a member has come: its term, and the last entry on its disk.
type LogPosition struct {
	Term      uint64 `json:"term"`
	LastTerm  uint64 `json:"last_term"`
	LastIndex uint64 `json:"last_index"`
}

// last says where the log ends. Of what only a stock leader knows there is no term.
func (s LogPosition) last() string {
	if s.LastTerm == 0 && s.LastIndex != 0 {
		return fmt.Sprint(s.LastIndex)
	}
	return fmt.Sprintf("%d (term %d)", s.LastIndex, s.LastTerm)
}

// RollbackEvent: a member came back with less on its disk than it had, or something came of that. The event's Peer is that member.
type RollbackEvent struct {
	// Kind is detected, recovered, leader-transfer, transfer-blocked, waiting or leader-unsupported.
	Kind string `json:"kind"`
	Text string `json:"text"`
}

// rollbackKinds are the names of the engine's events, and how loud the log says them.
var rollbackKinds = map[engine.DiskEventKind]struct {
	name  string
	level zapcore.Level
}{
	engine.DiskWentBack: {"detected", zapcore.WarnLevel},
	engine.DiskMended:   {"recovered", zapcore.InfoLevel},
	engine.DiskHandover: {"leader-transfer", zapcore.InfoLevel},
	engine.DiskStays:    {"transfer-blocked", zapcore.WarnLevel},
	engine.DiskWaits:    {"waiting", zapcore.WarnLevel},
	engine.DiskStock:    {"leader-unsupported", zapcore.WarnLevel},
}

// A rollbackTracker records and reports the rollbacks that the engine detects.
type rollbackTracker struct {
	*env
	peers    *peerSet
	driver   *driver
	notifier *notifier
	errorC   chan<- error
	byMember map[fabric.MemberID]RollbackState // guarded by driver.mu
}

// setPosition gives the new engine the position of this member's log, if it is known.
func (rb *rollbackTracker) setPosition() {
	if rb.cfg.LogPosition != nil {
		rb.driver.engine.Position(rb.cfg.LogPosition())
		rb.driver.engine.SetUnverified(rb.driver.now(), rb.cfg.StateHandler != nil)
	}
}

// handle notes what happened to a member's disk, and has it told; mu is held.
func (rb *rollbackTracker) handle(v *engine.DiskEvent) {
	r := rb.byMember[v.Member]
	switch text := rollbackText(v); v.Kind {
	case engine.DiskWentBack:
		r = RollbackState{Time: time.Now(), Previous: LogPosition(v.Had), Current: LogPosition(v.Has), Count: r.Count + 1}
	case engine.DiskMended:
		r.Recovered = true
		r.BlockedReason = ""
	case engine.DiskHandover:
		r.BlockedReason = ""
	case engine.DiskStays, engine.DiskWaits, engine.DiskStock:
		r.BlockedReason = text
	}
	rb.byMember[v.Member] = r
	rb.notifier.post(func(at time.Time) { rb.report(at, v) })
}

func (rb *rollbackTracker) report(at time.Time, v *engine.DiskEvent) {
	if v.Kind == engine.DiskFatal {
		rb.fatal(&RollbackError{Leader: types.ID(v.Other), Commit: v.Had.LastIndex, LastIndex: v.Has.LastIndex})
		return
	}
	kind, text := rollbackKinds[v.Kind], rollbackText(v)
	processEvents.add(Event{Time: at, Member: rb.localID.String(), Peer: v.Member.String(), Rollback: &RollbackEvent{kind.name, text}})
	rb.lg.Log(kind.level, text, rb.idField())
}

// fatal tells the program that this member must stop.
func (rb *rollbackTracker) fatal(err error) {
	if rb.cfg.OnFatal != nil {
		rb.cfg.OnFatal(err)
		return
	}
	rb.lg.Error("this member must stop", rb.idField(), zap.Error(err))
	select {
	case rb.errorC <- err:
	default:
	}
}

func rollbackText(v *engine.DiskEvent) string {
	who := fmt.Sprintf("member %s", v.Member)
	switch v.Kind {
	case engine.DiskWentBack:
		return (&RollbackState{Member: v.Member.String(), Previous: LogPosition(v.Had), Current: LogPosition(v.Has)}).String()
	case engine.DiskMended:
		if v.Took == 0 {
			return who + " was mended before this member heard of it"
		}
		return fmt.Sprintf("%s is mended, %.1f s after it came back", who, v.Took.Seconds())
	case engine.DiskHandover:
		return fmt.Sprintf("hands over to member %s, so that %s can catch up", v.Other, who)
	case engine.DiskStays:
		if v.Other == 0 {
			return fmt.Sprintf("stays leader although %s cannot catch up: no other voter is there", who)
		}
		return fmt.Sprintf("stays leader although %s cannot catch up: member %s lacks %d entries", who, v.Other, v.Lacks)
	case engine.DiskWaits:
		var missing []string
		for _, id := range v.Missing {
			missing = append(missing, "member "+id.String())
		}
		return fmt.Sprintf("%s promises nothing until it has heard %s: nobody else may know what it forgot", who, strings.Join(missing, " and "))
	}
	return fmt.Sprintf("%s cannot catch up while member %s leads, which is stock etcd or does not recover members: run etcdctl move-leader there", who, v.Other)
}

// states are those of this member and of its peers, Returns 0 for who never came back with less.
func (rb *rollbackTracker) states() (all []RollbackState) {
	ids := []fabric.MemberID{rb.self()}
	for _, p := range rb.peers.all() {
		ids = append(ids, p.member)
	}
	rb.driver.mu.Lock()
	defer rb.driver.mu.Unlock()
	for _, id := range ids {
		r := rb.byMember[id]
		r.Member = id.String()
		all = append(all, r)
	}
	return all
}

func (rb *rollbackTracker) stats() (all []metrics.Disk) {
	for _, r := range rb.states() {
		d := metrics.Disk{Member: r.Member, Returns: r.Count, Unmended: r.Count > 0 && !r.Recovered}
		if r.Previous.LastIndex > r.Current.LastIndex {
			d.Lost = r.Previous.LastIndex - r.Current.LastIndex
		}
		all = append(all, d)
	}
	return all
}
