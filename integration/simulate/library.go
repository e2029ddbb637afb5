package simulate

import (
	"math/rand/v2"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/groupcommit"
	"github.com/raftdv/dv/internal/core/wire"
)

// In a share of the seeds, the members run as a raftdv.Node does, and not as etcd-dv. They have no rafthttp, keep
// their proposals in order, and hold a leader's attempts for group commit. Their other features are those of the run.

// One in libraryShare of the seeds runs Nodes.
const libraryShare = 5

// isLibrarySeed reports whether the members of a run are Nodes. Attacks and scripted runs keep etcd-dv.
func (c *Config) isLibrarySeed() bool {
	return c.Seed%libraryShare == libraryShare-1 && c.Retries && c.attack == nil && c.hooks.schedule == nil
}

// maxRetryBytes returns the Nodes' limit on bytes. Half of the seeds have one, which only large puts reach.
func (c *Config) maxRetryBytes() uint64 { return c.Seed % 2 * (512 << 10) }

// libraryState is the state that a node has only as a Node.
type libraryState struct {
	inbox      []*engine.Call // the accepted calls that raft's loop has not taken yet
	inboxBytes uint64

	pacer     groupcommit.Pacer
	held      []*raftpb.Message // the attempts that wait to enter raft
	heldBytes uint64
	offered   time.Duration // when the present Ready began
	keptOut   int           // the attempts that were held then
	wakeAt    time.Duration // the pacer's deadline for which a timer was set
	yielding  bool          // raft's loop lets the callers run

	forwarded []engine.ForwardedProposal // the peers' proposals that wait after a stall
}

// yieldTime is how long raft's loop lets the callers run at a time.
const yieldTime = 100 * time.Microsecond

// enqueue reports whether a proposal is accepted, and puts it in the inbox if so. A leader's waits there for the end of
// the present Ready.
func (n *node) enqueue(p *proposal) bool {
	c := &engine.Call{Entry: p.entry, Deadline: n.m.clock() + callTimeout}
	if p.entry.GetType() == raftpb.EntryNormal {
		c.LimitedBytes = uint64(len(p.entry.Data))
	} else {
		c.Tag = p // The retry of a configuration change loses its place.
	}

	if c.LimitedBytes != 0 && !n.features.Queue.Admit(n.instant(), n.library.inboxBytes) {
		n.c.report.RefusedPuts++
		return false
	}
	n.library.inbox = append(n.library.inbox, c)
	n.library.inboxBytes += c.LimitedBytes
	if !n.leads {
		n.submit()
	}
	return true
}

// submit passes the calls in the inbox to the engine's queue, and attempts those that are due.
func (n *node) submit() {
	l := &n.library
	calls := l.inbox
	l.inbox = nil
	l.inboxBytes = 0
	for _, c := range calls {
		n.features.Queue.Add(n.instant(), c)
	}

	var unbound []*raftpb.Entry
	var frames []engine.Frame
	for c := n.eng.NextCall(n.instant()); c != nil; c = n.eng.NextCall(n.instant()) {
		n.countRetry(c.Reason)

		var own *raftpb.Message
		var bound bool
		own, frames, bound = n.eng.Propose(n.instant(), c.Entry, c.Deadline, c, frames)
		if !bound {
			unbound = append(unbound, c.Entry)
		} else if own != nil {
			n.hold(own)
		}
	}
	n.transmit(frames)

	for _, e := range unbound {
		n.proposeUnbound(e)
	}
}

// The simulated link keeps its order, but a real proposal can be late, because it takes another port or its datagram
// is lost. One in lateShare therefore takes up to maxLateness longer.
const (
	lateShare   = 16
	maxLateness = 10 * time.Millisecond
)

// sequence passes a forwarded proposal to the engine, which puts it in order.
func (n *node) sequence(from fabric.MemberID, m *raftpb.Message, h wire.ProposalHeader) {
	if n.c.lateRNG.IntN(lateShare) != 0 {
		n.eng.Sequence(n.instant(), from, m, h)
		return
	}

	n.sim.After(rand64(n.c.lateRNG, maxLateness), func() {
		n.eng.Sequence(n.instant(), from, m, h)
		n.settle()
	})
}

// forwarded passes a proposal that the engine has put in order to raft. After a stall it waits as in offerAttempt,
// and so do those behind it.
func (n *node) forwarded(f engine.ForwardedProposal) {
	l := &n.library
	l.forwarded = append(l.forwarded, f)
	if len(l.forwarded) > 1 {
		return
	}

	wait := n.features.WriteDelay.CaughtUp(n.instant()) - n.m.clock()
	n.sim.After(max(wait, 0), func() {
		for len(l.forwarded) > 0 {
			n.offer(l.forwarded[0].From, l.forwarded[0].Message)
			l.forwarded = l.forwarded[1:]
		}
		n.settle()
	})
}

