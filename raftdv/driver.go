package raftdv

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/audit"
	"github.com/raftdv/dv/internal/durable"
	"github.com/raftdv/dv/internal/election"
	"github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/internal/timing"
	"github.com/raftdv/dv/ordered"
	"github.com/raftdv/dv/raftdv/internal/auditor"
	"github.com/raftdv/dv/raftdv/internal/metrics"
)

// driver drives this member's member.Engine: everything that raft sends or is sent passes here, and so
// do rows and what ports say. What the engine wants done is queued under its lock, and done outside of it: Send may
// have been called by the very goroutine that raft's Process waits for, and ports may write to sockets.
type driver struct {
	t       *Transport
	clock   *fabric.LocalClock
	began   time.Duration // when the clock did
	hands   handQueue
	reports reports
	audit   *auditor.Service // nil: claims are off
	// inRaft counts the messages that raft has not taken yet.
	inRaft atomic.Int32
	// settled: the leader knows this member's log, see CatchUp.
	settled chan struct{}
	waited  rate.Sometimes // log lines about writes that have waited

	saves     chan []byte   // holds one: votes on views
	memories  chan []byte   // holds one: what is known of others' disks
	probes    chan struct{} // holds one: the disk is to be probed
	waits     chan struct{} // holds one: there are actions
	rest      chan struct{} // holds one: the right to publish
	tellable  chan struct{} // holds one: there is something to tell
	retryable chan struct{} // holds one: lost is not empty
	delivered deliveries

	mu            sync.Mutex // guards the fields below: one input at a time, with its output
	m             *engine.Engine
	alarm         *timing.Alarm // for its deadline
	mayPropose    bool          // settled is closed
	publishing    bool          // somebody has the right to publish
	record        record
	told          []told
	membership    membership
	readers       []*reader     // that a majority is asked for
	confirmed     chan struct{} // closed when a confirmation may have arrived; nil if no caller waits
	confirmations metrics.Confirmations
	lost          []engine.LostAttempt // waiting to be retried
	retries       metrics.Retries
}

const (
	// orderIdleBeat is how often the row goes out when nothing is ordered: more seldom
	// than the arbiter has it go, which is as good.
	orderIdleBeat = idleBeat * 6 / 5
	// idleBeat is how often members are heard that nobody waits for: each row of
	// theirs wakes all the others. They are suspected after three.
	idleBeat = 10 * engine.SuspectAfter / 3
	// holdLimit is election's default.
	holdLimit = 100 * time.Millisecond
	// youth: see member.Config.
	youth = 3 * time.Second
	// viewRetry is how long a member waits that could not write its votes on views.
	viewRetry = time.Second
)

