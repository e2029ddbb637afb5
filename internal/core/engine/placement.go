package engine

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/placement"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// Placement connects a placement.Planner to the arbiter, whose rows carry the reports, and begins the transfers
// that the planner asks for.
type Placement struct {
	*env
	health     *Health
	successors *Successors
	transfers  *Transfers
	planner    *placement.Planner // nil without Config.Placement

	view        placement.View // as of the last update
	storedBytes uint64
}

// A Move is a transfer of leadership for placement.
type Move struct {
	To fabric.MemberID
	// Own and Successor are the ranks of this member and of To.
	Own       placement.Rank
	Successor placement.Rank
}

func newPlacement(env *env, health *Health, successors *Successors, transfers *Transfers) *Placement {
	p := &Placement{env: env, health: health, successors: successors, transfers: transfers}
	if env.cfg.Placement != nil {
		p.planner = placement.New(*env.cfg.Placement, env.now)
		env.arbiter.SetReport(p.planner.Report())
	}
	return p
}

// Planner returns the state machine, or nil without Config.Placement. The caller may only query it.
func (p *Placement) Planner() *placement.Planner { return p.planner }

// Peers returns the other members as of the planner's last update. It is valid until the next input.
func (p *Placement) Peers() []placement.Peer { return p.view.Peers }

// IsVoter reports whether this member was a voter at the planner's last update.
func (p *Placement) IsVoter() bool { return p.view.IsVoter }

// Sample records a smoothed round-trip time of the direct link to a peer. It ignores 0.
func (p *Placement) Sample(now endpoint.Instant, id fabric.MemberID, rtt time.Duration) {
	p.begin(now)
	if p.planner != nil && rtt > 0 && p.peers.get(id) != nil {
		p.planner.Sample(p.now, id, rtt)
	}
}

func (p *Placement) stored(entries []*raftpb.Entry) {
	for _, e := range entries {
		p.storedBytes += uint64(len(e.Data))
	}
}

func (p *Placement) removePeer(id fabric.MemberID) {
	if p.planner != nil {
		p.planner.Forget(id)
	}
}

func (p *Placement) deadline() time.Duration {
	if p.planner == nil {
		return never
	}
	return p.planner.Deadline()
}

func (p *Placement) advance() {
	if p.planner == nil || !p.planner.Due(p.now) {
		return
	}

	v := &p.view
	p.arbiter.Describe(v)
	v.StoredBytes = p.storedBytes
	v.HasSymptoms = p.health.hasSymptoms()
	if v.Term != 0 {
		v.Chosen = p.transfers.isChosen(v.Term)
		v.Busy = v.Busy || p.transfers.isBusy(v.Term)

		for i := range v.Peers {
			peer := &v.Peers[i]
			judged := p.successors.judge(forPlacement, peer.ID, nil)
			peer.Rank = judged.rank
			peer.Fit = !judged.refused
			peer.Match = judged.match
		}
	}

	successor, patience := p.planner.Update(p.now, v)
	p.arbiter.SetReport(p.planner.Report())
	if successor == 0 {
		return
	}

	i := slices.IndexFunc(v.Peers, func(peer placement.Peer) bool { return peer.ID == successor })
	move := &Move{To: successor, Own: p.arbiter.Rank(p.cfg.Self), Successor: v.Peers[i].Rank}
	p.out.Move = move
	p.transfers.start(ownTransfer{
		successor: successor,
		term:      v.Term,
		motive:    move.motive(),
		abortAt:   p.now + patience,
		unhurried: true,
	})
}

func (m *Move) motive() Motive {
	if m.Successor.Priority > m.Own.Priority {
		return Motive{Reason: ForPriority}
	}
	return Motive{Reason: ForDistance}
}
