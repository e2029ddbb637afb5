package raftdv

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/durable"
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
	return t.driver.m.RolledBack()
}

// fatal tells the program that this member must stop.
func (t *Transport) fatal(err error) {
	if t.cfg.OnFatal != nil {
		t.cfg.OnFatal(err)
		return
	}
	t.lg.Error("this member must stop", zap.String("local-member-id", t.ID.String()), zap.Error(err))
	select {
	case t.ErrorC <- err:
	default:
	}
}

// recall gives the engine what an earlier process knew of others, and how far the log goes.
func (g *driver) recall() {
	if file := g.t.cfg.PeerPositionsFile; file != "" {
		saved, err := os.ReadFile(file)
		if err == nil {
			err = g.m.Recall(saved)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			g.t.lg.Warn("what was known of other members' disks cannot be read: only running members know it now",
				zap.String("local-member-id", g.t.ID.String()), zap.String("file", file), zap.Error(err))
		}
	}
	if g.t.cfg.LogPosition != nil {
		g.m.Position(g.t.cfg.LogPosition())
		g.m.SetUnverified(g.now(), g.t.cfg.StateHandler != nil)
	}
}

// remember writes what is known of others for the next process.
func (g *driver) remember(b []byte) {
	if g.t.cfg.PeerPositionsFile == "" || b == nil {
		return
	}
	if err := durable.Write(g.t.cfg.PeerPositionsFile, b); err != nil {
		g.t.lg.Warn("what is known of other members' disks cannot be written", zap.String("local-member-id", g.t.ID.String()), zap.Error(err))
	}
}

// rememberLast does so when all else has ended.
func (g *driver) rememberLast() {
	g.mu.Lock()
	b := g.m.Memory()
	g.mu.Unlock()
	g.remember(b)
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

// diskKinds are the names of the engine's events, and how loud the log says them.
var diskKinds = map[engine.DiskEventKind]struct {
	name  string
	level zapcore.Level
}{
	engine.DiskWentBack: {"detected", zapcore.WarnLevel}, engine.DiskMended: {"recovered", zapcore.InfoLevel}, engine.DiskHandover: {"leader-transfer", zapcore.InfoLevel},
	engine.DiskStays: {"transfer-blocked", zapcore.WarnLevel}, engine.DiskWaits: {"waiting", zapcore.WarnLevel}, engine.DiskStock: {"leader-unsupported", zapcore.WarnLevel},
}

// disk notes what happened to a member's disk, and has it told; mu is held.
func (g *driver) disk(v *engine.DiskEvent) {
	r := g.record.disks[v.Member]
	switch text := diskText(v); v.Kind {
	case engine.DiskWentBack:
		r = RollbackState{Time: time.Now(), Previous: LogPosition(v.Had), Current: LogPosition(v.Has), Count: r.Count + 1}
	case engine.DiskMended:
		r.Recovered, r.BlockedReason = true, ""
	case engine.DiskHandover:
		r.BlockedReason = ""
	case engine.DiskStays, engine.DiskWaits, engine.DiskStock:
		r.BlockedReason = text
	}
	g.record.disks[v.Member] = r
	g.toTell(told{disk: v})
}

func (g *driver) tellDisk(o *told) {
	if v := o.disk; v.Kind == engine.DiskFatal {
		g.t.fatal(&RollbackError{Leader: types.ID(v.Other), Commit: v.Had.LastIndex, LastIndex: v.Has.LastIndex})
		return
	}
	kind, text := diskKinds[o.disk.Kind], diskText(o.disk)
	happened.add(Event{Time: o.at, Member: g.t.ID.String(), Peer: o.disk.Member.String(), Rollback: &RollbackEvent{kind.name, text}})
	g.t.lg.Log(kind.level, text, zap.String("local-member-id", g.t.ID.String()))
}

func diskText(v *engine.DiskEvent) string {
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

// diskReturns are those of this member and of its peers, Returns 0 for who never came back with less.
func (g *driver) diskReturns() (all []RollbackState) {
	ids := []fabric.MemberID{g.t.member()}
	for _, p := range g.t.peers.all() {
		ids = append(ids, p.member)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, id := range ids {
		r := g.record.disks[id]
		r.Member = id.String()
		all = append(all, r)
	}
	return all
}

func (g *driver) diskMetrics() (all []metrics.Disk) {
	for _, r := range g.diskReturns() {
		d := metrics.Disk{Member: r.Member, Returns: r.Count, Unmended: r.Count > 0 && !r.Recovered}
		if r.Previous.LastIndex > r.Current.LastIndex {
			d.Lost = r.Previous.LastIndex - r.Current.LastIndex
		}
		all = append(all, d)
	}
	return all
}
