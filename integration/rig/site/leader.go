package site

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/raftdv/dv/integration/rig/task"
)

// leaderPoll is the pause before a member is asked for its leader again.
const leaderPoll = 50 * time.Millisecond

// Elected waits until a majority of the given hosts reports the same leader, and returns that leader's host and
// term. The leader itself need not respond.
func Elected(ctx context.Context, hosts []*Host) (leader *Host, term uint64, err error) {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	statuses := make(chan *etcdserverpb.StatusResponse)
	for _, h := range hosts {
		asking.Go(func() { h.pollStatus(ctx, statuses) })
	}

	latest := reports{}
	for {
		select {
		case <-ctx.Done():
			return nil, 0, fmt.Errorf("no majority has reported a leader: %w", ctx.Err())
		case status := <-statuses:
			agreeing, term := latest.add(status)
			i := slices.IndexFunc(hosts, func(h *Host) bool { return h.ID() == status.Leader })
			if i >= 0 && agreeing > len(hosts)/2 {
				return hosts[i], term, nil
			}
		}
	}
}

// reports holds the latest status of each member, by its ID.
type reports map[uint64]*etcdserverpb.StatusResponse

// add records a status, and returns the number of members that report the same leader and their highest term. etcd
// reports the term of the last entry that it has applied, so a member that is catching up has the new leader and an
// old term.
func (r reports) add(status *etcdserverpb.StatusResponse) (agreeing int, term uint64) {
	r[status.Header.MemberId] = status
	for _, other := range r {
		if other.Leader == status.Leader {
			agreeing++
			term = max(term, other.RaftTerm)
		}
	}
	return agreeing, term
}

func (h *Host) pollStatus(ctx context.Context, statuses chan<- *etcdserverpb.StatusResponse) {
	for ctx.Err() == nil {
		if status, err := Status(ctx, h.Client()); err == nil {
			select {
			case statuses <- status:
			case <-ctx.Done():
			}
		}
		task.Sleep(ctx, leaderPoll)
	}
}
