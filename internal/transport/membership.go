package transport

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/transport/netstatus"
	"github.com/raftdv/dv/raftdv/status"
)

// Members is a cluster configuration that raft has applied. See Config.Members.
type Members struct {
	// Voters holds the voters of the current configuration, or of the incoming half of a joint one.
	Voters []fabric.MemberID
	// Outgoing holds the voters of the outgoing half of a joint configuration. A member may be in
	// both Voters and Outgoing.
	Outgoing []fabric.MemberID
	// Learners holds the members that replicate the log but do not vote.
	Learners []fabric.MemberID
	// Epoch identifies the configuration. It must increase with every change and be the same at all
	// members; the index of the entry that made the change is a suitable value. Zero means unknown.
	// Ordered delivery requires Epoch, but elections do not.
	Epoch uint64
	// Applied is a log index up to which the configuration includes all changes. Read the applied
	// index first and the configuration afterwards. Zero means unknown. Quorum reads, early commit
	// and leader confirmation require Applied.
	Applied uint64
	// Labels describes the members for the status. It may be nil, and must not be modified afterwards.
	Labels map[fabric.MemberID]Label
}

// A Label holds what operators know a member by.
type Label struct {
	Name       string
	ClientURLs []string
}

// MembersOf converts a configuration as returned by raft.Node.ApplyConfChange or stored in a
// snapshot. The caller sets Epoch and Applied.
func MembersOf(c *raftpb.ConfState) Members {
	m := election.MembersOf(c)
	return Members{Voters: m.Voters, Outgoing: m.Outgoing, Learners: m.Learners}
}

// internal converts m to the engine's type.
func (m Members) internal() election.Members {
	return election.Members{
		Voters:   m.Voters,
		Outgoing: m.Outgoing,
		Learners: m.Learners,
		Epoch:    m.Epoch,
		Applied:  m.Applied,
	}
}

// MinElectionTimeout is the shortest raft election timeout with which an election that the
// transport starts can finish before raft's own timer fires.
const MinElectionTimeout = engine.MinElectionTimeout

var (
	errNoMembers = errors.New("elections require the cluster membership: set Config.Members")
	errAlone     = errors.New(
		"this is the only member: the group membership protocol starts when a second one is added")
	errNoEpoch = errors.New("the version number (epoch) of the cluster configuration is unknown: " +
		"a new etcd member learns it when it catches up, and other programs must set Members.Epoch")
)

// membership polls Config.Members and passes the cluster configuration to the engine. It also
// decides whether the transport can choose election candidates, or must leave elections to raft.
type membership struct {
	*env
	peers     *peerSet
	driver    *driver
	elections *electionTracker
	orderer   *orderer
	health    *healthReporter
	wake      chan struct{} // asks run to refresh

	// refreshMu serializes refreshes, so that an older configuration cannot replace a newer one.
	refreshMu sync.Mutex

	// driver.mu guards the fields below.
	wanted  election.Mode // the configured mode
	mode    election.Mode // the arbiter's mode
	members election.Members
	refused error  // why the arbiter rejected the configuration, or nil
	reason  string // why arbitrated elections are off although they are configured
}

// MembersChanged makes the transport call Config.Members now instead of at its next poll.
func (t *Transport) MembersChanged() { t.membership.refreshSoon() }

// refreshSoon asks run to refresh the configuration without waiting for the next tick.
func (s *membership) refreshSoon() { chans.Signal(s.wake) }

// run refreshes the configuration until the transport stops. It has its own goroutine because
// Config.Members may block, and that must not delay the engine's timers.
func (s *membership) run(ticks <-chan time.Time) {
	for {
		select {
		case <-ticks:
		case <-s.wake:
		case <-s.ctx.Done():
			return
		}
		s.refresh()
	}
}

// refresh calls Config.Members, checks whether all voters can take part in elections, and updates
// the engine.
func (s *membership) refresh() {
	s.refreshMu.Lock()
	defer s.refreshMu.Unlock()

	members := s.cfg.Members() // Call the program without holding driver.mu.
	m := members.internal()
	stock := s.unsupportedVoter(&m)
	m.Stock = stock != ""
	s.orderer.configure(&m)
	network := s.driver.measureNetwork()

	// A faulty voter could otherwise turn the arbiter off by claiming to be stock. Leader confirmation must
	// still allow for that claim being true.
	if s.excludesStock() && s.knowsVoters(&m) {
		stock = ""
	}
	arbitrated := m
	arbitrated.Stock = stock != ""

	var log func()
	s.driver.input(func(e *engine.Engine, now endpoint.Instant) {
		s.driver.network = network
		s.health.labels = members.Labels
		s.health.joint = len(members.Outgoing) > 0
		e.Configured(now, m) // The applied index advances even while the members stay the same.
		s.applyMembers(e, now, arbitrated)
		tooFast := s.applyMode(e, now)
		log = s.explain(cmp.Or(tooFast, netstatus.ErrorText(s.refused), stock))
	})
	log()
}

// excludesStock reports whether the operator has declared that no member runs stock etcd.
func (e *env) excludesStock() bool {
	return e.inEtcd() && e.cfg.RequireFabric
}

// knowsVoters reports whether there are voters, and all of them but this member are peers.
func (s *membership) knowsVoters(m *election.Members) bool {
	isUnknown := func(id fabric.MemberID) bool {
		return id != s.self() && s.peers.get(types.ID(id)) == nil
	}
	return len(m.Voters) > 0 && !slices.ContainsFunc(slices.Concat(m.Voters, m.Outgoing), isUnknown)
}