// hold keeps an attempt from raft until release.
func (n *node) hold(m *raftpb.Message) {
	n.library.held = append(n.library.held, m)
	n.library.heldBytes += dataSize(m.Entries)
}

// release passes the calls in the inbox and the held attempts on to raft. It must precede any other proposal, and a
// request for a transfer.
func (n *node) release() {
	l := &n.library
	if len(l.inbox) > 0 {
		n.submit()
	}
	if h := n.c.cfg.hooks.release; h != nil {
		h(n, l.held)
	}

	for _, m := range l.held {
		_ = n.rn.Step(m)
		n.features.Retries.Stepped(m)
		n.c.checks.early.observe(n)
	}
	l.held = nil
	l.heldBytes = 0
}

// pace does what group commit asks for, and reports whether raft's loop may take a Ready.
func (n *node) pace() bool {
	l := &n.library
	if l.yielding {
		return false
	}

	if len(l.inbox) > 0 {
		n.submit()
	}
	backlog := groupcommit.Backlog{Count: len(l.held), Bytes: l.heldBytes}
	switch l.pacer.Next(n.m.clock(), backlog, n.rn.HasReady()) {
	case groupcommit.Append:
		n.release()
	case groupcommit.Hold:
		if due := l.pacer.Deadline(); len(l.held) > 0 && !n.rn.HasReady() && l.wakeAt != due {
			l.wakeAt = due
			n.sim.After(n.m.until(due), func() {
				l.wakeAt = 0
				n.settle()
			})
		}
	case groupcommit.Yield:
		l.yielding = true
		n.sim.After(yieldTime, func() {
			l.yielding = false
			n.settle()
		})
	}
	return !l.yielding
}

// advanced tells the pacer of a Ready that has been handled.
func (n *node) advanced(rd *raft.Ready) {
	l := &n.library
	d := groupcommit.Ready{
		MayHold:   n.leads,
		Took:      n.m.clock() - l.offered,
		Entries:   len(rd.Entries),
		Bytes:     dataSize(rd.Entries),
		Committed: len(rd.CommittedEntries),
		Commit:    n.applied,
		Held:      l.keptOut,
	}
	if k := len(rd.Entries); k > 0 {
		d.LastIndex = rd.Entries[k-1].GetIndex()
	}
	l.pacer.Advanced(n.m.clock(), d)
	n.c.report.HeldAttempts += d.Held
}

func dataSize(entries []*raftpb.Entry) (size uint64) {
	for _, e := range entries {
		size += uint64(len(e.GetData()))
	}
	return size
}

// A client waits for each result, so its calls cannot overtake each other. A program that relies on their order
// does not wait. It makes a run of up to maxRun calls at one member, with pauses of up to maxRunPause.
const (
	runEvery    = 150 * time.Millisecond // on average
	maxRun      = 16
	maxRunPause = 4 * time.Millisecond
	// One in changeShare of the calls in a run is a configuration change that changes nothing.
	changeShare = 200
)

// startRuns makes runs of calls until the clients stop.
func (cs *clients) startRuns() {
	rng := stream(cs.c.cfg.Seed, streamRuns)

	var begin func()
	begin = func() {
		if !cs.stopped {
			cs.continueRun(rng, cs.c.members[rng.IntN(len(cs.c.members))], 1+rng.IntN(maxRun))
			cs.c.net.After(time.Duration(rng.ExpFloat64()*float64(runEvery)), begin)
		}
	}
	begin()
}

// continueRun makes the remaining calls of a run at m.
func (cs *clients) continueRun(rng *rand.Rand, m *member, remaining int) {
	if remaining == 0 || !m.running() {
		return
	}

	if rng.IntN(changeShare) == 0 && m.node.options.Retries {
		m.node.proposeNoChange(cs.newBallast(m))
	} else {
		cs.sendBallast(m, commandLen)
	}
	cs.c.net.After(rand64(rng, maxRunPause), func() { cs.continueRun(rng, m, remaining-1) })
}

// proposeNoChange proposes a configuration change that raft ignores when it is applied.
func (n *node) proposeNoChange(call *call) {
	cmd := command{number: call.number, key: call.key}
	typ, data, err := raftpb.MarshalConfChange(&raftpb.ConfChangeV2{
		Changes: []*raftpb.ConfChangeSingle{{Type: raftpb.ConfChangeUpdateNode.Enum()}},
		Context: cmd.encode(commandLen),
	})
	n.must(err)

	n.enqueue(&proposal{call: call, entry: &raftpb.Entry{Type: typ.Enum(), Data: data}})
	n.settle()
}
