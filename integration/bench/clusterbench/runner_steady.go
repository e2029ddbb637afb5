package clusterbench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// warmShare is the length of a steady load's warm-up as a fraction of the measurement.
	warmShare = 0.2
	// maxTurnRepeats is how often a turn is repeated because the leader changed.
	maxTurnRepeats = 2
)

// errLeaderChanged is returned when a measurement ends in a later term than it began.
var errLeaderChanged = errors.New("the leader changed during the measurement")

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
	task.Sleep(ctx, r.warmUp)

	w, err := s.meter(func() (measure.Values, error) {
		completed.take() // These belong to the warm-up.
		task.Sleep(ctx, r.duration)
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

// inOneTerm calls turn after the processes in pids have finished their background writes. It repeats the call
// if the leader has changed, and returns the number of repetitions.
func (s *system) inOneTerm(ctx context.Context, pids []int, turn func() error) (repeats int, err error) {
	attempt := func() error {
		if err := measure.AwaitIdle(ctx, pids...); err != nil {
			return err
		}
		err := turn()
		if isWrongAnswer(err) {
			return err
		}

		// A leader change invalidates the measurement, and also explains a request that has failed.
		term, ok := maxTerm(s.statuses(ctx, s.cluster.Members()))
		if ok && term != s.term {
			return errLeaderChanged
		}
		return err
	}
	settle := func(error) error {
		_, err := s.settle(ctx)
		return err
	}
	return retryUntilStable(maxTurnRepeats, attempt, settle)
}

// isWrongAnswer reports whether err shows a violation of consistency, which no election can excuse.
func isWrongAnswer(err error) bool {
	wrong := []error{errStaleRead, ledger.ErrLost, errWrongEvent, errTwoHolders}
	return slices.ContainsFunc(wrong, func(target error) bool { return errors.Is(err, target) })
}

// firstFault returns the first wrong answer among errs, or else the first error. A wrong answer must not be
// hidden by an earlier timeout, which an election would excuse.
func firstFault(errs []error) error {
	if i := slices.IndexFunc(errs, isWrongAnswer); i >= 0 {
		return errs[i]
	}
	return cmp.Or(errs...)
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
	if r.Err == nil {
		l.add(r.Latency())
	}
}

func (l *latencies) add(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.values = append(l.values, measure.Millis(d))
}

func (l *latencies) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.values)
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
		sent, err := s.site.Namespaces.Sent()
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
