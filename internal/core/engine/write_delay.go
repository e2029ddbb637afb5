package engine

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// A WriteDelay delays this member's proposals while they are likely to be lost: after its start, and
// after a stall.
//
// A new process delays its proposals until it has accepted an append or a snapshot. A proposal that
// is committed before the leader creates the snapshot arrives inside the snapshot and not as an
// entry, so its proposer is never notified. etcd's first proposal publishes the member's name, and
// etcd serves no clients until it is applied. Without the delay, joining members often became ready
// only when etcd retried after 7 seconds.
type WriteDelay struct {
	*env
	over  bool          // the initial delay is over
	until time.Duration // when the initial delay ends at the latest
	// leader is the leader that knows this member's log position, or 0. It may so far be reachable
	// only through rafthttp.
	leader fabric.MemberID
}

// maxFirstAppend is the longest time for which a new process delays its proposals.
const maxFirstAppend = time.Minute

// maxFirstLink is the longest time for which a new process delays its proposals to wait for a
// connection to the leader other than rafthttp, once the leader knows its log position.
const maxFirstLink = 500 * time.Millisecond

func newWriteDelay(env *env) *WriteDelay {
	// Without an arbiter the voters are unknown, so proposals are not delayed.
	return &WriteDelay{env: env, over: env.arbiter == nil, until: env.now + maxFirstAppend}
}

func (d *WriteDelay) setMembers(m *election.Members) {
	isOther := func(id fabric.MemberID) bool { return id != d.cfg.Self }
	othersVote := slices.ContainsFunc(m.Voters, isOther) || slices.ContainsFunc(m.Outgoing, isOther)

	// The only voter has no other leader to wait for.
	if len(m.Voters) > 0 && !othersVote {
		d.over = true
	}
}

func (d *WriteDelay) received(m *raftpb.Message) {
	// With a nonzero commit index, the leader knows part of this member's log and may send no append.
	// As with rafthttp, this includes a restarted member that needs a snapshot because the leader has
	// compacted its log. Its first proposal usually arrives after the snapshot was created.
	if m.GetType() == raftpb.MsgHeartbeat && m.GetCommit() > 0 {
		d.follow(sender(m))
	}
}

func (d *WriteDelay) sent(msgs []*raftpb.Message) {
	for _, m := range msgs {
		switch {
		case m.GetTo() == 0:
			// The application has dropped the message.
		case m.GetType() == raftpb.MsgApp:
			// This member is the leader.
			d.over = true
		case isAck(m) && m.GetIndex() > 0:
			d.follow(addressee(m))
		}
	}
}

// follow records that leader knows this member's log position.
func (d *WriteDelay) follow(leader fabric.MemberID) {
	d.leader = leader
	d.until = min(d.until, d.now+maxFirstLink)
}

// MayPropose reports whether the initial delay of proposals is over. The delay lasts until the
// leader knows this member's log position, and then briefly until a fabric reaches the leader.
func (d *WriteDelay) MayPropose() bool {
	if !d.over {
		d.over = d.now >= d.until || (d.leader != 0 && !d.awaitsRoute())
	}
	return d.over
}

// awaitsRoute reports whether a route to the leader is worth waiting for. During the handshake the
// leader may refuse a proposal that is posted over rafthttp, and that proposal would not be resent.
func (d *WriteDelay) awaitsRoute() bool {
	p := d.peers.get(d.leader)
	if p == nil || p.hasRoute() {
		return false
	}
	return !p.featuresKnown || p.features.Native
}

// CaughtUp returns the time by which this member will have processed the input that arrived while
// it was stalled. Proposals made before that time may be lost. The result is 0 if there is no need
// to wait.
func (d *WriteDelay) CaughtUp(now endpoint.Instant) time.Duration {
	d.begin(now)

	// Without peers, no other member can have become the leader.
	if len(d.peers.all) == 0 || d.stall.proposeAt <= d.now {
		return 0
	}
	return d.stall.proposeAt
}

// A leader whose process stalls, for example during a VM migration or for lack of CPU, is replaced
// within reach.SuspectAfter and does not know that when it resumes. Entries that it appends before it
// finds out are lost, and their clients wait for seconds. Raft's own elections outlast most such
// stalls, so with stock etcd those clients would wait only for the stall. A member that has stalled
// therefore processes the input queued on its sockets before it accepts proposals. If it is no
// longer the leader, raft then forwards them to the new one.
const (
	// stallThreshold is how late an input must be to count as a stall. Together with one heartbeat
	// interval, it is the delay after which peers may suspect the leader.
	stallThreshold = reach.SuspectAfter * 2 / 3
	// maxCatchUp limits the delay of proposals after a stall, which otherwise equals the length of
	// the stall.
	maxCatchUp = reach.SuspectAfter
)

// toleratedStall returns how long this member can stall without being replaced as the leader, if the
// leader timeout is raised, and otherwise 0. A leader under a CPU quota has short stalls all the time, and
// would delay most proposals for no benefit. cfg.Elections must not be nil.
func toleratedStall(cfg *Config) time.Duration {
	// The peers' timeouts decide, and they can be shorter while the setting is being changed. Only a
	// member that retries lost proposals can afford to assume that they equal its own.
	if cfg.ProposalID == nil {
		return 0
	}

	// As in stallThreshold, a third is left for the heartbeat interval that preceded the stall.
	return cfg.Elections.LeaderTimeout * 2 / 3
}

// A stallRecovery knows until when this process catches up after a stall that the arbiter has measured.
type stallRecovery struct {
	tolerated time.Duration // a shorter stall delays no proposals; see toleratedStall

	caughtUpAt time.Duration // when the input that arrived during the last stall will be processed
	proposeAt  time.Duration // caughtUpAt of the last stall in which a leader could have been replaced
}

func (s *stallRecovery) input(now, late time.Duration) {
	if late < stallThreshold {
		return
	}

	s.caughtUpAt = now + min(late, maxCatchUp)
	if late >= s.tolerated {
		s.proposeAt = s.caughtUpAt
	}
}
