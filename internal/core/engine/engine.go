package engine

import (
	"cmp"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// An Engine is the protocol state machine between one member's raft and its fabrics. It is not safe
// for concurrent use. The package documentation lists the duties of its caller.
//
// The engine itself only connects its features. Its methods are the inputs that concern several of
// them. A query or an input that concerns a single feature is a method of that feature. The
// features are never nil, and a disabled one ignores its inputs.
type Engine struct {
	*env

	Outbox *Outbox // rows and frames that wait for the ports

	WriteDelay *WriteDelay // delays this member's proposals after a start or a stall
	Proposals  *Proposals  // resends and deduplicates forwarded proposals
	Retries    *Retries    // finds the writes that are certainly lost
	Queue      *Queue      // keeps this member's proposals in order
	Confirmer  *Confirmer  // lets a majority confirm the leader
	Reads      *Reads      // serves linearizable reads
	Rollback   *Rollback   // detects rolled-back disks
	Audit      *Audit      // feeds the auditor
	DataCheck  *DataCheck  // compares the members' state machines
	Health     *Health     // judges this member's health
	Successors *Successors // decides who may take over the leadership
	Transfers  *Transfers  // transfers leadership
	Placement  *Placement  // decides which member should lead
	Order      *Order      // delivers raft's messages in one order

	rows      *rows          // raft's acks in the row
	flow      *flow          // appends in flight, and reports of lost messages
	positions *positions     // log positions, on which early and Reads are based
	early     *earlyCommit   // commits without waiting for the leader
	leaders   *leaders       // one leader for each term
	signer    *entrySigner   // signs appends for followers in strict mode
	verifier  *entryVerifier // verifies them
	merge     wire.Merger
}

// New returns the engine of a process that starts at now.
func New(cfg Config, now endpoint.Instant) (*Engine, error) {
	cfg.IdleAfter = cmp.Or(cfg.IdleAfter, time.Second)
	env, err := newEnv(cfg, now)
	if err != nil {
		return nil, err
	}

	positions := &positions{env: env, enabled: cfg.QuorumReads || cfg.EarlyCommit}
	dataCheck := newDataCheck(env)
	retries := newRetries(env)

	var monitor *health.Monitor
	if cfg.Health != nil {
		monitor = health.New(*cfg.Health, env.now)
	}
	successors := &Successors{env: env, dataCheck: dataCheck, monitor: monitor}
	transfers := &Transfers{env: env, successors: successors}
	health := &Health{env: env, successors: successors, transfers: transfers, monitor: monitor}

	return &Engine{
		env:        env,
		Outbox:     &env.outbox,
		WriteDelay: newWriteDelay(env),
		Proposals:  newProposals(env, retries),
		Retries:    retries,
		Queue:      retries.queue,
		Confirmer:  &Confirmer{env: env},
		Reads:      &Reads{env: env, log: positions},
		Rollback:   &Rollback{env: env},
		Audit:      &Audit{env: env, nextAt: now.Mono + promptRuns.Interval},
		DataCheck:  dataCheck,
		Health:     health,
		Successors: successors,
		Transfers:  transfers,
		Placement:  newPlacement(env, health, successors, transfers),
		Order:      newOrder(env),
		rows:       &rows{env: env, writer: wire.NewRowWriter(cfg.Self)},
		flow:       &flow{env: env},
		positions:  positions,
		early:      &earlyCommit{env: env, log: positions, retries: retries, followers: followers{env: env}},
		leaders:    &leaders{env: env},
		signer:     &entrySigner{env: env},
		verifier:   &entryVerifier{env: env},
	}, nil
}

// Idle reports whether Take would return an empty Output, as it does after most inputs.
func (e *Engine) Idle() bool {
	e.Queue.report()
	return e.out.empty()
}

// Take returns the output that has accumulated since the previous call.
func (e *Engine) Take() Output {
	e.Queue.report()
	out := e.out
	e.out = Output{}
	return out
}

// Router returns the state machine that chooses routes and relays. The caller may only query it and
// call BulkLost.
func (e *Engine) Router() *reach.Router { return e.router }

// Arbiter returns the arbiter, or nil if there is none. The caller may only query it.
func (e *Engine) Arbiter() *election.Arbiter { return e.arbiter }

// Endpoint returns the endpoint for views and ordered delivery, or nil if there is none. The caller
// may only query it.
func (e *Engine) Endpoint() *endpoint.Endpoint { return e.endpoint }

// ServeCounts counts how a follower learned of commits and served reads.
type ServeCounts struct {
	EarlyCommits  uint64 // commits that this member determined itself
	LeaderCommits uint64 // commits that the leader announced first while a client was waiting
	QuorumReads   uint64 // reads that a majority answered
	LeaderReads   uint64 // reads that the leader answered
}

// ServeCounts returns the counts since the engine was created.
func (e *Engine) ServeCounts() ServeCounts {
	return ServeCounts{
		EarlyCommits:  e.early.earlyCommits,
		LeaderCommits: e.early.leaderCommits,
		QuorumReads:   e.Reads.quorumReads,
		LeaderReads:   e.Reads.leaderReads,
	}
}

// The remaining methods pass the results of one part of the engine on to the others.

// takeRouter distributes the router's output. It must follow each input that can produce any,
// because it expects the peers in that output to exist still.
func (e *Engine) takeRouter() {
	out := e.router.Take()
	if out.Broadcast {
		e.outbox.broadcast = true
	}

	for _, change := range out.Routes {
		e.out.Routes = append(e.out.Routes, change)

		p := e.peers.get(change.Peer)
		e.flow.routeChanged(p)
		e.rows.repeatAck(p)
		if change.Cause == reach.CauseFallback {
			e.Order.updateLink(p)
		}
		if change.To != reach.None {
			e.Rollback.routeChanged(p)
			e.Proposals.routeChanged(p)
			e.Order.routeChanged(p)
		} else {
			e.Proposals.routeLost(p)
		}
	}
	if len(out.Routes) > 0 {
		e.takeOrder()
	}

	for _, id := range out.Links {
		e.out.Links = append(e.out.Links, id)
		e.flow.flushReport(e.peers.get(id))
	}
}

// wakeRouter switches to the short heartbeat, so that peers notice a cut link sooner.
func (e *Engine) wakeRouter() {
	e.router.Wake(e.now)
	e.takeRouter()
}

// takeArbiter distributes the arbiter's output.
func (e *Engine) takeArbiter() {
	if !e.arbiter.Idle() {
		e.distribute(e.arbiter.Take())
	}
}

func (e *Engine) distribute(out election.Output) {
	e.out.Elections = append(e.out.Elections, out.Events...)
	e.Audit.electionEvents(out.Events)
	e.out.discard(out.Discard...)

	// The sender may have been barred, a rollback detected or another leader followed while a message was held.
	for _, m := range out.Release {
		if e.peers.isBarred(sender(m)) || e.Rollback.withholds(m) {
			e.out.discard(m)
			continue
		}
		if admitted := e.admit(m) && e.leaders.admit(sender(m), m); !admitted {
			e.out.discard(m)
			continue
		}

		e.leaders.toRaft(m)
		e.positions.toRaft(m)
		e.early.toRaft(m)
		e.flow.toRaft(m)
		e.out.toRaft(m)
	}

	if out.Inject != nil {
		for _, rejection := range out.Rejections {
			e.out.Raft = append(e.out.Raft, ToRaft{Message: rejection, Campaign: true})
		}
		e.out.Raft = append(e.out.Raft, ToRaft{Message: out.Inject, Campaign: true})
	}
	if out.HandOver != 0 {
		e.Transfers.handOver(out.HandOver)
	}

	if out.Publish {
		e.outbox.broadcast = true
	}
	if out.Urgent {
		e.outbox.urgent = true
	}
	if out.ProbeDisk {
		e.out.ProbeDisk = true
	}

	for i := range out.Events {
		e.Order.electionEvent(&out.Events[i])
	}
	if len(out.Events) > 0 {
		e.takeOrder()
	}
}

// takeOrder distributes the output of ordered delivery.
func (e *Engine) takeOrder() {
	for more := e.endpoint != nil; more; {
		out := e.Order.take()
		more = out.more

		for _, f := range out.sent {
			e.Audit.sentFrame(uint64(f.generation), f.seq, f.body)
		}
		e.Audit.delivered(out.events, out.hashes)

		for _, id := range out.missed {
			if p := e.peers.get(id); p != nil {
				e.flow.allowRepeats(p)
				e.flow.reportLoss(p)
			}
		}
		for _, m := range out.direct {
			e.sendReleased(m)
		}
	}
}

// sendReleased sends a message that ordered delivery has given up.
func (e *Engine) sendReleased(m *raftpb.Message) {
	p := e.peers.get(addressee(m))
	if p == nil || p.paused {
		return
	}

	// The entries have counted as being in flight since the message was held.
	e.flow.allowRepeats(p)
	f := new(Frame)
	if needed := e.flow.frame(f, p, m); needed {
		e.outbox.queue(Action{Frame: f})
	}
}

// beginViews starts ordered delivery if BeginViews has asked for it.
func (e *Engine) beginViews() error {
	started, err := e.Order.start(e.Rollback.Detected())
	if !started {
		return err
	}

	for _, p := range e.peers.all {
		e.updateOrderLink(p)
	}
	e.takeOrder()
	return nil
}

func (e *Engine) updateOrderLink(p *peer) {
	if changed := e.Order.updateLink(p); changed {
		e.takeOrder()
	}
}

// updateRollback ends the startup query when it is complete, starts what has waited for that, and
// reports the outcome of a disk rollback.
func (e *Engine) updateRollback() {
	e.updateAbstention()

	if ended := e.Rollback.maybeEndQuery(); ended {
		e.updateAbstention()
		_ = e.beginViews() // BeginViews has already returned any error.
	}

	e.Rollback.maybeReportRecovered()
	e.updateAbstention()
	e.Rollback.maybeReportFatal()

	for _, m := range e.Rollback.takeReleased() {
		if pass := e.receive(sender(m), m); pass {
			e.out.toRaft(m)
		}
	}
}

// updateAbstention tells the arbiter when this member's reason to stay out of elections has changed.
func (e *Engine) updateAbstention() {
	if e.Rollback.abstentionChanged && e.arbiter != nil {
		e.arbiter.Abstain(e.now, e.Rollback.takeAbstention())
		e.takeArbiter()
	}
}

// updateBars applies the changes in who is barred from leading.
func (e *Engine) updateBars() {
	for _, id := range e.verifier.updateBars() {
		// Unlike an exit, a bar is beyond doubt.
		if e.arbiter != nil {
			e.arbiter.Down(e.now, id)
		}
		e.Gone(e.instant, id)
	}
}

// admit shows m to rollback detection, and reports whether m may be passed to raft. It may lower
// the commit index of a heartbeat.
func (e *Engine) admit(m *raftpb.Message) bool {
	// The write delay would otherwise wait for a commit index that this leader never provides.
	if dropped := e.Rollback.dropFalseCommit(m); dropped {
		e.WriteDelay.follow(sender(m))
	}

	if fatal := e.Rollback.incoming(m); fatal {
		e.updateRollback()
		return false
	}

	e.updateAbstention()
	return true
}
