package health

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// publishAfter is the time after which an update asks for the row to be sent to all peers. It is longer
// than the interval of the idle heartbeats, which usually carry the row.
const publishAfter = 200 * time.Millisecond

// Config holds the settings of a Monitor.
type Config struct {
	Self fabric.MemberID
	// ElectionTimeout is raft's. If it exceeds a second, the monitor becomes that much more patient.
	ElectionTimeout time.Duration
	// Transfers lets the member pass leadership on.
	Transfers bool
	// Retries declares that the member retries the proposals that a change of leader loses.
	Retries bool
	// Refuses declares that the member refuses clients while it drains. Only such a member passes leadership
	// on for a defragmentation.
	Refuses bool
}

// Local holds a member's measurements of itself.
type Local struct {
	Committed uint64
	Applied   uint64
	// Locked is set while nothing can be applied, because the database is defragmented or replaced.
	Locked bool
	// Defragmenting is set from the request for a defragmentation until its end.
	Defragmenting bool
	// Damaged is set while a record fails its check, or the member is unfit.
	Damaged bool
	// Stopping is set once the member has begun to shut down.
	Stopping bool

	Disk Disk
	// Links may be renewed less often than the other fields, because its counters are cumulative.
	Links []Link
	// Connected lists the peers that publish no rows, but are known to be connected.
	Connected []fabric.MemberID
}

// Output is the result of an update.
type Output struct {
	// Publish asks the caller to send its row to all peers.
	Publish bool
	// ProbeDisk asks the caller to write and sync a file beside raft's log, and to count that in Local.Disk.
	ProbeDisk bool
	// Changed is set if the cause of some member has changed, or whether that member is impaired or drains.
	Changed bool
}

// A Monitor judges the health of one member, and keeps the accounts of its peers. It is not safe for
// concurrent use.
type Monitor struct {
	cfg   Config
	clock runClock

	peers         []*peer
	voters        int // the number of voters, which may include this member
	isVoter       bool
	leaderHeardAt time.Duration

	disk diskWatch
	// apply follows the entries that this member knows to be committed, with a short limit. behind also
	// follows those that a majority has applied, and decides on the symptom.
	apply      applyWatch
	behind     applyWatch
	defrag     defragWatch
	defragRuns bool

	cutOff, hung, starved, slow, stalled, lossy latch

	own         report
	section     []byte
	publishedAt time.Duration
	summaries   []summary // as of the last update

	tooSlowToLead latch
	backoff       backoff
}

// New returns the monitor of a process that starts at now. Update must be called before Section.
func New(cfg Config, now time.Duration) *Monitor {
	return &Monitor{cfg: cfg, clock: runClock{updatedAt: now}}
}

// scaled stretches a duration in proportion to an election timeout of more than a second.
func (m *Monitor) scaled(d time.Duration) time.Duration {
	return time.Duration(float64(d) * max(m.cfg.ElectionTimeout.Seconds(), 1))
}

// Deadline returns the time by which Update must be called.
func (m *Monitor) Deadline() time.Duration { return m.clock.deadline() }

// Due reports whether a caller that is awake anyway should call Update.
func (m *Monitor) Due(now time.Duration) bool { return m.clock.due(now) }

// Update takes new measurements and judges the member again.
func (m *Monitor) Update(now time.Duration, local *Local) Output {
	m.clock.advance(now)
	for _, id := range local.Connected {
		m.Heard(now, id, false)
	}

	previous := m.own
	m.own = m.examine(local)
	if m.own.Symptoms.Has(DamagedData) && !previous.Symptoms.Has(DamagedData) {
		m.backoff = backoff{} // Followers get no snapshot while this member leads.
	}
	m.section = m.own.append(m.section[:0])
	m.tooSlowToLead.update(m.clock.now, m.own.Impaired.Has(DiskSlow), m.scaled(transferAfter), 0)

	inDoubt := m.own.inDoubt() || m.anyPeer((*report).inDoubt)
	// After a lone write, an early update would only find that nothing has followed.
	steady := local.Applied != previous.Applied && local.Applied-previous.Applied >= uint64(m.clock.step/busyInterval)
	working := steady || m.own.Lag > 0 || local.Disk.Pending > 0 || local.Disk.Blocked > 0
	m.clock.busy = inDoubt || working || m.disk.undecided() || m.clock.late >= busyInterval/2

	asked := m.anyPeer(func(r *report) bool { return r.doubtsDisk })
	news := m.own.Symptoms != previous.Symptoms || m.own.Draining != previous.Draining
	return Output{
		Publish:   inDoubt || news || now-m.publishedAt >= publishAfter,
		ProbeDisk: m.disk.requestProbe(m.clock.now, asked),
		Changed:   m.summarize(),
	}
}

