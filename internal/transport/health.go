package transport

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/raftdv/status"
)

// HealthConfig makes a member judge its own health, and exchange the result with its peers.
type HealthConfig struct {
	Program HealthProgram
	// Transfers lets BeginTransfer succeed. Refuses declares that the program refuses clients while the
	// member drains.
	Transfers bool
	Refuses   bool
}

// A HealthProgram is the program whose health is judged. Its methods are called up to 25 times a second
// with a lock held, so they must not block or call the transport.
type HealthProgram interface {
	// Measure fills in the fields of local that describe the program's state machine.
	Measure(local *health.Local)
	// Judged receives the result of each measurement.
	Judged(Judgment)
	// Alarms returns the value of status.Health.Alarms.
	Alarms() []string
}

// A Judgment says what a program must do about its health.
type Judgment struct {
	// Cause is empty if the member is healthy.
	Cause    status.Cause
	Draining bool
	// ShouldTransfer is set if the program should call BeginTransfer in case it leads.
	ShouldTransfer bool
}

// UpdateHealth measures the program at once, and tells the peers. It requires Config.Health.
func (t *Transport) UpdateHealth() {
	t.driver.input(func(_ *engine.Engine, now endpoint.Instant) { t.driver.updateHealth(now) })
}

// AnnounceStop sets status.MemberHealth.Stopping, so that nobody relies on a member that is about to exit.
func (t *Transport) AnnounceStop() {
	if t.cfg.Health == nil {
		return
	}

	t.driver.input(func(_ *engine.Engine, now endpoint.Instant) {
		t.driver.stopping = true
		if t.ctx.Err() == nil {
			t.driver.updateHealth(now)
		}
	})
}

// A Transfer is a transfer of leadership away from an impaired member.
type Transfer struct {
	To    fabric.MemberID
	Cause status.Cause
	// Patience is the time after which the transport aborts the transfer.
	Patience time.Duration
}

// BeginTransfer asks raft to transfer leadership if this member must do so because of its health. It returns
// false if there is no cause or no successor. raftStatus must be current.
func (t *Transport) BeginTransfer(raftStatus *raft.Status) (transfer Transfer, ok bool) {
	t.driver.input(func(e *engine.Engine, now endpoint.Instant) {
		var begun health.Transfer
		if begun, ok = e.Health.BeginTransfer(now, raftStatus); ok {
			transfer = Transfer{To: begun.To, Cause: causeNames[begun.Cause], Patience: begun.Patience}
			t.health.transfers[transfer.Cause]++
		}
	})
	return transfer, ok
}

// measureNetwork returns the fields of health.Local that describe the peers. The caller must not hold mu,
// because the ports and the fallback have locks of their own.
func (d *driver) measureNetwork() (local health.Local) {
	if d.cfg.Health == nil {
		return local
	}

	for _, p := range d.peers.all() {
		if p.isConnectedWithoutRows() {
			local.Connected = append(local.Connected, p.member)
		}
	}

	local.Links = countPackets(d.ports.list)
	return local
}

// countPackets adds up, for each peer, the packets of the fabrics that lead directly to it.
func countPackets(fabrics []*network.Fabric) (links []health.Link) {
	for _, f := range fabrics {
		// The relay's packets take another path, and would hide the loss for which the relay is used.
		reporter, ok := f.Port.(fabric.StatsReporter)
		if !ok || f.Name == mesh.FabricRelay {
			continue
		}

		for _, stats := range reporter.Stats(nil) {
			i := slices.IndexFunc(links, func(l health.Link) bool { return l.Peer == stats.Peer })
			if i < 0 {
				i = len(links)
				links = append(links, health.Link{Peer: stats.Peer})
			}
			links[i].Resolved += stats.PacketsResolved
			links[i].Lost += stats.PacketsLost
		}
	}
	return links
}

// updateHealth passes new measurements to the engine, and the result to the program. The caller must
// hold mu.
func (d *driver) updateHealth(now endpoint.Instant) {
	local := d.network
	local.Disk = d.disk.read()
	local.Stopping = d.stopping
	d.cfg.Health.Program.Measure(&local)
	d.engine.Health.Update(now, &local)

	monitor := d.engine.Health.Monitor()
	own := monitor.Own()
	d.cfg.Health.Program.Judged(Judgment{
		Cause:          causeNames[own.Cause()],
		Draining:       own.Draining,
		ShouldTransfer: monitor.TransferCause() != 0,
	})
}

// isConnectedWithoutRows reports whether only its connection shows that a peer is alive. Other peers are
// judged by their rows, because a connection outlives a pause or a partition by several seconds.
func (p *peer) isConnectedWithoutRows() bool {
	if p.isStock() {
		return !p.respondingSince().IsZero()
	}
	return p.isFallbackOnly()
}

var causeNames = map[health.Symptoms]status.Cause{
	health.CutOff:        status.CutOff,
	health.Defragmenting: status.Defragmenting,
	health.DiskHung:      status.DiskHung,
	health.DamagedData:   status.DamagedData,
	health.StarvedOfCPU:  status.StarvedOfCPU,
	health.DiskSlow:      status.DiskSlow,
	health.ApplyStalled:  status.ApplyStalled,
	health.LossyLink:     status.LossyLink,
}