// init makes the engine; the ports are there.
func (g *driver) init(t *Transport) error {
	g.t, g.clock, g.began, g.alarm, g.settled = t, fabric.NewLocalClock(), time.Since(t.started), timing.NewAlarm(t.started), make(chan struct{})
	g.saves, g.memories = make(chan []byte, 1), make(chan []byte, 1)
	g.waits, g.rest, g.tellable = make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1)
	g.probes, g.retryable = make(chan struct{}, 1), make(chan struct{}, 1)
	g.hands.init()
	g.reports.queued = make(chan struct{}, 1)
	g.delivered.init()
	g.waited.Interval = refuseLogEvery
	g.record.init()
	g.record.disks = map[fabric.MemberID]RollbackState{}
	cfg := engine.Config{
		Self: t.member(), Incarnation: t.incarnation, Rafthttp: !t.cfg.RequireFabric, Youth: youth, ElectionTimeout: t.cfg.ElectionTimeout,
		Recover: t.cfg.Rollback == RollbackRecover,
		Order: ordered.EndpointConfig{
			Settings:  ordered.Settings{Settings: barrier.Settings{Self: t.member(), Incarnation: t.incarnation, ExternalConfig: true, NewMember: true}},
			Detector:  barrier.DetectorConfig{SuspectAfter: engine.SuspectAfter},
			Heartbeat: t.cfg.Beat, IdleHeartbeat: max(orderIdleBeat, t.cfg.Beat), IdleAfter: engine.WarmUpIdleAfter, StallAfter: t.cfg.ElectionTimeout,
		},
	}
	for _, p := range t.ports {
		relay := p.name == FabricRelay
		cfg.Ports = append(cfg.Ports, engine.Port{
			Unlisted: !relay && !slices.Contains(t.cfg.Fabrics, p.name), Relay: relay,
			Stream: p.name == FabricStream, Datagrams: p.name == FabricUDP, MaxFrame: p.caps.MaxFrame,
		})
	}
	if t.cfg.grown {
		cfg.Youth = 0
	}
	cfg.RaftTimeout, cfg.ProposalID = t.cfg.ElectionTimeout, t.cfg.ProposalID
	cfg.QuorumReads, cfg.EarlyCommit, cfg.Confirm = t.cfg.QuorumReads, t.cfg.EarlyCommit, t.cfg.ConfirmLeader
	if cfg.Claims = t.cfg.Audit; cfg.Claims {
		g.audit = g.newAudit()
	}
	if t.cfg.Members != nil {
		cfg.Links = &engine.LinkConfig{SuspectAfter: engine.SuspectAfter, Heartbeat: t.cfg.Beat, IdleHeartbeat: orderIdleBeat}
		cfg.Elections = &election.Config{
			Self: t.member(), SuspectAfter: engine.SuspectAfter, Hold: holdLimit, IdleBeat: idleBeat,
			LeaderTimeout: t.cfg.leaderTimeout(), ProbesDisk: t.cfg.LogDir != "",
			StallAfter: t.cfg.ElectionTimeout, Backoff: t.cfg.ElectionTimeout, PreVote: t.cfg.PreVote, CheckQuorum: t.cfg.CheckQuorum,
		}
	}
	var err error
	if g.m, err = engine.New(cfg, ordered.Instant{Clock: g.clock.Now()}); err != nil {
		return err
	}
	g.recall()
	g.membership.init(t)
	return nil
}

func (g *driver) newAudit() *auditor.Service {
	t := g.t
	return auditor.New(auditor.Config{
		Owner: audit.Owner{Cluster: uint64(t.ClusterID), Member: t.member(), Incarnation: t.incarnation}, URLs: t.URLs.StringSlice(), TLS: t.TLSInfo,
		Dir: t.cfg.EvidenceDir, Hold: t.cfg.Quarantine, Logger: t.lg.With(zap.String("local-member-id", t.ID.String())),
		Audited: func(out *audit.Output) { g.input(func(m *engine.Engine, now ordered.Instant) { m.Audited(now, out) }) },
		Found: func(r audit.Report) {
			happened.add(Event{Time: r.Time, Member: t.ID.String(), Peer: r.Member, Audit: new(AuditReport(r))})
		},
	})
}

// start begins to act; the ports are open.
func (g *driver) start() {
	if g.t.cfg.Members != nil {
		g.refresh()
		g.t.wg.Go(g.ask)
		g.t.wg.Go(g.probeDisk)
	}
	if g.audit != nil {
		g.t.wg.Go(func() { g.audit.Run(g.t.ctx) })
	}
	for _, f := range []func(){g.run, g.hand, g.report, g.tell, g.save, g.carry, g.publishRest, g.deliver, g.retryLost} {
		g.t.wg.Go(f)
	}
}

// input gives the engine something and takes what comes of it.
func (g *driver) input(f func(m *engine.Engine, now ordered.Instant)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := g.begin()
	f(g.m, now)
	g.finish(now)
}

// now is the time of an input, read with mu held. That takes as long as the rest of many an input:
// it is read once for what belongs together.
func (g *driver) now() ordered.Instant {
	clock, since := g.clock.Read()
	return ordered.Instant{Mono: g.began + since, Clock: clock}
}

// begin is now, and tells the engine of peers whose messages wait for raft.
func (g *driver) begin() ordered.Instant {
	now := g.now()
	if g.inRaft.Load() > 0 {
		for _, p := range g.t.peers.all() {
			if p.inRaft.Load() > 0 {
				g.m.Pending(now, p.member)
			}
		}
	}
	return now
}