// examine returns this member's next report.
func (m *Monitor) examine(local *Local) report {
	committed := max(local.Committed, local.Applied, m.majorityApplied())
	m.observe(local, committed)

	r := report{
		Account: Account{
			Stopping:  local.Stopping,
			Applied:   local.Applied,
			Lag:       saturate(committed - local.Applied),
			ApplyWait: m.behind.wait,
			Sync:      m.disk.median,
			DiskWait:  m.disk.stuckFor(),
			CPUWait:   m.clock.cpuWait,
		},
		retries:     m.cfg.Retries,
		cannotApply: m.apply.stalled() || local.Locked || local.Defragmenting,
		diskProven:  m.disk.proven(),
	}
	isLossSource := m.observeLoss(local.Links, &r)

	r.Symptoms = m.symptoms(isLossSource)
	r.Symptoms.addIf(DamagedData, local.Damaged)
	if r.Symptoms.Has(LossyLink) && r.LossyPeer == 0 {
		// The symptom outlasts the loss, and must name its link until it ends.
		r.LossyPeer = m.own.LossyPeer
	}
	limit := m.scaled(stuckAfter)
	justBlocked := limit <= m.disk.blocked && m.disk.blocked < 2*limit
	r.doubtsDisk = !m.defrag.active && (m.disk.overdue() || justBlocked || m.slow.rising())

	r.Impaired = m.impairing(r.Symptoms)
	r.Draining = r.Impaired.Has(draining)
	r.Refusing = r.Draining && m.cfg.Refuses
	return r
}

// observe passes the measurements to the watches. committed is the highest index that is known to be
// committed.
func (m *Monitor) observe(local *Local, committed uint64) {
	m.disk.observe(&m.clock, local.Disk)
	m.apply.observe(&m.clock, local.Committed, local.Applied, MaxApplyDelay)

	// Entries that a lossy link has not delivered yet are no fault of the apply loop (invariant N3).
	expected := committed
	if m.lossy.on || m.lossy.rising() {
		expected = local.Committed
		m.behind.index = min(m.behind.index, expected)
	}
	m.behind.observe(&m.clock, expected, local.Applied, m.scaled(stuckAfter))

	wasActive := m.defrag.active
	m.defragRuns = local.Defragmenting
	m.defrag.observe(m.clock.now, local.Defragmenting, committed, local.Applied, m.scaled(maxCatchUp))
	if wasActive && !m.defrag.active {
		m.disk.forget()
		m.behind = applyWatch{}
	}
}

// symptoms passes the conditions through their latches.
func (m *Monitor) symptoms(isLossSource bool) (s Symptoms) {
	now := m.clock.now
	settle := m.scaled(settleAfter)

	s.addIf(CutOff, m.cutOff.update(now, m.isCutOff(), 0, settle))
	s.addIf(StarvedOfCPU, m.starved.update(now, m.clock.cpuWait >= starvedShare, settleAfter/2, settleAfter))
	s.addIf(LossyLink, m.lossy.update(now, isLossSource, lossyAfter, settleAfter))

	// A defragmentation stops the apply loop and saturates the disk.
	s.addIf(Defragmenting, m.defrag.active)
	hung := !m.defrag.active && m.disk.stuckFor() >= m.scaled(stuckAfter)
	s.addIf(DiskHung, m.hung.update(now, hung, 0, settle))

	// The remaining measurements include the time that the member has waited for a CPU.
	explained := m.defrag.active || m.starved.on || m.starved.rising()
	s.addIf(DiskSlow, m.slow.update(now, !explained && m.disk.slow(), settle, settle))
	s.addIf(ApplyStalled, m.stalled.update(now, !explained && m.behind.stalled(), 0, settle))
	return s
}

// Section returns this member's section of the row, with its header. It is valid until the next update.
func (m *Monitor) Section() []byte { return m.section }

// Published records that the row was sent to all peers.
func (m *Monitor) Published(now time.Duration) { m.publishedAt = now }

// Own returns this member's account.
func (m *Monitor) Own() Account { return m.own.Account }

// CannotApply reports whether a committed entry has waited for MaxApplyDelay, or the next one would. An
// election chooses among the members anyway, so this needs neither hysteresis nor a comparison.
func (m *Monitor) CannotApply() bool { return m.own.cannotApply }

// ShouldNotLead reports whether this member would pass leadership on, or lose it, if it were elected.
func (m *Monitor) ShouldNotLead() bool {
	return m.own.Symptoms.Has(DamagedData) || m.own.Impaired.Has(DiskHung|DiskSlow)
}
