//go:build long

package scheduled

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	rig "github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/scheduled"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/ops/schedule"
)

const (
	// idlePutTime and floodPutTime are the durations of the measurements on idle and saturated links.
	idlePutTime  = 500 * time.Millisecond
	floodPutTime = 1500 * time.Millisecond

	// oversizedValue is the size in bytes of a value that exceeds the largest one of the schedule.
	oversizedValue = 1 << 20
	// maxFailover bounds the pause in writes after the leader is killed. Raft alone needs twice as long.
	maxFailover = engine.DefaultElectionTimeout / 2
	// maxElectionRounds is the bound on the rounds of one election.
	maxElectionRounds = 3
)

// Behind the schedule, ordered etcd-dv must keep its latency, its leader and its order through a flood
// and through puts of the largest value that raftdv schedule prints. It must also replace its leader
// during the flood, and during such a put. The log has the figures that the guide publishes.
func TestOrderedEtcdBehindScheduleSurvivesFloodAndFailover(t *testing.T) {
	for _, size := range []int{3, 5} {
		t.Run(fmt.Sprint(size, "_members"), func(t *testing.T) {
			if !inGuest() {
				runInGuest(t, build(t, rig.EtcdDV))
				return
			}
			checkScheduledEtcd(t, startEtcd(t, rig.EtcdDV, size, scheduled.Gates))
		})
	}
}

func checkScheduledEtcd(t *testing.T, e *etcd) {
	largest := e.network.Schedule.LargestValue() - len(largeKey)
	before := e.standings()
	idle := e.measurePuts("idle links", idlePutTime)

	e.duringFlood(func() {
		saturated := e.measurePuts("saturated links", floodPutTime)
		checkLatencyKept(t, saturated.local, idle.local, 50)
		check(t, e.putLarge(e.leader(), largest))
		e.checkUndisturbed("the flood and the largest value", before)

		// The congestion windows have grown now, so they no longer keep the queue short.
		check(t, e.putLarge(e.followers()[0], largest))
		e.checkUndisturbed("the largest value at a follower", before)

		e.checkFailover(before)
	})
	e.restartKilled()

	e.duringFlood(func() {
		before := e.standings()
		wait := e.beginLargePut(largest)
		defer wait()
		e.checkFailover(before)
	})
	e.restartKilled()

	e.putOversized()
	poll.NoError(t, "all members have delivered the same frames", e.checkSameOrder)
	e.checkNoPutLost()
}

// checkFailover kills the leader, and checks that it is replaced quickly and without bypassing the order.
func (e *etcd) checkFailover(before map[string]standing) {
	if gap := e.killLeader(); gap > maxFailover {
		e.t.Errorf("writes resumed after %v, want at most %v", gap, maxFailover)
	}
	e.waitSettled()

	for name, after := range e.standings() {
		if rounds := after.term - before[name].term; rounds < 1 || rounds > maxElectionRounds {
			e.t.Errorf("%s has advanced by %d terms, want 1 to %d", name, rounds, maxElectionRounds)
		}
		if after.bypassEpisodes != before[name].bypassEpisodes {
			e.t.Errorf("%s has bypassed the order during the failover", name)
		}
	}
}

// beginLargePut begins a put at the leader, and returns while its value is on the way to the followers. The
// result ends the put, which may fail.
func (e *etcd) beginLargePut(size int) (end func()) {
	client := e.connect(e.leader(), e.network.DialLocal)
	ctx, cancel := context.WithCancel(e.t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = client.Put(ctx, largeKey, string(make([]byte, size)))
	}()

	sleep(e.t, schedule.MaxValueTime/8)
	select {
	case <-done:
		e.t.Error("the large put has ended too soon for a failure during it")
	default:
	}

	return func() {
		cancel()
		<-done
	}
}

