package replica

import (
	"log/slog"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
)

// hangTime is for how long the program's code must make no progress before that is logged. The report is repeated
// whenever the time has doubled.
const hangTime = 10 * time.Second

// A watchdog acts on state machines that hang or fall behind. It looks once a tick, and only while the applier works.
type watchdog struct {
	woken chan struct{}

	// The goroutine of Replica.watch owns the fields below.
	applying, saving stall
	handover         handover
	congestion       congestion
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
		w.handover = handover{}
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

// A handover decides when a leader whose state machine is stalled gives way to the best other voter. That voter must
// have been past the leader's entry, and have kept working, for an election timeout, and for as long as it took to get
// there. A call that is long everywhere thus moves nothing.
type handover struct {
	waited    time.Time // when an entry began to wait
	overtaken time.Time // from when the voter was past it and working, or zero
	voter     stall
}

// isDue takes the voter's applied index, and the index of the entry at which the leader is stalled.
func (h *handover) isDue(now time.Time, applied, stalled, committed uint64, timeout time.Duration) bool {
	if h.waited.IsZero() {
		h.waited = now
	}

	// The members' batches end at different entries, so the voter may be in the same call, such as Save, a little
	// further on. The longer the leader is stalled, the slower the voter may be.
	pause, _ := h.voter.observe(now, applied < committed, applied)
	switch {
	case applied < stalled || pause > max(timeout/2, now.Sub(h.waited)/4):
		h.overtaken = time.Time{}
	case h.overtaken.IsZero():
		h.overtaken = now
	case now.Sub(h.overtaken) >= max(h.overtaken.Sub(h.waited), timeout):
		h.overtaken = time.Time{} // If the transfer fails, the next one waits longer.
		return true
	}
	return false
}

// handOver transfers the leadership of a member whose state machine is stalled, if that is due.
func (r *Replica[R]) handOver(now time.Time) {
	successor := bestSuccessor(r.State().Health, r.cfg.ID)
	stalled := max(r.applier.running.Load(), r.backlog.applied.Load()+1)
	if !r.watchdog.handover.isDue(now, successor.Applied, stalled, r.backlog.committed.Load(), r.cfg.electionTimeout()) {
		return
	}

	r.logger.Warn("transferring the leadership, because the state machine hangs",
		slog.String("doing", r.applier.describe()), slog.String("successor", successor.Member.String()))
	r.node.TransferLeadership(r.ctx, uint64(r.cfg.ID), uint64(successor.Member))
}
