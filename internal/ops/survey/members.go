package survey

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

// No member reports these causes. They follow from a comparison of the members.
const (
	// Behind means that the member runs, but does not keep up with the leader.
	Behind status.Cause = "behind"
	// Unconfirmed means that the member may work, but nothing shows that it does.
	Unconfirmed status.Cause = "unconfirmed"
)

// A Member is what is known about one member. Its health is its own account, or else that of a peer, with
// the corrections that follow from the other answers.
type Member struct {
	status.MemberHealth
	// Reason is the observation behind the cause.
	Reason string `json:"reason,omitempty"`
	// Works is set if the member is known to store and apply entries.
	Works bool `json:"works"`

	// Endpoint is where the member has answered, or should have. Err says why it has not.
	Endpoint string `json:"-"`
	Err      error  `json:"-"`
	// Running is set if the member has answered, or some peer hears it.
	Running bool `json:"-"`
	// These parts of the member's answers may be nil.
	State   *status.Member     `json:"-"`
	Status  *pb.StatusResponse `json:"-"`
	Metrics Metrics            `json:"-"`

	peerURLs []string
	overdue  bool // only Evidence.Due shows that the member is behind
	dissents bool // the member is behind because it names another leader, or none
}

// Member returns the member with the given ID, or nil.
func (a *Assessment) Member(id fabric.MemberID) *Member {
	for _, m := range a.Members {
		if m.Member == id {
			return m
		}
	}
	return nil
}

// Follows returns the member's leader, or zero if it has none. It returns false if the member has not said.
func (m *Member) Follows() (leader fabric.MemberID, ok bool) {
	switch {
	case m.Status != nil:
		return fabric.MemberID(m.Status.GetLeader()), true
	case m.State != nil:
		return m.State.Health.Leader, true
	}
	return 0, false
}

// Has reports whether a problem concerns the member, alone or with others.
func (m *Member) Has(p *Problem) bool {
	isReporter := slices.Contains(p.scope.reporters, m.Member)
	switch {
	case p.Member != 0:
		return p.Member == m.Member
	case p.scope.alarm:
		return slices.Contains(p.scope.alarmed, m.Member)
	case p.Kind == KindOrder:
		return isReporter
	case p.Kind == KindFinding:
		return isReporter && m.Cause == status.DamagedData // Other reporters are mere witnesses.
	}
	return slices.Contains(p.scope.links, m.Member)
}

// IsStock reports whether the member has answered as stock etcd does. So does one with --dv-mode=off.
func (m *Member) IsStock() bool { return m.Err == nil && m.State == nil && m.Unmeasured }

var errNoURL = errors.New("no advertised client URL leads to it from here: add one to --endpoints")

// setMembers creates the members, and gives each its answers.
func (a *Assessment) setMembers(roster []status.MemberHealth) {
	for _, listed := range roster {
		if a.Member(listed.Member) != nil {
			continue
		}

		m := &Member{MemberHealth: listed, Err: errNoURL}
		m.Unmeasured = true
		a.Members = append(a.Members, m)
		if !m.Learner {
			a.Voters++
		}
	}
	slices.SortFunc(a.Members, func(x, y *Member) int {
		return cmp.Or(cmp.Compare(x.Name, y.Name), cmp.Compare(x.Member, y.Member))
	})

	for i := range a.evidence.Answers {
		a.distribute(&a.evidence.Answers[i])
	}
}

// distribute gives each part of an answer to the member that it names. A member may have separate URLs for
// gRPC and metrics, and the URL of a proxy leads to several members.
func (a *Assessment) distribute(answer *Answer) {
	state := answer.state()

	for _, listed := range answer.List.GetMembers() {
		if m := a.Member(fabric.MemberID(listed.GetID())); m != nil {
			m.peerURLs = listed.GetPeerURLs()
		}
	}

	for _, m := range a.Members {
		isOwn := func(h *pb.ResponseHeader) bool { return h != nil && fabric.MemberID(h.GetMemberId()) == m.Member }
		answered := isOwn(answer.List.GetHeader())
		if state != nil && state.Member == m.Member {
			m.State = state
			answered = true
		}
		if answer.Metrics.areOf(m.Member) {
			m.Metrics = answer.Metrics
			answered = true
		}

		// Probes go to the endpoint that has given the status. The member's own URL is better than a proxy's.
		isAdvertised := slices.Contains(m.ClientURLs, answer.Endpoint)
		if isOwn(answer.Status.GetHeader()) && (m.Status == nil || isAdvertised) {
			m.Status = answer.Status
			m.Endpoint = answer.Endpoint
			answered = true
		}

		failedHere := isAdvertised && answer.Err != nil
		if m.Err != nil && (answered || failedHere) {
			m.Endpoint = answer.Endpoint
			m.Err = answer.Err
		}
	}
}