// These runs are the alternatives in the guide's comparison. The first is also the negative control,
// which shows that the flood harms a cluster that nothing protects.
func TestFloodSlowsEtcdUnlessRaftHasPriority(t *testing.T) {
	for _, c := range []struct {
		program  rig.Program
		queue    scheduled.Queue
		wantSlow bool
	}{
		{program: rig.Etcd, queue: scheduled.FIFO, wantSlow: true},
		{program: rig.EtcdDV, queue: scheduled.Priority},
	} {
		t.Run(c.program.Name+"_"+string(c.queue), func(t *testing.T) {
			if !inGuest() {
				runInGuest(t, build(t, c.program))
				return
			}

			e := startEtcd(t, c.program, members, c.queue)
			idle := e.measurePuts("idle links", idlePutTime)
			e.duringFlood(func() {
				saturated := e.measurePuts("saturated links", floodPutTime)
				slowdown := float64(saturated.local.percentile(50)) / float64(idle.local.percentile(50))
				if slow := slowdown >= minSlowdown; slow != c.wantSlow {
					t.Errorf("the flood slowed local puts by a factor of %.1f; want %d or more: %v",
						slowdown, minSlowdown, c.wantSlow)
				}
				e.killLeader()
			})

			e.restartKilled()
			e.putOversized()
			e.checkNoPutLost()
		})
	}
}

// putLatencies holds the latencies of clients on the leader's host and on another host.
type putLatencies struct {
	local  latencies
	remote latencies
}

// measurePuts sends small puts to the leader from a local and a remote client at once.
func (e *etcd) measurePuts(label string, d time.Duration) (l putLatencies) {
	leader := e.leader()
	local := e.connect(leader, e.network.DialLocal)
	remote := e.connect(leader, e.network.DialRemote)

	begin := time.Now()
	done := func() bool { return time.Since(begin) >= d }
	var clients sync.WaitGroup
	var localErr, remoteErr error
	clients.Go(func() { l.local, localErr = e.putUntil(local, done) })
	clients.Go(func() { l.remote, remoteErr = e.putUntil(remote, done) })
	clients.Wait()
	check(e.t, errors.Join(localErr, remoteErr))

	e.t.Logf("%s, local client: %v", label, l.local)
	e.t.Logf("%s, remote client: %v", label, l.remote)
	return l
}

// putLarge puts one value of the given size at a member, while another client sends small puts.
func (e *etcd) putLarge(m *rig.Member, size int) error {
	client := e.connect(m, e.network.DialLocal)
	result := make(chan error, 1)
	var took time.Duration
	go func() {
		begin := time.Now()
		_, err := client.Put(e.t.Context(), largeKey, string(make([]byte, size)))
		took = time.Since(begin)
		result <- err
	}()

	small, err := e.putUntil(client, func() bool { return len(result) > 0 })
	e.t.Logf("a put of %d bytes took %v, and the slowest small put meanwhile %v", size, took, slices.Max(small))
	return errors.Join(<-result, err)
}

// putOversized puts a value that may exceed the capacity for longer than etcd's request timeout. Puts may
// fail meanwhile, but the cluster must recover.
func (e *etcd) putOversized() {
	begin := time.Now()
	if err := e.putLarge(e.leader(), oversizedValue); err != nil {
		e.t.Logf("not all of those puts succeeded: %v", err)
	}

	client := e.connect(e.leader(), e.network.DialLocal)
	poll.NoError(e.t, "a put succeeds", func() error { return e.put(client, attemptTimeout) })
	e.waitSettled()
	e.t.Logf("the cluster had recovered %v after the large put began", time.Since(begin))
}

// duringFlood calls f while the links are saturated.
func (e *etcd) duringFlood(f func()) {
	flood, err := e.network.StartFlood(e.t.Context())
	check(e.t, err)
	defer func() {
		check(e.t, flood.Stop())
		sleep(e.t, scheduled.FillTime)
	}()

	sleep(e.t, scheduled.FillTime)
	underruns := flood.Underruns()
	f()
	if empty := flood.Underruns() - underruns; empty > 0 {
		e.t.Errorf("the links were not saturated: the flood found a host's queue empty %d times", empty)
	}
}
