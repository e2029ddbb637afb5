package engine

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/datacheck"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/internal/core/placement"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// Health connects a health.Monitor to the rows and the arbiter. Its exported methods other than Due
// and Rank require Config.Health.
type Health struct {
	*env
	dataCheck *DataCheck
	transfers *Transfers
	monitor   *health.Monitor // nil without Config.Health
}

func newHealth(env *env, dataCheck *DataCheck, transfers *Transfers) *Health {
	h := &Health{env: env, dataCheck: dataCheck, transfers: transfers}
	if env.cfg.Health != nil {
		h.monitor = health.New(*env.cfg.Health, env.now)
	}
	return h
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
// one of the local raft. BeginTransfer passes over the peers that lag, are suspected or barred, or whose data is
// in doubt.
func (h *Health) BeginTransfer(now endpoint.Instant, status *raft.Status) (health.Transfer, bool) {
	h.begin(now)
	term := status.GetTerm()
	if status.RaftState != raft.StateLeader || status.LeadTransferee != 0 || h.transfers.isBusy(term) {
		return health.Transfer{}, false
	}

	compared := h.dataCheck.State().Peers
	transfer, ok := h.monitor.BeginTransfer(func(id fabric.MemberID) (health.Successor, bool) {
		s := health.Successor{Rank: h.Rank(id), Match: status.Progress[uint64(id)].Match}
		excluded := s.Rank.Condition == placement.Suspected || h.peers.isBarred(id) || isInDoubt(compared, id)
		return s, !excluded && health.CaughtUp(status, uint64(id))
	})
	if ok {
		h.transfers.start(ownTransfer{successor: transfer.To, term: term, abortAt: h.now + transfer.Patience})
	}
	return transfer, ok
}

// Rank returns the rank of a peer as a successor of this member. It does not know whether the peer lags.
func (h *Health) Rank(id fabric.MemberID) (rank placement.Rank) {
	if h.arbiter != nil {
		rank = h.arbiter.Rank(id)
	}
	if h.monitor != nil {
		rank.Condition = max(rank.Condition, h.monitor.Condition(id))
	}
	return rank
}

func isInDoubt(compared []datacheck.Peer, id fabric.MemberID) bool {
	return slices.ContainsFunc(compared, func(p datacheck.Peer) bool { return p.ID == id && p.Doubtful() })
}

func (h *Health) hasSymptoms() bool { return h.monitor != nil && h.monitor.Own().Symptoms != 0 }

// isAsHealthy reports whether a peer is going to stay, and has no fault that this member lacks.
func (h *Health) isAsHealthy(id fabric.MemberID) bool {
	if h.monitor == nil {
		return true
	}

	account, measured := h.monitor.Account(id)
	isWorse := account.Impaired != 0 || account.Symptoms&^h.monitor.Own().Symptoms != 0
	return measured && !account.Stopping && !isWorse
}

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
