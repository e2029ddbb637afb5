package simulate

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/internal/core/election"
)

// labElections counts the rounds and campaigns of a trial's elections.
type labElections struct {
	result *LabResult
	term   uint64 // of the latest leader

	// These sets hold the campaigns of the current election.
	begun     map[ballot]bool
	delivered map[ballot]bool
}

func newLabElections(result *LabResult, term uint64) labElections {
	return labElections{result: result, term: term, begun: map[ballot]bool{}, delivered: map[ballot]bool{}}
}

// note adds the campaign of a vote request to a set, unless a later one has been won.
func (e *labElections) note(set map[ballot]bool, request *raftpb.Message) {
	if request.GetTerm() > e.term {
		set[ballot{voter: request.GetFrom(), term: request.GetTerm()}] = true
	}
}

// close adds the current election to the result.
func (e *labElections) close(won bool) {
	terms := map[uint64]bool{}
	for campaign := range e.delivered {
		terms[campaign.term] = true
	}
	rounds := len(terms)

	r := e.result
	r.Rounds = max(r.Rounds, rounds)
	r.DeliveredCampaigns = max(r.DeliveredCampaigns, len(e.delivered))
	r.Campaigns = max(r.Campaigns, len(e.begun))

	if won {
		r.Elections++
		rounds--
	}
	r.SplitVotes += max(rounds, 0)

	clear(e.delivered)
	clear(e.begun)
}

// emitted records that raft produced a message.
func (t *labTrial) emitted(n *node, m *raftpb.Message) {
	if !t.started() {
		return
	}

	isVote := m.GetType() == raftpb.MsgVote
	startsElection := m.GetType() == raftpb.MsgPreVote || (isVote && !t.PreVote)
	if startsElection && n.eng.Arbiter() == nil {
		t.faults.reached(n, timeline.AtSuspicion, timeline.AtEndorsement, timeline.AtNomination)
	}
	if isVote {
		t.elections.note(t.elections.begun, m)
		t.faults.reached(n, timeline.AtCampaign)
	}
}

// stepped records that a vote request is passed to raft.
func (t *labTrial) stepped(request *raftpb.Message) {
	if t.started() {
		t.elections.note(t.elections.delivered, request)
	}
}

// received records that a message has arrived, through ordered delivery or directly. t may be nil.
func (t *labTrial) received(m *raftpb.Message, ordered bool) {
	if t == nil || !t.started() || !isOrderedKind(m) {
		return
	}

	t.result.Orderable++
	if ordered {
		t.result.Ordered++
	}
}

// elected records that n became the leader.
func (t *labTrial) elected(n *node) {
	if !t.started() || n.term <= t.elections.term {
		return
	}

	t.elections.close(true)
	t.elections.term = n.term
	if t.result.TimeToLeader < 0 && t.faults.first != timeline.Never {
		t.result.TimeToLeader = t.now() - t.faults.first
	}
	t.faults.reached(n, timeline.AtVictory)
}

// electionEvent maps an event of the arbiter to a phase.
func (t *labTrial) electionEvent(n *node, e *election.Event) {
	switch {
	case !t.started():
	case e.Kind == election.EventSuspected:
		t.faults.reached(n, timeline.AtSuspicion)
	case e.Kind == election.EventEndorsed && e.Member == n.m.id:
		t.faults.reached(n, timeline.AtEndorsement)
	case e.Kind == election.EventNominated:
		t.faults.reached(n, timeline.AtNomination)
	}
}
