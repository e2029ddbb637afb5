package nemesis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/integration/rig/timeline"
)

const (
	// statusInterval is the pause between two polls of a member, and statusTimeout bounds each poll.
	statusInterval = 5 * time.Millisecond
	statusTimeout  = 500 * time.Millisecond
	// existingStatusInterval limits the load on an existing cluster, whose commands are slower anyway.
	existingStatusInterval = 50 * time.Millisecond
	// leaderTimeout bounds the wait for a leader before a timeline starts.
	leaderTimeout = time.Minute
)

// A watcher tracks the leader of a cluster. It polls each member separately, so that one that does not
// respond does not delay the others. It is safe for concurrent use.
type watcher struct {
	hosts    hosts
	interval time.Duration

	mu        sync.Mutex
	statuses  []memberStatus
	term      uint64 // the highest term
	ledTerm   uint64 // the highest term that has had a leader
	elections []time.Time
}

// A memberStatus is the latest response of a member.
type memberStatus struct {
	pid    int // of the process that responded
	term   uint64
	leads  bool
	silent bool // a later poll has failed
}

// A leadership is what a watcher knows at one moment.
type leadership struct {
	// leader is the member that leads in the highest term that has had a leader, or timeline.NoMember.
	// A member that does not respond remains the leader as long as its process exists.
	leader   int
	responds bool
	term     uint64
	// elections holds the time at which each term was first reported to have a leader.
	elections []time.Time
}

func newWatcher(s *Scene) *watcher {
	w := &watcher{hosts: s.hosts, interval: statusInterval, statuses: make([]memberStatus, s.size)}
	if s.control != nil {
		w.interval = existingStatusInterval
	}
	return w
}

// poll polls a member until ctx is done.
func (w *watcher) poll(ctx context.Context, member int) {
	for task.Sleep(ctx, w.interval) {
		pid := w.hosts.incarnation(member)
		polling, cancel := context.WithTimeout(ctx, statusTimeout)
		status, _ := site.Status(polling, w.hosts.client(member))
		cancel()
		w.note(member, pid, status)
	}
}

// note records the status of a member's process, which is nil if it did not respond.
func (w *watcher) note(member, pid int, status *etcdserverpb.StatusResponse) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if status == nil {
		w.statuses[member].silent = true
		return
	}

	w.statuses[member] = memberStatus{pid: pid, term: status.RaftTerm, leads: status.Leader == status.Header.MemberId}
	w.term = max(w.term, status.RaftTerm)
	if status.Leader != 0 && status.RaftTerm > w.ledTerm {
		w.ledTerm = status.RaftTerm
		w.elections = append(w.elections, time.Now())
	}
}

func (w *watcher) leadership() leadership {
	w.mu.Lock()
	defer w.mu.Unlock()

	l := leadership{leader: timeline.NoMember, term: w.term, elections: slices.Clip(w.elections)}
	for member, s := range w.statuses {
		if s.leads && s.term == w.ledTerm && s.pid == w.hosts.incarnation(member) {
			l.leader = member
			l.responds = !s.silent
		}
	}
	return l
}

// heardAll reports whether every member has responded at least once.
func (w *watcher) heardAll() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !slices.ContainsFunc(w.statuses, func(s memberStatus) bool { return s.term == 0 })
}

// awaitLeader waits until all members have responded and one of them leads.
func (w *watcher) awaitLeader(ctx context.Context) (leadership, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, leaderTimeout,
		errors.New("there is none, or a member is down: check the members' logs and the loss on the links"))
	defer cancel()

	for {
		complete := w.heardAll()
		l := w.leadership()
		if complete && l.responds {
			return l, nil
		}
		if !task.Sleep(ctx, statusInterval) {
			return l, fmt.Errorf("wait for a leader before the timeline: %w", context.Cause(ctx))
		}
	}
}
