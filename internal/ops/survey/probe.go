package survey

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	// writesPerProbe is two, because etcd may apply an entry before it has saved it. It takes the next entry
	// from raft only afterwards.
	writesPerProbe = 2
	// writeGraces is the number of graces within which a write through a working member completes.
	writeGraces = 3
	// maxInspections bounds how often an inspection is made if the leader keeps changing.
	maxInspections = 3
	// recheckInterval is the pause between the rounds that wait for a member to apply the probes.
	recheckInterval = 100 * time.Millisecond
)

// Inspect is like Observe, but does not rely on earlier calls or on other clients. It sends writes that
// change nothing through each voter that seems to work. Nothing else reveals that the disk of an idle stock
// member hangs, or that a member accepts no entries.
func (c *Collector) Inspect(ctx context.Context) *Assessment {
	a := Assess(c.collect(ctx, c.inspecting))
	for n := 1; a.Leader != 0; n++ {
		after := c.awaitProbes(ctx, a)
		isStable := after.Leader == a.Leader && after.Term == a.Term
		if isStable || n == maxInspections {
			return after
		}

		// A change of leader loses writes, which says nothing about the members.
		e := after.evidence
		e.Probes = nil
		e.Due = 0
		a = Assess(e)
	}
	return a
}

// awaitProbes probes the members, and waits for those that it cannot probe to apply the others' probes.
func (c *Collector) awaitProbes(ctx context.Context, before *Assessment) *Assessment {
	probes := c.probeAll(ctx, before)
	due := before.committed
	if anySucceeded(probes) {
		due += writesPerProbe
		c.checkPassword(ctx, before, c.inspecting.limit)
	}

	deadline := time.Now().Add(applyGraces * c.grace)
	for {
		isLast := time.Now().After(deadline)
		e := c.collect(ctx, c.inspecting)
		e.Probes = probes
		e.Due = due

		a := Assess(e)
		if isLast || !slices.ContainsFunc(a.Members, func(m *Member) bool { return m.overdue }) {
			return a
		}

		if !chans.Await(ctx, time.After(recheckInterval)) {
			return a
		}
	}
}

func anySucceeded(probes map[fabric.MemberID]error) bool {
	for _, err := range probes {
		if err == nil {
			return true
		}
	}
	return false
}

func (c *Collector) probeAll(ctx context.Context, a *Assessment) map[fabric.MemberID]error {
	results := make(map[fabric.MemberID]error)
	var mu sync.Mutex
	var probes sync.WaitGroup
	for _, m := range a.Members {
		mayWork := m.Works || m.Cause == status.ApplyStalled
		if m.Learner || !mayWork || m.Status == nil {
			continue
		}

		probes.Go(func() {
			var err error
			for i := 0; i < writesPerProbe && err == nil; i++ {
				err = c.write(ctx, m)
			}

			mu.Lock()
			defer mu.Unlock()
			results[m.Member] = err
		})
	}
	probes.Wait()
	return results
}

// write lists etcd's alarms, as "etcdctl endpoint health" does. That request goes through raft's log, and
// returns when the member has applied it. Any user may make it, also during an alarm.
func (c *Collector) write(ctx context.Context, m *Member) error {
	timeout := writeGraces * c.grace
	ctx, cancel := context.WithTimeout(c.withToken(ctx), timeout)
	defer cancel()

	_, conn, err := c.connect(m.Endpoint)
	if err != nil {
		return err
	}

	response, err := pb.NewMaintenanceClient(conn).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_GET})
	switch {
	case grpcstatus.Code(err) == codes.DeadlineExceeded:
		return fmt.Errorf("no answer within %v", timeout)
	case err != nil:
		return errors.New(grpcstatus.Convert(err).Message())
	case fabric.MemberID(response.GetHeader().GetMemberId()) != m.Member:
		return errors.New("another member has answered: pass the members' own URLs, not that of a proxy")
	}
	return nil
}
