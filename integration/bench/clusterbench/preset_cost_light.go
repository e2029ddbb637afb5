package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/procfs"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// restBeforeIdle is how long a cluster gets no request before it counts as idle.
	restBeforeIdle = 12 * time.Second
	// idleTurn is long enough to include the periodic work of both systems.
	idleTurn = 4 * time.Second
	// lightTurn is the length of a turn with few requests, in seconds.
	lightTurn = 3

	// leaderPause is shorter than the interval of an idle leader's rows, and longer than that of raft's heartbeats.
	leaderPause = 140 * time.Millisecond
	// renewedLeases is the number of leases that a load of renewals has. Their TTL outlasts a run.
	renewedLeases = 30
	renewedTTL    = 3600
)

// LightRows returns the rows of the budget for clusters with few or no requests. Each follows the previous one on the
// same clusters, so those with lasting effects come last.
func LightRows() []CostRow {
	puts := func(rate int) costLoad {
		return costLoad{requests: rate * lightTurn, rate: float64(rate), random: true, clients: 64, valueSize: putBytes}
	}
	renewals := puts(10)
	renewals.renewals = true

	return []CostRow{
		{Name: "idle", What: "no requests", group: lightLoads, Metric: costIdleCPU, Limit: 1},
		{Name: "puts-10", What: "10 puts per second", group: lightLoads, Metric: costCPU, Limit: 1.2, load: puts(10)},
		{Name: "puts-50", What: "50 puts per second", group: lightLoads, Metric: costCPU, Limit: 1.2, load: puts(50)},
		{Name: "renewals", What: "10 renewals of leases per second", group: lightLoads, Metric: costCPU, Limit: 1.3, load: renewals},
		{
			Name: "pauses", What: "no requests, and the leader pauses for 140 ms every 4 s",
			group: lightLoads, Metric: costIdleCPU, Limit: 1.15, pause: leaderPause,
		},
	}
}

// An idleLoad describes the measurement of clusters to which the benchmark sends no requests.
type idleLoad struct {
	rest  time.Duration // before the first turn
	turn  time.Duration
	pause time.Duration // of the leader, at the start of each turn
}

// measure measures the clusters at the same time, so that they find the CPUs in the same state.
func (l idleLoad) measure(ctx context.Context, r round, turns int) error {
	task.Sleep(ctx, l.rest)

	return task.Each(r.systems, func(s *system) error {
		for range turns {
			if err := r.take(ctx, s, l.cost); err != nil {
				return err
			}
		}
		return nil
	})
}

func (l idleLoad) cost(ctx context.Context, s *system) (measure.Numbers, error) {
	return s.withCounts(func() (measure.Numbers, error) {
		w, err := s.meter(func() (measure.Values, error) {
			if err := l.pauseLeader(ctx, s); err != nil {
				return nil, err
			}
			task.Sleep(ctx, l.turn-l.pause)
			return nil, context.Cause(ctx)
		})
		if err != nil {
			return nil, err
		}

		members := float64(s.spec.members)
		n := measure.Numbers{
			costIdleCPU: 100 * w.cpuSeconds / w.length.Seconds() / members,
			costMemory:  w.residentMiB / members,
		}
		return n, s.noteChanges(ctx, n)
	})
}

func (l idleLoad) pauseLeader(ctx context.Context, s *system) error {
	if l.pause == 0 {
		return nil
	}
	if err := s.leader.Pause(); err != nil {
		return err
	}
	task.Sleep(ctx, l.pause)
	return s.leader.Resume()
}

// grantLeases returns the leases for a load of renewals.
func grantLeases(ctx context.Context, s *system) (leases []clientv3.LeaseID, err error) {
	for i := range renewedLeases {
		resp, err := s.atAny(i).Grant(ctx, renewedTTL)
		if err != nil {
			return nil, err
		}
		leases = append(leases, resp.ID)
	}
	return leases, nil
}

// withCounts calls turn, and adds the rates of the members' wake-ups and packets to its result. Unlike CPU time, these
// hardly depend on the machine. The members must share a network namespace.
func (s *system) withCounts(turn func() (measure.Numbers, error)) (measure.Numbers, error) {
	begin := time.Now()
	before, beforeErr := s.counts()
	n, err := turn()
	after, afterErr := s.counts()
	if err := errors.Join(beforeErr, err, afterErr); err != nil {
		return nil, err
	}

	for name, count := range after {
		n[name] = (count - before[name]) / time.Since(begin).Seconds()
	}
	return n, nil
}

// counts returns the totals from which withCounts computes the rates of the same names.
func (s *system) counts() (measure.Numbers, error) {
	leader, err := procfs.NewProc(s.leader.Pid())
	if err != nil {
		return nil, err
	}
	devices, devicesErr := leader.NetDev()
	protocols, protocolsErr := leader.Snmp()
	if err := errors.Join(devicesErr, protocolsErr); err != nil {
		return nil, err
	}
	n := measure.Numbers{costPackets: float64(devices["lo"].TxPackets), costDatagrams: *protocols.Udp.OutDatagrams}

	for _, m := range s.cluster.Members() {
		threads, err := procfs.AllThreads(m.Pid())
		if err != nil {
			return nil, fmt.Errorf("list the threads of %s: %w", m.Name, err)
		}
		for _, thread := range threads {
			if status, err := thread.NewStatus(); err == nil { // The thread may have ended.
				n[costWakeUps] += float64(status.VoluntaryCtxtSwitches)
			}
		}
	}
	return n, nil
}