// finish takes what came of inputs, with mu held, which it lets go of while ports are called.
func (g *driver) finish(now ordered.Instant) {
	g.take()
	g.publish(now)
	g.rearm(now)
}

func (g *driver) rearm(now ordered.Instant) {
	g.alarm.Set(g.m.Deadline(), now.Mono)
}

// take queues what the engine wants done; mu is held.
func (g *driver) take() {
	if !g.m.Idle() {
		g.queue(g.m.Take())
	}
	if g.m.Waiting() {
		signal(g.waits)
	}
	if !g.mayPropose && g.m.MayPropose() {
		g.mayPropose = true
		close(g.settled)
	}
}

func (g *driver) queue(out engine.Output) {
	replace(g.saves, out.Save)
	replace(g.memories, out.Memory)
	g.answerReaders(out.Read)
	if out.ProbeDisk {
		signal(g.probes)
	}
	if out.Confirm && g.confirmed != nil {
		close(g.confirmed)
		g.confirmed = nil
	}
	if len(out.Lost) > 0 {
		g.lost = append(g.lost, out.Lost...)
		signal(g.retryable)
	}
	if out.Audit != nil {
		g.audit.Queue(out.Audit)
	}
	if len(out.Raft) > 0 {
		g.hands.add(out.Raft, time.Since(g.t.started))
	}
	if len(out.Unreachable) > 0 {
		g.reports.add(out.Unreachable)
	}
	for i := range out.Elections {
		g.happened(&out.Elections[i])
	}
	for i := range out.Disks {
		g.disk(&out.Disks[i])
	}
	full := false
	for i := range out.Order {
		full = g.ordered(&out.Order[i]) || full
	}
	for _, f := range out.Faults {
		g.record.order.faults++
		g.toTell(told{fault: &f})
	}
	for _, r := range out.Routes {
		if p := g.t.peer(types.ID(r.Peer)); p != nil {
			p.follow(r)
		}
	}
	for _, id := range out.Links {
		if p := g.t.peer(types.ID(id)); p != nil {
			p.control.LinkChanged()
		}
	}
	if full {
		g.m.SetFull(g.now(), true)
		g.take()
	}
}

// replace puts b into a channel that holds one, in place of an older one; nil: there is nothing new.
func replace(c chan []byte, b []byte) {
	if b == nil {
		return
	}
	select {
	case <-c:
	default:
	}
	c <- b
}

// signal has whoever waits for c look, once.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// run lets time pass.
func (g *driver) run() {
	defer g.alarm.Stop()
	for {
		select {
		case <-g.alarm.C:
		case <-g.t.ctx.Done():
			return
		}
		signs := g.t.signs()
		g.input(func(m *engine.Engine, now ordered.Instant) {
			g.alarm.Fired()
			m.Look(now, signs)
			m.Advance(now)
		})
	}
}

// signs are what ports know of peers.
func (t *Transport) signs() (signs []engine.Sign) {
	since := func(at time.Time) time.Duration {
		if at.IsZero() {
			return 0
		}
		return max(at.Sub(t.started), 1)
	}
	for _, p := range t.peers.all() {
		s := engine.Sign{Peer: p.member, Route: int(p.route.Load())}
		for i, port := range t.ports {
			life, ok := port.port.(fabric.ContactReporter)
			if !ok {
				continue
			}
			s.Heard = max(s.Heard, since(life.LastHeard(p.member)))
			if i == s.Route {
				s.Owes = since(life.AckPendingSince(p.member))
			}
			if port.name == FabricRelay {
				continue
			}
			acked := since(life.LastAck(p.member))
			if s.Acked = max(s.Acked, acked); i != s.Route {
				s.AckedElse = max(s.AckedElse, acked)
			}
		}
		signs = append(signs, s)
	}
	return signs
}

// publish sends the row to those who wait for it, with mu held, which it lets go of while a port is called. Nobody
// is to wait for ports: who comes meanwhile leaves the row to whoever is at it. That may be
// raft's own goroutine, so it does what is there now, and publishRest the rest.
func (g *driver) publish(now ordered.Instant) {
	if g.publishing || !g.m.News() && g.m.Rows() == 0 {
		return
	}
	g.publishing = true
	g.publishNow(now)
	if g.m.News() || g.m.Rows() > 0 {
		g.rest <- struct{}{} // there is one right, and so there is room
	} else {
		g.publishing = false
	}
}

