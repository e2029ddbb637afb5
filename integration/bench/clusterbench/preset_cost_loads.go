package clusterbench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// deferredWait is the time for the work that members defer, such as commits of the database and hashing.
	deferredWait = 300 * time.Millisecond
	// bytesPerClient sets the number of keys: 64 clients with small values write about 10,000, and a
	// client with large values writes one.
	bytesPerClient = 40_000
	// turnTimeout bounds a turn, which usually takes a second.
	turnTimeout = 2 * time.Minute
	// updateBytes is the size of a typical object of Kubernetes.
	updateBytes = 2560
	// costPrefix is the prefix of the keys that a costLoad puts.
	costPrefix = load.Prefix + "cost/"
)

// errWrongWork is returned if a cluster has done more or less than a load has asked of it.
var errWrongWork = errors.New("the cluster did not do the work that was measured")

// A costLoad is a number of requests, which are spread over the members. The number is fixed, so that both
// systems hold the same data when their memory is compared.
type costLoad struct {
	requests int
	clients  int     // the most requests in flight
	rate     float64 // requests per second, or 0 for as many as possible
	random   bool    // the requests of a rate are due at random times

	reads     bool // the requests are linearizable reads instead of puts
	renewals  bool // the requests renew leases instead
	updates   bool // the requests are guarded transactions instead of puts, and watchers get previous values
	valueSize int
	watchers  int
	keySuffix string // selects other keys than those of a load that has failed

	// createObjects sets these fields.
	objects *objectStore
	leases  []clientv3.LeaseID
}

// createObjects writes the objects or leases that a load needs, and ties the load to their cluster. It does
// nothing for other loads.
func (l *costLoad) createObjects(ctx context.Context, s *system) (err error) {
	if l.renewals {
		l.leases, err = grantLeases(ctx, s)
		return err
	}
	if !l.updates {
		return nil
	}
	l.objects = newObjectStore(s.ledger, storedObjects)

	first := *l
	first.requests = storedObjects
	_, err = first.send(ctx, s)
	return err
}

// fillForCost warms up a new cluster, and gives its background tasks some keys to work on.
func fillForCost(ctx context.Context, s *system) error {
	// The members have changed routes while they connected.
	if err := s.noteChanges(ctx, measure.Numbers{}); err != nil {
		return err
	}

	if err := writeExisting(ctx, s); err != nil {
		return err
	}
	_, err := costLoad{requests: 1000, clients: 64, valueSize: putBytes}.send(ctx, s)
	return err
}

// turn measures the load once on s, while the other clusters of the round rest.
func (l costLoad) turn(ctx context.Context, s *system, resting ...*system) (measure.Numbers, error) {
	ctx, cancel := context.WithTimeout(ctx, turnTimeout)
	defer cancel()

	first, err := s.revision(ctx)
	if err != nil {
		return nil, err
	}
	watchers := l.watch(ctx, s)

	restBefore, beforeErr := cpuSecondsOf(resting)
	sending, err := s.meter(func() (measure.Values, error) { return l.send(ctx, s) })
	restAfter, afterErr := cpuSecondsOf(resting)
	if err := errors.Join(beforeErr, err, afterErr); err != nil {
		return nil, err
	}

	deferred, err := s.meter(func() (measure.Values, error) {
		err := l.awaitEffects(ctx, s, first, watchers)
		task.Sleep(ctx, deferredWait)
		return nil, err
	})
	if err != nil {
		return nil, err
	}

	n := measure.Numbers{
		costCPU:    (sending.cpuSeconds + deferred.cpuSeconds) * 1e6 / float64(l.requests),
		costMemory: deferred.residentMiB / float64(s.spec.members),
		"p50_ms":   sending.latencies.Stat("p50"),
	}
	if l.rate == 0 {
		// A system must gain neither from deferring its work, nor from slowing its rival down while it rests.
		correction := (deferred.cpuSeconds - (restAfter - restBefore)) / float64(runtime.GOMAXPROCS(0))
		n[opsPerSecond] = float64(l.requests) / (sending.length.Seconds() + correction)
	}
	return n, s.noteChanges(ctx, n)
}

// cpuSecondsOf returns the CPU time that the members of the clusters have used so far.
func cpuSecondsOf(systems []*system) (seconds float64, err error) {
	for _, s := range systems {
		u, err := s.usage()
		if err != nil {
			return 0, err
		}
		seconds += u.cpuSeconds
	}
	return seconds, nil
}

