package engine

import (
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// Health connects a health.Monitor to the rows and the arbiter. Its exported methods other than Due
// require Config.Health.
type Health struct {
	*env
	successors *Successors
	transfers  *Transfers
	monitor    *health.Monitor // nil without Config.Health
}

// Due reports whether the caller must call Update before Engine.Advance.
func (h *Health) Due(now endpoint.Instant) bool { return h.monitor != nil && h.monitor.Due(now.Mono) }

// Update takes this member's measurements.
func (h *Health) Update(now endpoint.Instant, local *health.Local) {
	h.begin(now)
	out := h.monitor.Update(h.now, local)
	h.outbox.broadcast = h.outbox.broadcast || out.Publish
	h.out.ProbeDisk = h.out.ProbeDisk || out.ProbeDisk
	h.out.HealthChanged = h.out.HealthChanged || out.Changed

	if h.arbiter != nil {
		h.arbiter.SetHealth(election.Health{
			CannotApply:   h.monitor.CannotApply(),
			ShouldNotLead: h.monitor.ShouldNotLead(),
		})
	}
}

// Monitor returns the state machine. The caller may only query it.
func (h *Health) Monitor() *health.Monitor { return h.monitor }

// BeginTransfer begins a transfer of leadership if [health.Monitor.BeginTransfer] says so. status is the current
// one of the local raft.
func (h *Health) BeginTransfer(now endpoint.Instant, status *raft.Status) (health.Transfer, bool) {
	h.begin(now)
	term := status.GetTerm()
	if status.RaftState != raft.StateLeader || status.LeadTransferee != 0 || h.transfers.isBusy(term) {
		return health.Transfer{}, false
	}

	transfer, ok := h.monitor.BeginTransfer(h.successors.choose(forHealth, h.peers.ids(), status))
	if ok {
		why := Motive{Reason: ForHealth, Cause: transfer.Cause}
		h.transfers.start(ownTransfer{successor: transfer.To, term: term, motive: why, abortAt: h.now + transfer.Patience})
	}
	return transfer, ok
}

func (h *Health) hasSymptoms() bool { return h.monitor != nil && h.monitor.Own().Symptoms != 0 }

func (h *Health) configured(m *election.Members) {
	if h.monitor != nil {
		h.monitor.SetMembers(m.Voters, m.Learners)
	}
}

func (h *Health) received(from fabric.MemberID, m *raftpb.Message) {
	if h.monitor != nil {
		leads := m.GetType() == raftpb.MsgHeartbeat || m.GetType() == raftpb.MsgApp
		h.monitor.Heard(h.now, from, leads)
	}
}

// observe counts any data as a sign of life. On a slow link, a peer's rows may be queued behind a frame.
func (h *Health) observe(p *peer, a reach.Activity) {
	if h.monitor != nil && !p.paused && a.Receiving(h.now) {
		h.monitor.Heard(h.now, p.id, false)
	}
}

func (h *Health) row(p *peer, row *fabric.Row) error {
	if h.monitor == nil || !p.reader.IsNewest(row) {
		return nil
	}
	if err := h.monitor.Row(h.now, row); err != nil {
		return wire.Refused(p.id, wire.RefusedRow, "invalid row, version %d: %w", row.Version, err)
	}
	return nil
}

// section returns this member's section of the row, or nil.
func (h *Health) section() []byte {
	if h.monitor == nil {
		return nil
	}
	return h.monitor.Section()
}

func (h *Health) published() {
	if h.monitor != nil {
		h.monitor.Published(h.now)
	}
}

func (h *Health) deadline() time.Duration {
	if h.monitor == nil {
		return never
	}
	return h.monitor.Deadline()
}
