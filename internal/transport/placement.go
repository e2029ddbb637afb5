package transport

import (
	"context"
	"log/slog"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/placement"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/raftdv/status"
)

// BeginTransferRequest must be called before the program asks raft for a transfer of leadership, and end when it
// has done so or has given up. No transfer that the transport decides on replaces the requested one. If
// byOperator is set, the successor is not replaced for placement.
func (t *Transport) BeginTransferRequest(ctx context.Context, successor uint64, byOperator bool) (end func()) {
	t.driver.input(func(e *engine.Engine, now endpoint.Instant) {
		e.Transfers.BeginRequest(now, fabric.MemberID(successor), byOperator)
	})

	// A transfer that was decided on earlier must reach raft first. The wait is bounded, because a message before it
	// may wait for the program.
	if drained := t.stepper.released.whenDrained(); drained != nil {
		ctx, cancel := context.WithTimeout(ctx, t.cfg.ElectionTimeout)
		defer cancel()
		chans.Await(ctx, drained)
	}

	return func() {
		t.driver.input(func(e *engine.Engine, now endpoint.Instant) { e.Transfers.EndRequest(now) })
	}
}

// TransferTimeLeft returns for how much longer the successor in a transfer of leadership may need for its election.
// It is 0 if this member knows of no transfer.
func (t *Transport) TransferTimeLeft() (left time.Duration) {
	t.driver.request(func(e *engine.Engine, now endpoint.Instant) {
		if arbiter := e.Arbiter(); arbiter != nil {
			left = max(arbiter.SuccessorDue()-now.Mono, 0)
		}
	})
	return left
}

// ShutdownSuccessors returns those of the given peers that may take over from a leader that shuts down, the best
// first. Equally good ones keep their order. raftStatus must be current.
func (t *Transport) ShutdownSuccessors(peers []fabric.MemberID, raftStatus *raft.Status) []fabric.MemberID {
	t.driver.mu.Lock()
	defer t.driver.mu.Unlock()
	return t.driver.engine.Successors.ForShutdown(peers, raftStatus)
}

// OperatorMayChoose reports whether an operator may transfer leadership to a member, which it may unless that
// member is unfit.
func (t *Transport) OperatorMayChoose(id fabric.MemberID) bool {
	t.driver.mu.Lock()
	defer t.driver.mu.Unlock()
	return t.driver.engine.Successors.OperatorMayChoose(id)
}

// A placementReporter reports where the leader is placed, and why.
type placementReporter struct {
	*env
	driver   *driver
	notifier *notifier

	moves uint64 // guarded by driver.mu
}

// handle reports a transfer that the engine has begun. The caller must hold driver.mu.
func (r *placementReporter) handle(m *engine.Move) {
	r.moves++
	r.notifier.post(func(time.Time) {
		r.lg.Info("transferring leadership to a member that is better placed", r.idField(),
			slog.String("successor", m.To.String()),
			slog.Int("priority", m.Own.Priority), slog.Int("successor-priority", m.Successor.Priority),
			slog.Duration("distance", m.Own.Distance), slog.Duration("successor-distance", m.Successor.Distance))
	})
}

var reasonNames = map[placement.Reason]status.LeaderReason{
	placement.Best:   status.LeaderIsBest,
	placement.Chosen: status.LeaderWasChosen,
	placement.Moving: status.LeaderIsMoving,
}

// describe returns nil if this member takes no part in placement. The caller must hold driver.mu.
func (r *placementReporter) describe() *status.Placement {
	e := r.driver.engine
	planner := e.Placement.Planner()
	if planner == nil {
		return nil
	}

	s := &status.Placement{
		Leader:    e.Arbiter().TrustedLeader(),
		Abstainer: e.Arbiter().Unranked(),
		Transfers: r.moves,
		Probation: milliseconds(planner.Probation()),
	}
	add := func(id fabric.MemberID, report placement.Report) {
		figures := status.LeaderFigures{Member: id, Priority: report.Priority}
		if report.Distance != placement.Unknown {
			figures.Distance = new(milliseconds(report.Distance))
		}
		s.Voters = append(s.Voters, figures)

		if id == s.Leader {
			s.Reason = reasonNames[report.Reason]
			s.Successor = report.Successor
		}
	}

	if e.Placement.IsVoter() {
		add(r.self(), planner.Report())
	}
	for _, p := range e.Placement.Peers() {
		if p.Voter && p.Reports {
			add(p.ID, p.Report)
		}
	}

	if s.Abstainer != 0 {
		s.Reason = status.LeaderIsNotPlaced
		s.Successor = 0
	}
	if e.Arbiter().State().Mode != election.On {
		s.Abstainer = 0 // The cause may be a stock voter.
	}
	return s
}
