package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
)

// warmShare is the length of a steady load's warm-up as a fraction of the measurement.
const warmShare = 0.2

// errLeaderChanged is returned when a request fails or its response has an unexpected term.
var errLeaderChanged = errors.New("a request failed or the leader changed during the measurement")

// warmUpFor returns the length of the warm-up for a measurement of length d.
func warmUpFor(d time.Duration) time.Duration {
	return time.Duration(warmShare * float64(d))
}

// A steadyRun measures a constant load on a healthy cluster.
type steadyRun struct {
	load     load.Closed
	what     string // names the operations in errors
	warmUp   time.Duration
	duration time.Duration
}

// run starts the load, lets it warm up, and measures the operations that complete within the
// duration. A load without clients measures the idle cluster.
func (r steadyRun) run(ctx context.Context, s *system) (window, error) {
	var completed latencies
	running := r.load.Start(ctx, completed.observe)
	defer running.Finish()
	load.Sleep(ctx, r.warmUp)

	w, err := s.meter(func() (measure.Values, error) {
		completed.take() // These belong to the warm-up.
		load.Sleep(ctx, r.duration)
		return completed.take(), context.Cause(ctx)
	})
	if err != nil {
		return w, err
	}

	failed := running.Requests().Failed
	stuck := len(r.load.Clients) > 0 && len(w.latencies) == 0
	if stuck || failed > 0 {
		return w, fmt.Errorf("%d %s were acknowledged within %v and %d failed with %d clients: "+
			"the cluster is unhealthy or the duration is too short",
			len(w.latencies), r.what, r.duration, failed, len(r.load.Clients))
	}
	return w, nil
}

// measurePuts measures the puts of new clients, each of which connects to all the serving members.
func (s *system) measurePuts(ctx context.Context, clients int, serving []*cluster.Member, d time.Duration) (window, error) {
	conns, err := s.connect(clients, serving...)
	if err != nil {
		return window{}, err
	}
	defer conns.close()

	run := steadyRun{load: conns.writers(s.ledger), what: "puts", warmUp: warmUpFor(d), duration: d}
	return run.run(ctx, s)
}

// sample is like run for operations that may take longer than the duration. It returns the latencies
// of those that begin after the warm-up, at least one for each client. It fails with errLeaderChanged
// unless all operations succeed in the given term.
func (r steadyRun) sample(ctx context.Context, term uint64) (measure.Values, error) {
	begin := time.Now().Add(r.warmUp)
	end := begin.Add(r.duration)

	var samples latencies
	var disturbed atomic.Bool
	r.load.Until = func(last load.Result) bool {
		if last.Err != nil || last.Term != term {
			disturbed.Store(true)
			return true
		}
		if last.Begun.Before(begin) {
			return false
		}
		samples.observe(last)
		return !last.Done.Before(end)
	}

	running := r.load.Start(ctx, nil)
	defer running.Stop()
	running.Wait()

	if err := context.Cause(ctx); err != nil {
		return nil, err
	}
	if disturbed.Load() {
		return nil, errLeaderChanged
	}
	return samples.take(), nil
}

// retryUntilStable runs a measurement, and repeats it up to limit times if it fails with
// errLeaderChanged. It calls settle after each such failure, and returns the number of repetitions.
func retryUntilStable(limit int, attempt func() error, settle func(why error) error) (repeats int, err error) {
	for ; ; repeats++ {
		err := attempt()
		if !errors.Is(err, errLeaderChanged) {
			return repeats, err
		}

		// Settle after the last attempt too, because other cases may use the same clusters.
		if err := settle(err); err != nil {
			return repeats, err
		}
		if repeats == limit {
			return repeats, fmt.Errorf("%w, %d times in a row: check whether the machine is overloaded", err, limit+1)
		}
	}
}

// latencies collects the latencies of successful operations. It is safe for concurrent use.
type latencies struct {
	mu     sync.Mutex
	values measure.Values // in milliseconds
}

func (l *latencies) observe(r load.Result) {
	if r.Err != nil {
		return
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.values = append(l.values, measure.Millis(r.Latency()))
}

// take removes and returns the latencies collected so far.
func (l *latencies) take() measure.Values {
	l.mu.Lock()
	defer l.mu.Unlock()

	values := l.values
	l.values = nil
	return values
}

// A window is the outcome of one measurement of a steady load.
type window struct {
	latencies measure.Values // in milliseconds
	length    time.Duration
	usage
}

// usage holds the resources that all members of a cluster have used.
type usage struct {
	cpuSeconds  float64
	residentMiB float64 // at the end of the measurement
	// The traffic is counted only with clusterSpec.countPackets.
	packets float64
	bytes   float64
}

// numbers returns the usual metrics of w. The arguments name the rate and the number of operations.
func (w window) numbers(rate, count string) measure.Numbers {
	operations := float64(len(w.latencies))
	return measure.Numbers{
		rate:     operations / w.length.Seconds(),
		count:    operations,
		"p50_ms": w.latencies.Stat("p50"),
		"p99_ms": w.latencies.Stat("p99"),
		"cpu_us": w.cpuSeconds * 1e6 / operations,
	}
}

// meter calls run, which returns latencies, and adds the elapsed time and the members' usage.
func (s *system) meter(run func() (measure.Values, error)) (w window, err error) {
	before, err := s.usage()
	if err != nil {
		return w, err
	}

	begin := time.Now()
	w.latencies, err = run()
	if err != nil {
		return w, err
	}
	w.length = time.Since(begin)

	after, err := s.usage()
	w.cpuSeconds = after.cpuSeconds - before.cpuSeconds
	w.residentMiB = after.residentMiB
	w.packets = after.packets - before.packets
	w.bytes = after.bytes - before.bytes
	return w, err
}

// usage returns what the members have used so far.
func (s *system) usage() (u usage, err error) {
	for _, m := range s.cluster.Members() {
		if err := u.addProcess(m.Pid()); err != nil {
			return u, fmt.Errorf("read the CPU time and memory of %s: %w", m.Name, err)
		}
	}

	if s.spec.countPackets {
		sent, err := s.env.hosts().Sent()
		if err != nil {
			return u, err
		}
		u.packets = float64(sent.Packets)
		u.bytes = float64(sent.Bytes)
	}
	return u, nil
}

// addProcess adds the CPU time and the memory of a process.
func (u *usage) addProcess(pid int) error {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return err
	}
	stat, err := p.Stat()
	if err != nil {
		return err
	}
	u.residentMiB += float64(stat.ResidentMemory()) / (1 << 20)

	// The CPU time in stat has steps of 10 ms, which is all that an idle member uses in a second. This is
	// the clock that clock_getcpuclockid(3) returns.
	clock := int32(^pid<<3 | 2)
	var used unix.Timespec
	if err := unix.ClockGettime(clock, &used); err != nil {
		return err
	}
	u.cpuSeconds += time.Duration(used.Nano()).Seconds()
	return nil
}