// leave has publishRest publish what is for everybody: raft's own goroutine goes on. mu is held.
func (g *driver) leave() {
	if g.m.News() && !g.publishing {
		g.publishing = true
		g.rest <- struct{}{}
	}
}

// publishNow publishes what waits now. It is called with mu held, and with the right to publish.
func (g *driver) publishNow(now ordered.Instant) {
	if g.m.News() {
		g.mu.Unlock()
		signs := g.t.signs()
		g.mu.Lock()
		now = g.now()
		g.m.Look(now, signs)
		g.take()
	}
	for i := range g.m.Rows() {
		if i > 0 {
			now = g.now()
		}
		row, port, to, ok := g.m.NextRow(now)
		if !ok {
			return
		}
		g.mu.Unlock()
		if err := g.t.ports[port].port.Publish(row, to); err != nil && !errors.Is(err, fabric.ErrClosed) {
			g.t.lg.Warn("row could not be published", zap.String("fabric", g.t.ports[port].name), zap.Error(err))
		}
		g.mu.Lock()
	}
}

// publishRest publishes for as long as somebody waits for the row, when it is handed the right to.
func (g *driver) publishRest() {
	for {
		select {
		case <-g.rest:
		case <-g.t.ctx.Done():
			return
		}
		g.mu.Lock()
		for g.m.News() || g.m.Rows() > 0 {
			g.publishNow(g.now())
		}
		g.publishing = false
		g.rearm(g.now())
		g.mu.Unlock()
	}
}

// carry gives ports agreed frames, claims and what is sent again, in their order.
func (g *driver) carry() {
	for {
		select {
		case <-g.waits:
		case <-g.t.ctx.Done():
			return
		}
		for g.t.ctx.Err() == nil {
			var a engine.Action
			var ok bool
			g.input(func(m *engine.Engine, now ordered.Instant) { a, ok = m.Next(now) })
			if !ok {
				break
			}
			if a.Frame != nil {
				s := scratches.Get().(*scratch)
				s.frames = append(s.frames, *a.Frame)
				g.t.transmit(s)
				g.t.peer(types.ID(a.Frame.To)).resent(a.Frame)
				continue
			}
			if a.Claims != nil {
				_ = g.t.ports[a.Port].port.Send([]fabric.Outgoing{*a.Claims}) // who misses it asks for it
			}
			for _, d := range a.Deliveries {
				err := g.t.ports[d.Port].port.Send([]fabric.Outgoing{{
					To: d.To, Body: a.Order.Body, Lane: fabric.LaneControl, Class: a.Order.Class, Stream: a.Order.Stream, Timestamp: a.Order.Timestamp, Ticket: a.Ticket,
				}})
				if refused, ok := errors.AsType[*fabric.SendError](err); ok {
					g.input(func(m *engine.Engine, now ordered.Instant) {
						for _, r := range refused.Refused {
							m.Settled(now, r.To, a.Ticket, true)
						}
					})
				}
			}
		}
	}
}

// save writes votes on views and what is known of others' disks, one after the other.
func (g *driver) save() {
	for {
		select {
		case b := <-g.saves:
			g.saveVotes(b)
		case b := <-g.memories:
			g.remember(b)
		case <-g.t.ctx.Done():
			return
		}
	}
}

func (g *driver) saveVotes(b []byte) {
	for {
		err := durable.Write(g.t.cfg.ViewFile, b)
		g.input(func(m *engine.Engine, now ordered.Instant) {
			if g.record.order.saveErr = err; err == nil {
				m.Saved(now)
			}
		})
		if err == nil {
			return
		}
		g.t.lg.Error("votes on views cannot be written: this member takes no part in changes of the view",
			zap.String("local-member-id", g.t.ID.String()), zap.Error(err), zap.Duration("again-in", viewRetry))
		select {
		case <-time.After(viewRetry):
		case <-g.t.ctx.Done():
			return
		}
	}
}
