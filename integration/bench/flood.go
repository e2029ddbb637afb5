package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// stepsPerClockRead is the number of entries that are sent between two reads of the clock.
const stepsPerClockRead = 16

// A floodResult is the result of one throughput measurement.
type floodResult struct {
	perSecond float64
	cpu       float64 // CPU time in µs per delivered message
	allocs    float64 // allocations per delivered message
	sent      uint64  // messages, including the warm-up
}

// A flood is a running throughput measurement.
type flood struct {
	g         *group
	load      load
	followers []*follower
	// first is the index of the last entry that was sent before this measurement.
	first uint64
	// wakeAt is the index that the slowest follower must reach before the leader continues. A
	// follower that reaches it signals wake.
	wakeAt atomic.Uint64
	wake   chan struct{}
	failed chan error
	timer  *time.Timer
	stop   chan struct{} // closed to stop the followers' goroutines
	wg     sync.WaitGroup
}

// A load describes the messages that a throughput measurement sends.
type load struct {
	size   int
	window uint64
	// acks selects when an entry stops counting as in flight: when the follower's response reaches
	// the leader if true, and when the entry reaches the follower if false.
	acks bool
}

// minRepeatingBytes is the least amount in flight with which the transport can move appends to another connection.
const minRepeatingBytes = 72 << 10

// maxRepeats returns how many duplicates a follower may receive along with the given number of entries. When
// appends change their connection, the transport repeats those in flight, which must remain the exception.
func (l load) maxRepeats(entries uint64) uint64 {
	if l.window*uint64(l.size) < minRepeatingBytes {
		return 0
	}
	return 2*l.window + entries/4
}

// A follower tracks which entries one receiving member has received and acknowledged. It is padded
// to a cache line to avoid false sharing between followers.
type follower struct {
	last     atomic.Uint64
	repeated atomic.Uint64
	acked    atomic.Uint64 // highest index whose acknowledgement has reached the leader
	advanced chan struct{} // signaled whenever the follower receives a new entry
	_        [32]byte
}

// runFlood sends entries for about d, and measures the part after the warm-up.
func runFlood(ctx context.Context, g *group, l load, d time.Duration) (floodResult, error) {
	f := newFlood(g, l)
	defer f.close()
	res, err := f.send(ctx, d)
	if err == nil {
		err = f.drain(ctx)
	}
	if err != nil {
		return res, fmt.Errorf("%s with %d members: %w (%s)", g.sys.name, len(g.members), err, g.diagnostics())
	}
	res.sent = (g.index - f.first) * uint64(len(f.followers))
	return res, g.ready()
}

func newFlood(g *group, l load) *flood {
	f := &flood{
		g: g, load: l, wake: make(chan struct{}, 1), failed: make(chan error, 1), timer: time.NewTimer(g.stallTimeout),
		stop: make(chan struct{}), first: g.index,
	}
	f.wakeAt.Store(math.MaxUint64)
	for _, m := range g.followers() {
		s := &follower{advanced: make(chan struct{}, 1)}
		s.last.Store(g.index)
		s.acked.Store(g.index)
		f.followers = append(f.followers, s)
		m.node.on(func(msg *raftpb.Message) { f.delivered(s, msg) })
		if l.acks {
			f.wg.Go(func() { f.acknowledge(m, s) })
		}
	}
	if l.acks {
		g.leader().node.on(f.handleAck)
	}
	return f
}

func (f *flood) close() {
	f.timer.Stop()
	close(f.stop)
	f.wg.Wait()
	for _, m := range f.g.members {
		m.node.ignore()
	}
}

// delivered handles a message at a follower. It fails the measurement unless the message carries
// the next entry, or is a repetition that the load permits.
func (f *flood) delivered(s *follower, m *raftpb.Message) {
	index, err := entryIndex(m, f.load.size)
	before := s.last.Load()
	if want := before + 1; err == nil && index > want {
		err = fmt.Errorf("got entry %d, want entry %d: a message was lost or reordered", index, want)
	}
	if err != nil {
		f.fail(err)
		return
	}
	if index <= before || !s.last.CompareAndSwap(before, index) {
		if n := s.repeated.Add(1); n > f.load.maxRepeats(before-f.first) {
			f.fail(fmt.Errorf("got entry %d again: %d of %d messages were duplicated", index, n, before-f.first))
		}
		return
	}

	if f.load.acks {
		signal(s.advanced)
	} else if at := f.wakeAt.Load(); before < at && at <= index {
		signal(f.wake)
	}
}

