package clusterbench

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	pollEvery     = 100 * time.Millisecond
	statusTimeout = time.Second
	// settleFor is how long all members must agree on the leader and the log before the cluster
	// counts as stable and a measurement may start.
	settleFor     = 2 * time.Second
	settleTimeout = 90 * time.Second
	// nudgeEvery is the interval between writes while the members disagree.
	nudgeEvery = 2 * time.Second
	// fabricsTimeout bounds how long the members of a new cluster may take to choose their routes.
	fabricsTimeout = 10 * time.Second
	rafthttp       = "rafthttp"
)

// A leadership is a leader and its term.
type leadership struct {
	leader *cluster.Member
	term   uint64
}

// statuses queries the members concurrently. The result is nil for each member that did not
// respond.
func (s *system) statuses(ctx context.Context, members []*cluster.Member) []*clientv3.StatusResponse {
	return task.Map(len(members), func(i int) *clientv3.StatusResponse {
		return s.status(ctx, members[i], statusTimeout)
	})
}

// status returns the status of a member, or nil if it does not respond.
func (s *system) status(ctx context.Context, m *cluster.Member, timeout time.Duration) *clientv3.StatusResponse {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	st, err := s.client(m).Status(ctx, m.ClientURL)
	if err != nil {
		return nil
	}
	return st
}

// leads reports whether st comes from a member that considers itself the leader.
func leads(st *clientv3.StatusResponse) bool {
	return st != nil && st.Leader != 0 && st.Leader == st.Header.MemberId
}

// maxTerm returns the highest term in the responses, and false if no member responded.
func maxTerm(answers []*clientv3.StatusResponse) (term uint64, ok bool) {
	for _, st := range answers {
		if st != nil {
			term = max(term, st.RaftTerm)
			ok = true
		}
	}
	return term, ok
}

// leaders is the set of terms in which a leader was observed.
type leaders map[uint64]bool

func (l leaders) note(answers []*clientv3.StatusResponse) {
	for _, st := range answers {
		if st != nil && st.Leader != 0 {
			l[st.RaftTerm] = true
		}
	}
}

// changes returns the number of leader changes. Reelecting the same member in a later term counts
// as a change.
func (l leaders) changes() int {
	return max(0, len(l)-1)
}

// agreed returns the leader and term that all members report. It returns false if they disagree, or
// if any of them did not respond or lags behind.
func agreed(members []*cluster.Member, answers []*clientv3.StatusResponse) (leadership, bool) {
	var l leadership
	for i, st := range answers {
		if st == nil {
			return leadership{}, false
		}

		first := answers[0]
		sameLeader := st.Leader == first.Leader && st.RaftTerm == first.RaftTerm
		sameLog := st.RaftIndex == first.RaftIndex && st.RaftAppliedIndex == first.RaftAppliedIndex
		if !sameLeader || !sameLog {
			return leadership{}, false
		}

		if leads(st) {
			l = leadership{leader: members[i], term: st.RaftTerm}
		}
	}
	return l, l.leader != nil
}

// settle waits until the cluster is stable: all members have agreed on the leader and the applied
// index for settleFor, and use only the fabrics that they used after startup. It returns the leaders
// that it observed while waiting.
func (s *system) settle(ctx context.Context) (leaders, error) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()

	var (
		last   leadership
		since  time.Time // when the cluster was last found to be unstable
		reason string    // why it was
	)
	members := s.cluster.Members()
	seen := leaders{}
	nudged := time.Now()
	nudges := 0
	for {
		answers := s.statuses(ctx, members)
		seen.note(answers)

		current, ok := agreed(members, answers)
		if !ok || current != last {
			last = current
			since = time.Now()
			reason = "the members do not agree on the leader or the applied index"
		}

		// A member that caught up from a snapshot reports its old applied index, and may refuse
		// writes, until it applies another entry. If this write fails, the next uses another member.
		if !ok && time.Since(nudged) >= nudgeEvery {
			through := members[nudges%len(members)]
			load.Insert(s.client(through), s.ledger).Do(ctx, nudgeEvery)
			nudged = time.Now()
			nudges++
		}

		// The fabrics are queried last, because that is the most expensive query for the members.
		if ok && time.Since(since) >= s.settleFor() {
			err := s.checkFabrics(ctx)
			if err == nil {
				s.leadership = current
				return seen, nil
			}
			since = time.Now()
			reason = err.Error()
		}

		if !task.Sleep(ctx, pollEvery) {
			return seen, fmt.Errorf("the %s cluster did not become stable within %v (%s): %w: "+
				"check whether the machine is overloaded", s.name, settleTimeout, reason, context.Cause(ctx))
		}
	}
}

func (s *system) settleFor() time.Duration { return cmp.Or(s.spec.settleFor, settleFor) }

// awaitReady waits until every member serves linearizable reads. It fails at once if a member has exited.
func (s *system) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()

	for _, m := range s.cluster.Members() {
		if err := m.WaitReady(ctx); err != nil {
			return fmt.Errorf("the %s cluster did not recover: %w", s.name, err)
		}
	}
	return nil
}

// checkFabrics returns an error unless the members use only the fabrics that they used after startup.
func (s *system) checkFabrics(ctx context.Context) error {
	if s.fabrics == nil {
		return nil
	}

	now := s.fabricsNow(ctx)
	isNew := func(fabric string) bool { return !slices.Contains(s.fabrics, fabric) }
	if now == nil || slices.ContainsFunc(now, isNew) {
		return fmt.Errorf("the members use the fabrics %v, want %v", now, s.fabrics)
	}
	return nil
}

// awaitFabrics returns the fabrics that a new cluster uses, or nil if it has none. Members may switch
// to a faster one shortly after they connect, so it waits until none uses rafthttp and nothing has
// changed for settleFor, or until fabricsTimeout expires.
func (s *system) awaitFabrics(ctx context.Context) (fabrics []string) {
	if s.hasSidecars || len(s.cluster.Members()) == 1 {
		return nil
	}
	if isStock(s.name) {
		// The baseline may be etcd-dv too, and must then get the same time.
		if states, _ := s.cluster.Members()[0].States(ctx); len(states) == 0 {
			return nil
		}
	}

	ctx, cancel := context.WithTimeout(ctx, fabricsTimeout)
	defer cancel()
	since := time.Now()
	for ctx.Err() == nil {
		connected := len(fabrics) > 0 && !slices.Contains(fabrics, rafthttp)
		if connected && time.Since(since) >= s.settleFor() {
			break
		}

		if now := s.fabricsNow(ctx); now != nil && !slices.Equal(now, fabrics) {
			fabrics = now
			since = time.Now()
		}
		task.Sleep(ctx, pollEvery)
	}
	return fabrics
}

// fabricsNow returns the names of the fabrics that currently carry the members' messages, or nil
// if a member does not respond.
func (s *system) fabricsNow(ctx context.Context) []string {
	all := map[string]bool{}
	for _, m := range s.cluster.Members() {
		states, err := m.States(ctx)
		if err != nil {
			return nil
		}

		// A member without a transport of ours reports no state.
		if len(states) == 0 {
			all[rafthttp] = true
		}
		for _, st := range states {
			for _, p := range st.Peers {
				all[p.Route] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(all))
}

func (s *system) fabricNames() string { return strings.Join(s.fabrics, ",") }