// judgeMembers sets the leader and the health of all members. Each step uses the results of those before it.
func (a *Assessment) judgeMembers() {
	a.findLeader()
	for _, m := range a.Members {
		a.takeAccount(m)
		stillHears := func(witness *Member) bool { return !witness.hasJustLost(m) }
		m.Running = m.Err == nil || slices.ContainsFunc(a.witnesses(m, heard), stillHears)
		m.RefusesClients = m.RefusesClients || (m.Running && a.isUnfit(m.Member))
	}
	for _, m := range a.Members {
		a.judgeContact(m)
	}

	// The survivors of a majority are cut off too, but through no fault of their own.
	majorityIsDown := len(a.voters(isUnreachable)) > a.Voters-a.quorum()
	for _, m := range a.Members {
		if majorityIsDown && m.Cause == status.CutOff {
			m.blame("", "")
		}
	}

	// Followers keep naming a leader until they notice that it is gone.
	if leader := a.Member(a.Leader); leader == nil || leader.OutOfContact() || majorityIsDown {
		a.Leader = 0
	} else {
		a.committed = a.commitIndex(leader)
	}

	for _, m := range a.Members {
		a.judgeProgress(m)
		a.judgeLoss(m)
	}
	a.Working = len(a.voters(func(m *Member) bool { return m.Works }))
}

// hasJustLost reports whether m knows that another member has failed, although its account of that member does not
// say so yet. A suspicion alone is too often false, but not if the connection has ended too, or if a majority has
// replaced that member as the leader.
func (m *Member) hasJustLost(other *Member) bool {
	p := m.Peer(other)
	if p == nil || !p.Suspected {
		return false
	}

	e := m.State.Elections
	wasReplaced := e != nil && e.Last != nil && e.Last.Term == e.Term && e.Last.Previous == other.Member
	return p.ActiveSince == nil || wasReplaced
}

// MayShowHalfAChange reports whether a may differ from the previous assessment only because the members have
// answered at different moments of a change of leader. Asking again a moment later tells.
func (a *Assessment) MayShowHalfAChange(before *Assessment) bool {
	leader := a.Member(a.Leader)
	if leader == nil {
		old := a.Member(before.Leader)
		return old != nil && old.Replicates() && a.Working >= a.quorum()
	}

	// The parts of one member's answer are from different moments too.
	if s := leader.State; s != nil && s.Health.Term == before.Term && a.Term > before.Term {
		return before.Leader != 0
	}
	return slices.ContainsFunc(a.Members, func(m *Member) bool {
		earlier := before.Member(m.Member)
		return m.dissents && earlier != nil && earlier.Works
	})
}

// commitIndex prefers the leader's word, so that one follower cannot make all others seem to be behind.
func (a *Assessment) commitIndex(leader *Member) (index uint64) {
	if leader.Status != nil {
		return leader.Status.GetRaftIndex()
	}
	for _, m := range a.Members {
		index = max(index, m.Status.GetRaftIndex(), m.Applied)
	}
	return index
}

// IsUnstarted reports whether an etcd member has been added, but has never run.
func (a *Assessment) IsUnstarted(m *Member) bool { return m.Name == "" && !a.nodes }

func isUnreachable(m *Member) bool { return m.Cause == status.Unreachable }

// OutOfContact reports whether the member is unreachable or cut off.
func (m *Member) OutOfContact() bool { return isUnreachable(m) || m.Cause == status.CutOff }

// blame replaces the member's own account of its cause.
func (m *Member) blame(cause status.Cause, reason string) {
	m.Cause = cause
	m.Reason = Clip(reason, MaxText)
	m.Impaired = cause != ""
}

// findLeader selects the leader of the highest term that has one, unless that member has stepped down. A
// member that is cut off may be in a higher term without a leader.
func (a *Assessment) findLeader() {
	consider := func(term uint64, leader fabric.MemberID) {
		if leader != 0 && (a.Leader == 0 || term > a.Term) {
			a.Leader = leader
			a.Term = term
		} else if a.Leader == 0 {
			a.Term = max(a.Term, term)
		}
	}
	for _, m := range a.Members {
		consider(m.Status.GetRaftTerm(), fabric.MemberID(m.Status.GetLeader()))

		// A disruptive member may pretend to lead a higher term.
		if m.State != nil && len(a.witnessesOfDisruption(m)) == 0 {
			consider(m.State.Health.Term, m.State.Health.Leader)
		}
	}

	// etcd's status has the term of the last applied entry, so the member may know a newer leader.
	if m := a.Member(a.Leader); m != nil {
		if leader, ok := m.Follows(); ok {
			a.Leader = leader
		}
	}
}

