package replica

import (
	"log/slog"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	// hangTime is for how long the program's code must make no progress before that is logged. The report is repeated
	// whenever the time has doubled.
	hangTime = 10 * time.Second
	// The members' backlogs are compared whenever this share of the limit has been committed.
	comparisonShare = 8
)

// A watchdog acts on state machines that hang or fall behind. It looks once a tick, and only while the applier works.
type watchdog struct {
	woken chan struct{}

	// The goroutine of Replica.watch owns the fields below.
	applying, saving stall
	// waited is when an entry began to wait for the stalled applier, and overtaken when a voter had applied it.
	waited, overtaken time.Time
	congestion        congestion
}

func (w *watchdog) wake() { chans.Signal(w.woken) }

// watch runs the watchdog until the applier has returned, which can be long after the replica has stopped.
func (r *Replica[R]) watch(applierDone <-chan struct{}) {
	for chans.AwaitUnless(applierDone, r.watchdog.woken) {
		for active := true; active; active = r.look(time.Now()) {
			select {
			case <-time.After(r.cfg.TickInterval):
			case <-applierDone:
				return
			}
		}
	}
}

// look reports whether anything is going on that may need another look.
func (r *Replica[R]) look(now time.Time) (active bool) {
	w, a := &r.watchdog, r.applier
	working := a.activity.Load() != nil
	writing := a.saver.writing.Load()

	if took, report := w.saving.observe(now, writing, uint64(a.saver.written.Load())); report {
		r.logger.Warn("the function of Save has written nothing for long", slog.Duration("duration", took))
	}
	took, report := w.applying.observe(now, working, a.running.Load()+r.backlog.applied.Load())
	if report {
		r.logger.Warn("the state machine has applied nothing for long", slog.String("doing", a.describe()), slog.Duration("duration", took))
	}

	// A snapshot can hold up the machine, as bbolt's does when the file grows. The next leader would need one too.
	hangs := took > 0 && (!writing || now.Sub(w.saving.since) >= r.cfg.electionTimeout())
	if hangs && r.Leader() == r.cfg.ID && r.backlog.committed.Load() > r.backlog.applied.Load() {
		r.handOver(now)
	} else {
		w.waited = time.Time{}
		w.overtaken = time.Time{}
	}

	r.compareBacklogs(now)
	return working || writing || !w.congestion.since.IsZero()
}

// A stall measures how long some work has made no progress.
type stall struct {
	progress uint64
	since    time.Time     // zero while there is no work
	limit    time.Duration // of the next report
}

// observe returns the duration of the stall, and whether it should be reported now.
func (s *stall) observe(now time.Time, working bool, progress uint64) (took time.Duration, report bool) {
	if !working {
		*s = stall{}
		return 0, false
	}
	if s.since.IsZero() || progress != s.progress {
		*s = stall{progress: progress, since: now, limit: hangTime}
	}

	took = now.Sub(s.since)
	if took < s.limit {
		return took, false
	}
	s.limit *= 2
	return took, true
}

// handOver transfers the leadership of a member whose state machine is stalled, once a voter has been past that point
// for an election timeout, and for as long as it took to get there. A command that is long everywhere thus moves
// nothing.
func (r *Replica[R]) handOver(now time.Time) {
	w := &r.watchdog
	if w.waited.IsZero() {
		w.waited = now
	}

	// The members' batches end at different entries, so a voter may report more although it is stalled at the same.
	successor := bestSuccessor(r.State().Health, r.cfg.ID)
	switch {
	case successor.Applied < max(r.applier.running.Load(), r.backlog.applied.Load()+1):
		w.overtaken = time.Time{}
		return
	case w.overtaken.IsZero():
		w.overtaken = now
	}
	if now.Sub(w.overtaken) < max(w.overtaken.Sub(w.waited), r.cfg.electionTimeout()) {
		return
	}

	r.logger.Warn("transferring the leadership, because the state machine hangs",
		slog.String("doing", r.applier.describe()), slog.String("successor", successor.Member.String()))
	r.node.TransferLeadership(r.ctx, uint64(r.cfg.ID), uint64(successor.Member))
	w.overtaken = time.Time{} // If it fails, the next attempt waits longer.
}

// congestion estimates the other members' backlogs from their applied indexes. If the leader's is full, or those of so
// many voters that no majority remains, a command would wait until its outcome is unknown.
type congestion struct {
	// These describe this member's backlog at the last comparison.
	committed uint64
	total     int64

	entrySize int64     // the mean, before that comparison
	since     time.Time // from when too many members were behind, or zero
}

func (r *Replica[R]) compareBacklogs(now time.Time) {
	c := &r.watchdog.congestion
	committed, total := r.backlog.committed.Load(), r.backlog.total.Load()
	if total-c.total >= r.backlog.limit/comparisonShare && committed > c.committed {
		c.entrySize = max((total-c.total)/int64(committed-c.committed), entryOverhead)
		c.committed = committed
		c.total = total
	} else if c.since.IsZero() {
		return
	}

	// A report is a little old, so only a lasting lag counts. It then counts until it has clearly shrunk.
	health := r.State().Health
	isBeyond := func(bytes int64) bool {
		return blocksCommits(health, r.cfg.ID, r.Leader(), committed-min(uint64(bytes/c.entrySize)+1, committed))
	}
	isNear := isBeyond(r.backlog.limit / 2)
	switch {
	case isNear && c.since.IsZero():
		c.since = now
	case !isNear && !isBeyond(r.backlog.limit/4):
		c.since = time.Time{}
	}
	r.admission.congested.Store(isNear && now.Sub(c.since) >= r.cfg.electionTimeout())
}

// blocksCommits reports whether the members other than self that have applied less than index include the leader, or
// leave no majority.
func blocksCommits(h *status.Health, self, leader fabric.MemberID, index uint64) bool {
	var voters, working, behind int
	for _, m := range h.Members {
		if m.Learner {
			continue
		}

		voters++
		switch {
		case !m.Replicates():
		case m.Member == self || m.Unmeasured || m.Applied >= index:
			working++
		case m.Member == leader:
			return true
		default:
			behind++
		}
	}
	return behind > 0 && working <= voters/2
}