// send sends the requests and returns their latencies. It fails unless all of them succeed.
func (l costLoad) send(ctx context.Context, s *system) (measure.Values, error) {
	return l.sendThrough(ctx, s.clients(), s.ledger)
}

// sendThrough is like send, given a connection to each member.
func (l costLoad) sendThrough(
	ctx context.Context, members []*clientv3.Client, writes *ledger.Ledger,
) (measure.Values, error) {
	written := writes.Writes()
	writes.ValueSize = l.valueSize

	request := func(ctx context.Context, i, client int) error {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()

		cli := members[i%len(members)]
		if l.reads {
			return readExisting(ctx, cli)
		}
		if l.renewals {
			_, err := cli.KeepAliveOnce(ctx, l.leases[i%len(l.leases)])
			return err
		}
		if l.updates {
			return l.objects.write(ctx, cli, l.valueSize)
		}

		// The ledger needs one writer for each key, and numbers that increase.
		number := written + uint64(i)
		keys := uint64(bytesPerClient/l.valueSize + 1)
		key := fmt.Sprintf("%s%d/%d%s", costPrefix, client, number%keys, l.keySuffix)
		_, err := writes.Put(ctx, cli, key, number)
		return err
	}

	if l.rate > 0 {
		duration := time.Duration(float64(l.requests) / l.rate * float64(time.Second))
		paced := load.FixedRate{Rate: l.rate, Slots: l.clients}
		if l.random {
			paced.Seed = uint64(l.requests)
		}
		return paced.Run(ctx, duration, request)
	}

	latencies := make(measure.Values, l.requests)
	err := shareWork(l.clients, l.requests, func(i, client int) error {
		begin := time.Now()
		err := request(ctx, i, client)
		latencies[i] = measure.Millis(time.Since(begin))
		return err
	})
	return latencies, err
}

// awaitEffects checks that every member and every watcher has exactly one revision after first for each write.
func (l costLoad) awaitEffects(ctx context.Context, s *system, first int64, watchers []clientv3.WatchChan) error {
	want := first
	if !l.reads && !l.renewals {
		want += int64(l.requests)
	}

	got, err := s.revision(ctx)
	if err != nil {
		return err
	}
	if got != want {
		return fmt.Errorf("%w: the revision is %d, want %d", errWrongWork, got, want)
	}

	events := eventRange{first: first + 1, last: want, withPrevious: l.updates}
	for _, watcher := range watchers {
		if err := events.await(watcher); err != nil {
			return err
		}
	}
	return nil
}

// watch creates the load's watchers of all keys, which are spread over the members. The clients buffer the events.
func (l costLoad) watch(ctx context.Context, s *system) []clientv3.WatchChan {
	options := []clientv3.OpOption{clientv3.WithPrefix()}
	if l.updates {
		options = append(options, clientv3.WithPrevKV())
	}
	return task.Map(l.watchers, func(i int) clientv3.WatchChan {
		return s.atAny(i).Watch(ctx, load.Prefix, options...)
	})
}

// revision waits until all members have applied the acknowledged writes, and returns their revision.
func (s *system) revision(ctx context.Context) (revision int64, err error) {
	for i, m := range s.cluster.Members() {
		resp, err := s.client(m).Get(ctx, existingKey)
		if err != nil {
			return 0, fmt.Errorf("read the revision of %s: %w", m.Name, err)
		}

		got := resp.Header.Revision
		if i > 0 && got != revision {
			return 0, fmt.Errorf("%w: members have the revisions %d and %d", errWrongWork, revision, got)
		}
		revision = got
	}
	return revision, nil
}

// noteChanges adds the numbers of new terms and of route changes since its last call to n. After an
// election, it waits until the cluster is stable again.
func (s *system) noteChanges(ctx context.Context, n measure.Numbers) error {
	// The logs also show a change that has been undone, and a snapshot does not reset them as it does metrics.
	logs, err := s.readLogs()
	if err != nil {
		return err
	}
	total := bytes.Count(logs, []byte("peer route changed"))
	n["route_changes"] = float64(total - s.routeChanges)
	s.routeChanges = total

	before := s.term
	if term, _ := maxTerm(s.statuses(ctx, s.cluster.Members())); term != before {
		_, err = s.settle(ctx)
	}
	n["terms"] = float64(s.term - before)
	return err
}

// readLogs returns the logs of all members.
func (s *system) readLogs() (logs []byte, err error) {
	for _, m := range s.cluster.Members() {
		log, err := os.ReadFile(m.LogPath())
		if err != nil {
			return nil, err
		}
		logs = append(logs, log...)
	}
	return logs, nil
}
