package clusterbench

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/timeline"
)

const (
	// trialWriteTimeout is how much longer than its round trips a write of a trial may take.
	trialWriteTimeout = 2 * time.Second
	// maxTrialWrites bounds the writes that a trialClient has in flight. Further ones fail at once.
	maxTrialWrites = 1024
)

// A trialClient writes through one member. Each member has one for the workload and one for probes, so
// that writes that hang hold up neither the probes nor the other members.
type trialClient struct {
	put      load.Op
	isProbe  bool
	inFlight int
}

// A trialLoad sends the writes and the probes of a trial, and measures them during the timeline.
type trialLoad struct {
	cfg     TrialConfig
	wake    chan struct{} // signaled when the meter's deadline may have changed
	running sync.WaitGroup

	// mu guards all following fields. The clock is read under it, so that the meter sees times in order.
	mu         sync.Mutex
	writers    []trialClient
	probers    []trialClient
	meter      *timeline.OutageMeter // nil before and after the timeline
	start      time.Time
	leader     func() int
	active     []*timeline.Injection
	firstFault time.Duration // timeline.Never until there is one
	acked      uint64
	outages    timeline.Outages
	latency    *timeline.LatencyMeter // valid while meter is set
	latencies  timeline.Latencies
}

// newTrialLoad returns a load for a cluster, given the functions that write and probe through each member.
func newTrialLoad(cfg TrialConfig, puts, probes []load.Op) *trialLoad {
	if cfg.Members == 1 {
		cfg.RTT = 0 // The writes of a single member cross no link.
	}

	l := &trialLoad{cfg: cfg, wake: make(chan struct{}, 1), firstFault: timeline.Never}
	for member, put := range puts {
		l.writers = append(l.writers, trialClient{put: put})
		l.probers = append(l.probers, trialClient{put: probes[member], isProbe: true})
	}
	return l
}

// run starts writes at random times through random members, and probes when they are due, until ctx is done.
func (l *trialLoad) run(ctx context.Context) {
	defer l.running.Wait()
	rng := rand.New(rand.NewPCG(l.cfg.Seed, 2))

	// The schedule is absolute, so that late timers do not lower the rate.
	due := time.Now()
	for ctx.Err() == nil {
		if time.Until(due) <= 0 {
			l.write(ctx, rng.IntN(l.cfg.Members))
			pause := rng.ExpFloat64() * float64(time.Second) / float64(l.cfg.Rate)
			due = due.Add(time.Duration(pause))
		}
		untilProbe := l.probe(ctx)

		select {
		case <-time.After(min(untilProbe, time.Until(due))):
		case <-l.wake:
		case <-ctx.Done():
		}
	}
}

func (l *trialLoad) write(ctx context.Context, member int) {
	l.mu.Lock()
	defer l.mu.Unlock()

	now := time.Now()
	var measured *timeline.Write
	if l.meter != nil {
		l.meter.Began(now.Sub(l.start))
		measured = l.latency.Began(now.Sub(l.start), member)
	}
	l.send(ctx, &l.writers[member], now, measured)
}

// probe writes through every member if the meter asks for it. It returns the time until the next deadline.
func (l *trialLoad) probe(ctx context.Context) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.meter == nil {
		return timeline.Never
	}

	now := time.Now()
	if l.meter.Probe(now.Sub(l.start)) {
		for member := range l.probers {
			l.send(ctx, &l.probers[member], now, nil)
		}
	}
	return l.meter.Deadline() - now.Sub(l.start)
}

// send starts a write, and reports its result to measured, which may be nil. l.mu must be held.
func (l *trialLoad) send(ctx context.Context, c *trialClient, began time.Time, measured *timeline.Write) {
	if c.inFlight == maxTrialWrites {
		measured.Failed()
		return
	}
	c.inFlight++

	l.running.Go(func() {
		r := c.put.Do(ctx, trialWriteTimeout+tripsOfPut*max(l.cfg.RTT, l.cfg.Distances.Longest()))

		l.mu.Lock()
		defer l.mu.Unlock()
		c.inFlight--
		if r.Err != nil || l.meter == nil {
			measured.Failed()
			return
		}

		measured.Acked(r.Done.Sub(l.start))
		if !c.isProbe && !began.Before(l.start) {
			l.acked++
		}
		l.meter.Acked(time.Since(l.start), began.Sub(l.start), r.Term)
		l.adaptMeter()
		l.reschedule()
	})
}

// adaptMeter tells the meter how far the leader is from a majority. l.mu must be held.
func (l *trialLoad) adaptMeter() {
	if len(l.cfg.Distances) == 0 {
		return
	}
	if leader := l.leader(); leader != timeline.NoMember {
		l.meter.Adapt(l.cfg.Distances.ToMajority(leader, l.cfg.Members, l.cfg.RTT, l.active))
	}
}

func (l *trialLoad) reschedule() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// observe follows the course of the timeline.
func (l *trialLoad) observe(e nemesis.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()

	switch {
	case e.Stage == nemesis.Started:
		l.start = time.Now()
		l.meter = timeline.NewOutageMeter(l.cfg.RTT, e.Term)
		l.latency = timeline.NewLatencyMeter(l.cfg.Members)
		l.leader = e.Leader
		l.adaptMeter()
	case l.meter == nil:
	case e.Stage == nemesis.Beginning:
		l.firstFault = min(l.firstFault, e.At)
		l.latency.Observe(timeline.Action{Injection: e.Injection})
	case e.Stage == nemesis.Applied:
		l.active = append(l.active, e.Injection)
		l.meter.Disturbed(time.Since(l.start))
		l.reschedule()
	case e.Stage == nemesis.Ended:
		l.active = slices.DeleteFunc(l.active, func(in *timeline.Injection) bool { return in == e.Injection })
		l.latency.Observe(timeline.Action{Injection: e.Injection, End: true})
		l.meter.Disturbed(time.Since(l.start))
		l.reschedule()
	case e.Stage == nemesis.Finished:
		l.outages = l.meter.Outages(time.Since(l.start))
		l.latencies = l.latency.Latencies(time.Since(l.start))
		l.meter = nil
	}
}

// result combines the measurements with the outcome of the timeline.
func (l *trialLoad) result(o nemesis.Outcome) TrialResult {
	l.mu.Lock()
	defer l.mu.Unlock()

	return TrialResult{
		Elections:    len(o.Elections),
		Terms:        o.Terms,
		TimeToLeader: timeToLeader(l.firstFault, o.Elections),
		Outages:      l.outages,
		Latencies:    l.latencies,
		Acked:        l.acked,
		Faults:       o.Faults,
		Led:          o.Led,
	}
}

func timeToLeader(firstFault time.Duration, elections []time.Duration) time.Duration {
	if firstFault == timeline.Never {
		firstFault = 0
	}
	for _, at := range elections {
		if at >= firstFault {
			return at - firstFault
		}
	}
	return -1
}