// applyMembers passes a changed configuration to the arbiter. The caller must hold driver.mu.
func (s *membership) applyMembers(e *engine.Engine, now endpoint.Instant, m election.Members) {
	if sameMembers(&m, &s.members) {
		return
	}

	if m.Stock != s.members.Stock {
		s.elections.record.reset()
	}
	s.members = m
	s.elections.record.forget(&m)
	s.refused = e.SetMembers(now, m)
}

// applyMode puts the arbiter into the wanted mode, or turns it off and returns the reason. The caller
// must hold driver.mu.
func (s *membership) applyMode(e *engine.Engine, now endpoint.Instant) (whyOff string) {
	mode := s.wanted
	if s.cfg.ElectionTimeout < MinElectionTimeout && mode != election.Off {
		mode = election.Off
		whyOff = fmt.Sprintf("raft's election timeout %v is below %v, so raft would start its own elections first",
			s.cfg.ElectionTimeout, MinElectionTimeout)
	}

	if s.mode != mode {
		s.mode = mode
		s.elections.record.reset() // Events seen in the old mode do not belong to the next election.
		e.SetMode(now, mode)
	}
	return whyOff
}

// explain records why the transport leaves elections to raft. It returns a function that logs the
// reason if it has changed. The caller must hold driver.mu, and must call the function after
// releasing it, because logging may block.
func (s *membership) explain(why string) (log func()) {
	if s.wanted == election.Off {
		why = ""
	}
	if why == s.reason {
		return func() {}
	}

	s.reason = why
	wanted := s.wanted
	return func() {
		if why != "" {
			s.lg.Info("fast elections are disabled, so raft uses its own timers",
				s.idField(), slog.String("reason", why))
		} else {
			s.lg.Info("fast elections are enabled", s.idField(), slog.String("mode", wanted.String()))
		}
	}
}

func sameMembers(a, b *election.Members) bool {
	if a.Stock != b.Stock || a.Epoch != b.Epoch {
		return false
	}
	return slices.Equal(a.Voters, b.Voters) &&
		slices.Equal(a.Outgoing, b.Outgoing) &&
		slices.Equal(a.Learners, b.Learners)
}

// SetElections changes this member's election mode to "off", "observe" or "on" until the next start. It
// returns an error if the mode is unknown, or if it is not "off" and Config.Members is nil.
func (t *Transport) SetElections(mode string) error { return t.membership.setMode(mode) }

// setMode implements Transport.SetElections.
func (s *membership) setMode(mode string) error {
	m, err := election.ParseMode(mode)
	switch {
	case err != nil:
		return err
	case s.cfg.Members == nil && m != election.Off:
		return errNoMembers
	case s.cfg.Members == nil:
		return nil // There is no arbiter to turn off.
	}

	s.driver.mu.Lock()
	was := s.wanted
	s.wanted = m
	s.driver.mu.Unlock()

	if was != m {
		s.lg.Info("election mode changed", s.idField(),
			slog.String("from", was.String()), slog.String("to", m.String()))
	}
	s.refresh()
	return nil
}

// describeElections returns the status of elections, which is nil without an arbiter, and the state from which
// it is derived. The caller must hold driver.mu.
func (s *membership) describeElections() (*status.Elections, election.State) {
	if s.cfg.Members == nil {
		return nil, election.State{}
	}

	a := s.driver.engine.Arbiter().State()
	r := &s.elections.record
	elections := &status.Elections{
		Mode:               a.Mode.String(),
		ConfiguredMode:     s.wanted.String(),
		ModeReason:         s.reason,
		Term:               a.Term,
		LeaderOrCandidate:  a.Claimant,
		HasLeader:          a.Leads,
		Suspected:          a.Suspects,
		InProgress:         a.Electing,
		AbstainReason:      a.Abstains,
		HeldMessages:       a.Held,
		LeaderSuspectAfter: milliseconds(a.LeaderSuspectAfter),
		Elections:          r.ended,
		FalseSuspicions:    r.counts[eventCount{kind: election.EventFalseSuspicion}],
		Last:               r.last,
	}
	if c := a.Caution; c.Tolerance > 0 {
		elections.Caution = &status.Caution{
			Tolerance: milliseconds(c.Tolerance),
			Member:    c.Member,
			Pause:     milliseconds(c.Pause),
			Remaining: milliseconds(c.Remaining),
		}
	}
	if x := a.FalseExit; x.Remaining > 0 {
		elections.FalseExit = &status.FalseExit{Member: x.Member, Remaining: milliseconds(x.Remaining)}
	}
	return elections, a
}

// describeSuspicions fills in what the arbiter knows of each peer.
func describeSuspicions(peers []status.Peer, a *election.State) {
	byID := map[fabric.MemberID]election.PeerState{}
	for _, p := range a.Peers {
		byID[p.ID] = p
	}
	for i := range peers {
		if p, ok := byID[peers[i].Member]; ok {
			// Report the peer as suspected only in the election modes "on" and "observe". In mode
			// "off" a peer may run unmodified etcd, which can be silent while it is healthy.
			if a.Mode != election.Off {
				peers[i].Suspected = p.Suspected
				peers[i].SuspectAfter = milliseconds(p.SuspectAfter)
			}
			peers[i].Disruptive = p.Disruptive
			peers[i].ElectionMode = p.Mode.String()
		}
	}
}