// acknowledge simulates a follower's raft loop. Each iteration acknowledges all entries that have
// been delivered so far.
func (f *flood) acknowledge(m *member, s *follower) {
	for {
		select {
		case <-s.advanced:
		case <-f.stop:
			return
		}
		m.tr.Send([]*raftpb.Message{newAppResp(m.id, f.g.leader().id, s.last.Load())})
	}
}

// handleAck handles a follower's response at the leader.
func (f *flood) handleAck(m *raftpb.Message) {
	at := int(m.GetFrom()) - 2 // The leader has ID 1, so follower IDs start at 2.
	if m.GetType() != raftpb.MsgAppResp || at < 0 || at >= len(f.followers) || m.GetIndex() > f.followers[at].last.Load() {
		f.fail(fmt.Errorf("unexpected message at the leader: %v", m))
		return
	}
	s := f.followers[at]
	s.acked.Store(max(m.GetIndex(), s.acked.Load()))
	if m.GetIndex() >= f.wakeAt.Load() {
		signal(f.wake)
	}
}

func (f *flood) fail(err error) {
	select {
	case f.failed <- err:
	default:
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// maxOverrunFactor bounds how long a measurement waits for its first delivery, as a multiple of its
// duration.
const maxOverrunFactor = 50

// send runs the leader. It returns the resources used between the end of the warm-up and the end of
// the measurement, which can be later than d on a busy machine.
func (f *flood) send(ctx context.Context, d time.Duration) (res floodResult, err error) {
	factory := newMessageFactory(f.g.leader().id, f.g.followers(), f.load.size, int(f.load.window))
	begin := time.Now()
	var first usage
	var before uint64
	for step := 1; ; step++ {
		if err := f.step(ctx, factory); err != nil {
			return res, err
		}
		if step%stepsPerClockRead != 0 {
			continue
		}
		if ctx.Err() != nil {
			return res, context.Cause(ctx)
		}
		switch {
		case first.at.IsZero():
			if time.Since(begin) >= time.Duration(warmUp*float64(d)) {
				before = f.deliveries()
				if first, err = readUsage(); err != nil {
					return res, err
				}
			}
		case time.Since(first.at) >= time.Duration((1-warmUp)*float64(d)):
			n := f.deliveries() - before
			if n == 0 && time.Since(first.at) < maxOverrunFactor*d {
				continue // The machine may be overloaded, so keep waiting.
			}
			last, err := readUsage()
			if err == nil && n > 0 {
				return perDelivery(first, last, n), nil
			}
			return res, cmp.Or(err, errNoDeliveries)
		}
	}
}

// step waits until the number of entries in flight is below the limit, and sends one entry to all
// followers.
func (f *flood) step(ctx context.Context, factory *messageFactory) error {
	if f.g.index-f.slowest() >= f.load.window {
		if err := f.wait(ctx, f.g.index-f.load.window/2); err != nil {
			return err
		}
	}
	f.g.index++
	f.g.leader().tr.Send(factory.step(f.g.index))
	return nil
}

var errNoDeliveries = errors.New("no message was delivered after the warm-up: use a longer duration")

func perDelivery(first, last usage, n uint64) floodResult {
	return floodResult{
		perSecond: float64(n) / last.at.Sub(first.at).Seconds(),
		cpu:       float64((last.cpu - first.cpu).Nanoseconds()) / 1e3 / float64(n),
		allocs:    float64(last.mallocs-first.mallocs) / float64(n),
	}
}

// wait blocks until the slowest follower has reached index.
func (f *flood) wait(ctx context.Context, index uint64) error {
	f.wakeAt.Store(index)
	defer f.wakeAt.Store(math.MaxUint64)
	f.timer.Reset(f.g.stallTimeout)
	for f.slowest() < index {
		select {
		case <-f.wake:
		case err := <-f.failed:
			return err
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-f.timer.C:
			return fmt.Errorf("no progress for %v: the slowest follower has %d of %d entries, so messages were lost",
				f.g.stallTimeout, f.slowest(), f.g.index)
		}
	}
	return nil
}

// drain waits for the entries in flight, so that they cannot affect the next measurement.
func (f *flood) drain(ctx context.Context) error {
	if err := f.wait(ctx, f.g.index); err != nil {
		return err
	}
	select {
	case err := <-f.failed:
		return err
	default:
		return nil
	}
}

// slowest returns the index of the slowest follower, as known to the leader.
func (f *flood) slowest() uint64 {
	low := uint64(math.MaxUint64)
	for _, s := range f.followers {
		if f.load.acks {
			low = min(low, s.acked.Load())
		} else {
			low = min(low, s.last.Load())
		}
	}
	return low
}

// deliveries returns the total number of entries delivered to all followers since the group was
// opened.
func (f *flood) deliveries() (n uint64) {
	for _, s := range f.followers {
		n += s.last.Load()
	}
	return n
}