// takeAccount sets the health of m to its own account, or else to the newest one that a peer has received.
func (a *Assessment) takeAccount(m *Member) {
	best, found := accountOf(m.State, m.Member)
	if !found {
		for _, witness := range a.witnesses(m, heard) {
			account, ok := accountOf(witness.State, m.Member)
			if ok && !account.Unmeasured && account.Applied >= best.Applied {
				best = account
				found = true
			}
		}
	}

	if found {
		best.Name = m.Name
		best.ClientURLs = m.ClientURLs
		best.Learner = m.Learner
		best.Cause = status.Cause(Clip(string(best.Cause), MaxName))
		best.LossyPeerName = ""
		if peer := a.Member(best.LossyPeer); peer != nil {
			best.LossyPeerName = peer.Name
		}
		m.MemberHealth = best
		m.Reason = Clip(best.Detail(), MaxText)
	}
	m.Applied = max(m.Applied, m.Status.GetRaftAppliedIndex())
}

// judgeContact decides whether m has lost contact with its peers. If only one of several peers says so, the
// fault may just as well be that of their link.
func (a *Assessment) judgeContact(m *Member) {
	peers := a.membersWhere(func(p *Member) bool { return p != m && p.Running })
	if m.Running {
		hasLink := slices.ContainsFunc(peers, func(p *Member) bool { return a.Link(m, p) != Cut })
		if len(peers) > 1 && !hasLink && m.Cause != status.CutOff {
			m.blame(status.CutOff, "it has no link with any other member")
		}
		return
	}

	deaf := a.membersWhere(func(w *Member) bool { return w != m && (w.hears(m) == unheard || w.hasJustLost(m)) })
	switch {
	case a.IsUnstarted(m):
		m.blame(status.Unreachable, fmt.Sprintf("it was added with the peer URLs %v, but has not started", m.peerURLs))
	case errors.Is(m.Err, ErrOtherCluster) && len(deaf) > 0:
		m.blame(status.Unreachable, "another cluster answers at its client URL: check its flags and data directory")
	case len(deaf) > 1, len(deaf) == len(peers), a.Leader == 0:
		m.blame(status.Unreachable, "it is down or cut off")
	case len(deaf) == 1:
		m.blame(Unconfirmed, fmt.Sprintf("it does not answer here, and its link with %s is down", deaf[0].Label()))
	default:
		m.blame(Unconfirmed, "it does not answer here")
	}
}

// judgeProgress decides whether m keeps up with the leader. Its own lag does not tell, because a member
// that accepts no entries does not learn that they are committed either.
func (a *Assessment) judgeProgress(m *Member) {
	// Under heavy load all members may apply late. Those that complete a probe work nevertheless.
	probeErr, probed := a.evidence.Probes[m.Member]
	isOnlyBusy := m.Cause == status.ApplyStalled && probed && probeErr == nil

	cause, reason := a.progressOf(m)
	m.Works = (m.KeepsUp() || isOnlyBusy) && m.Cause != Unconfirmed && cause == ""
	if m.Cause == "" && cause != "" {
		m.blame(cause, reason)
	}

	mayNotKnow := m.Unmeasured || !m.Works
	if mayNotKnow && m.HasProgress() && m.Applied < a.committed {
		m.Lag = max(m.Lag, a.committed-m.Applied)
	}
}

// HasProgress reports whether Applied and Lag are known.
func (m *Member) HasProgress() bool { return !m.Unmeasured || m.Status != nil }

func (a *Assessment) progressOf(m *Member) (_ status.Cause, reason string) {
	probeErr, probed := a.evidence.Probes[m.Member]
	leader, namesLeader := m.Follows()

	switch {
	case m.Stopping:
		return Unconfirmed, "it is shutting down"
	case probeErr != nil && anySucceeded(a.evidence.Probes):
		return Behind, "a write through it failed: " + probeErr.Error()
	case !m.HasProgress() && m.Err != nil:
		return Unconfirmed, "it does not answer here, and its peers do not know its health"
	case !m.HasProgress():
		return Unconfirmed, "it runs but gives no status, as when its disk hangs or it defragments"
	case a.Leader == 0:
		return "", ""
	case namesLeader && leader != a.Leader:
		m.dissents = true
		return Behind, "it does not follow the leader"
	case !probed && m.KeepsUp() && m.Applied < a.evidence.Due:
		m.overdue = true
		return Behind, "it does not apply what the leader has committed"
	}
	return "", ""
}

// Advice returns the first thing to do about the member's cause. It is empty for an unknown cause.
func (m *Member) Advice() string {
	switch m.Cause {
	case Behind:
		return "Check the member's disk, its link with the leader, and its log. If its lag is falling, wait."
	case Unconfirmed:
		return "Check the member and its disk, and pass a client URL that reaches it from here."
	}
	return m.Cause.Advice()
}
