package engine

import (
	"time"

	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/order/viewchange"
)

const (
	// DefaultElectionTimeout is etcd's default.
	DefaultElectionTimeout = time.Second
	// MinElectionTimeout is the shortest raft election timeout with which an election that the arbiter
	// starts can finish before raft's own timer fires.
	MinElectionTimeout = 2 * (reach.SuspectAfter + HoldLimit)

	// BusyBeat is the heartbeat interval of link tracking and ordered delivery while they are busy.
	BusyBeat = 10 * time.Millisecond
	// OrderIdleBeat is the heartbeat interval of link tracking and ordered delivery in an idle
	// cluster. It is longer than idleBeat, so that the election heartbeats come first and make
	// these unnecessary.
	OrderIdleBeat = idleBeat * 6 / 5
	// idleBeat is the longest heartbeat interval of a member that no peer is waiting for. It is long
	// because every heartbeat wakes all peers. Such a member is suspected after three missed
	// heartbeats.
	idleBeat = 10 * reach.SuspectAfter / 3
	// HoldLimit is the longest time for which the arbiter withholds a received message from raft on a
	// fast network. Slow round trips and a schedule lengthen it.
	HoldLimit = 100 * time.Millisecond
	// ScheduledAttemptTimeout is the arbiter's AttemptTimeout with Timers.Scheduled. A vote may then wait for
	// several cycles behind its sender's entries. scheduledHold is the hold limit that goes with it.
	ScheduledAttemptTimeout = 80 * time.Millisecond
	scheduledHold           = 4 * HoldLimit
	// warmUp is the period after startup during which a member is slower to suspect its leader.
	warmUp = 3 * time.Second
)

// Timers holds the times that an operator can set.
type Timers struct {
	// ElectionTimeout is raft's election timeout. It is required.
	ElectionTimeout time.Duration
	// SuspectAfter is the minimum silence after which the leader is suspected, or 0 for the default.
	SuspectAfter time.Duration
	// Scheduled is true if the member's traffic has a priority, and may thus have only a slot of a schedule.
	Scheduled bool
}

// apply sets the timers of cfg, including those of cfg.Links and cfg.Elections unless these are nil.
func (t Timers) apply(cfg *Config) {
	cfg.WarmUp = warmUp
	cfg.RaftTimeout = t.ElectionTimeout

	cfg.Order.Detector = viewchange.DetectorConfig{SuspectAfter: reach.SuspectAfter}
	cfg.Order.Heartbeat = BusyBeat
	cfg.Order.IdleHeartbeat = OrderIdleBeat
	cfg.Order.IdleAfter = reach.WarmUpIdleAfter
	cfg.Order.StallAfter = t.ElectionTimeout

	if cfg.Links != nil {
		cfg.Links.SuspectAfter = reach.SuspectAfter
		cfg.Links.Heartbeat = BusyBeat
		cfg.Links.IdleHeartbeat = OrderIdleBeat
	}
	if cfg.Elections != nil {
		t.applyToElections(cfg.Elections)
	}
}

func (t Timers) applyToElections(cfg *election.Config) {
	cfg.SuspectAfter = reach.SuspectAfter
	cfg.Hold = HoldLimit
	cfg.IdleBeat = idleBeat
	cfg.LeaderTimeout = t.LeaderTimeout()
	cfg.StallAfter = t.ElectionTimeout
	cfg.ElectionTimeout = t.ElectionTimeout
	cfg.Backoff = t.ElectionTimeout

	// See MinElectionTimeout. Slow round trips can still raise the timeouts as far as on any other network.
	if t.Scheduled && t.ElectionTimeout >= 2*(reach.SuspectAfter+scheduledHold) {
		cfg.AttemptTimeout = ScheduledAttemptTimeout
		cfg.Hold = scheduledHold
		cfg.MaxHold = 2 * scheduledHold
	}
}

// LeaderTimeout returns the arbiter's LeaderTimeout. Unless SuspectAfter is set, an election timeout
// above etcd's default is taken to mean that the operator wants slower failure detection.
func (t Timers) LeaderTimeout() time.Duration {
	if t.SuspectAfter == 0 && t.ElectionTimeout > DefaultElectionTimeout {
		return t.ElectionTimeout
	}
	return min(t.SuspectAfter, t.ElectionTimeout)
}