// A healthReporter reports the health of the members.
type healthReporter struct {
	*env
	driver   *driver
	notifier *notifier

	// These fields are guarded by driver.mu.
	labels    map[fabric.MemberID]Label
	joint     bool
	last      map[fabric.MemberID]status.MemberHealth // as of the last change
	limit     reportLimit
	transfers map[status.Cause]uint64
}

// refresh reports the members whose cause has changed, or that have begun or ceased to drain. The caller
// must hold driver.mu.
func (r *healthReporter) refresh() {
	current := map[fabric.MemberID]status.MemberHealth{}
	for _, member := range r.driver.engine.Health.Monitor().Members() {
		if member.Awaited {
			continue
		}

		m := r.describeMember(&member)
		last := r.last[m.Member]
		if m.Cause != last.Cause || m.Draining != last.Draining {
			r.report(m)
		}
		current[m.Member] = m
	}
	r.last = current
}

func (r *healthReporter) report(m status.MemberHealth) {
	if !r.limit.allow(m.Member) {
		return
	}

	// Every member logs the change, because the one concerned may be unable to. Only that one warns.
	level := slog.LevelInfo
	if m.Member == r.self() && m.Cause != "" && m.Cause != status.Defragmenting {
		level = slog.LevelWarn
	}

	r.notifier.post(func(at time.Time) {
		event := status.Event{Time: at, Member: r.self(), Peer: m.Member, Health: &status.HealthEvent{MemberHealth: m}}
		r.events.add(event)
		r.lg.Log(r.ctx, level, "health: "+event.String(), r.idField())
	})
}

// describeMember converts what the monitor knows of a member. The caller must hold driver.mu.
func (r *healthReporter) describeMember(member *health.Member) status.MemberHealth {
	m := status.MemberHealth{
		Member:     member.ID,
		Name:       r.labels[member.ID].Name,
		ClientURLs: r.labels[member.ID].ClientURLs,
		Learner:    !member.Voter,
		Unmeasured: !member.Measured,
		Applied:    member.Applied,
	}

	// Plain raft sends nothing from one follower to another.
	mayBePlain := member.Unreachable && !member.Measured && r.cfg.SendByProgram != nil
	if mayBePlain && r.driver.engine.Arbiter().TrustedLeader() != r.self() {
		return m
	}

	if member.Unreachable {
		m.Cause = status.Unreachable
		m.Impaired = true
		if own := r.driver.engine.Health.Monitor().Own(); member.Measured && own.Applied > member.Applied {
			m.Lag = own.Applied - member.Applied
		}
	} else {
		m.Cause = causeNames[member.Cause()]
		m.Impaired = member.Impaired != 0
		m.Draining = member.Draining
		m.RefusesClients = member.Refusing
		m.Stopping = member.Stopping
		m.Lag = uint64(member.Lag)
		m.ApplyWait = milliseconds(member.ApplyWait)
		m.Sync = milliseconds(member.Sync)
		m.DiskWait = milliseconds(member.DiskWait)
		m.CPUWait = member.CPUWait
		m.Loss = member.Loss
		m.LossyPeer = member.LossyPeer
		m.LossyPeerName = r.labels[member.LossyPeer].Name
	}

	switch last := r.last[m.Member]; m.Cause {
	case "":
	case last.Cause:
		m.Since = last.Since
	default:
		m.Since = time.Now()
	}
	return m
}

// describe returns the health of all members, or nil without Config.Health. The caller must hold driver.mu.
func (r *healthReporter) describe() *status.Health {
	if r.cfg.Health == nil {
		return nil
	}

	arbiter := r.driver.engine.Arbiter()
	h := &status.Health{
		Node:      !r.inEtcd(),
		Joint:     r.joint,
		Term:      arbiter.State().Term,
		Leader:    arbiter.TrustedLeader(),
		Members:   []status.MemberHealth{},
		Links:     r.driver.engine.Router().DirectLinks(),
		Alarms:    r.cfg.Health.Program.Alarms(),
		Transfers: maps.Clone(r.transfers),
	}
	for _, member := range r.driver.engine.Health.Monitor().Members() {
		h.Members = append(h.Members, r.describeMember(&member))
		if member.ID != r.self() {
			link := status.LinkHealth{Peer: member.ID, Loss: member.LinkLoss, Silences: member.Silences}
			h.OwnLinks = append(h.OwnLinks, link)
		}
	}

	// A single voter leads without sending any message from which the arbiter could tell.
	voters := slices.DeleteFunc(slices.Clone(h.Members), func(m status.MemberHealth) bool { return m.Learner })
	if len(voters) == 1 && voters[0].Member == r.self() {
		h.Leader = r.self()
	}

	slices.SortFunc(h.Members, func(a, b status.MemberHealth) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Member, b.Member))
	})
	return h
}
