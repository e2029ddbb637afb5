package bench

import (
	"crypto/rand"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/integration/rig/measure"
)

// maxLatencies bounds the number of latencies that one client stores per measurement.
const maxLatencies = 1 << 18

// A client has at most one proposal in flight, which is acknowledged when the local member has applied it.
type client struct {
	id        int
	seq       uint64         // of the latest acknowledged proposal
	reads     atomic.Uint64  // the number of its finished reads
	appliedAt chan time.Time // capacity 1
	latencies measure.Values // in microseconds
}

// A raftLoad is the clients of a group, which all run in the process of one member. A client's goroutine owns that
// client until idle is set.
type raftLoad struct {
	member  *raftMember
	leader  leadership // at the start of the load
	fail    func(error)
	reads   bool // whether the clients read instead of proposing
	filler  []byte
	clients []*client
	turns   uint64

	recording atomic.Bool // whether the latencies of new proposals are kept
	recorded  atomic.Bool // whether one has been kept
	stopping  atomic.Bool
	idle      atomic.Bool
}

func newRaftLoad(member *raftMember, env *raftEnv) *raftLoad {
	l := &raftLoad{member: member, fail: env.fail, reads: env.Load == LoadReads, filler: make([]byte, env.Size)}
	rand.Read(l.filler)
	for id := range env.Clients {
		l.clients = append(l.clients, &client{id: id, appliedAt: make(chan time.Time, 1)})
	}
	return l
}

// start makes the clients propose until stopping is set, or until they have made count proposals unless that is 0.
// If rate is 0, each proposes again as soon as it can.
func (l *raftLoad) start(rate, count int) {
	l.turns++
	l.leader = l.member.leadership()
	for _, flag := range []*atomic.Bool{&l.recording, &l.recorded, &l.stopping, &l.idle} {
		flag.Store(false)
	}

	var running sync.WaitGroup
	next := func() (time.Time, bool) { return time.Now(), !l.stopping.Load() }
	if count > 0 {
		var made atomic.Int64
		next = func() (time.Time, bool) { return time.Now(), made.Add(1) <= int64(count) }
	}
	if rate > 0 {
		arrivals := make(chan time.Time)
		next = func() (due time.Time, ok bool) {
			due, ok = <-arrivals
			return due, ok
		}
		running.Go(func() {
			defer close(arrivals)
			// Each system gets the same arrivals in its nth turn.
			if err := generateArrivals(rate, l.turns, arrivals, l.stopping.Load); err != nil {
				l.fail(err)
			}
		})
	}

	for _, c := range l.clients {
		running.Go(func() { l.run(c, next) })
	}
	go func() {
		running.Wait()
		l.idle.Store(true)
	}()
}

// run makes a request for each time that next returns. Its latency counts from that time.
func (l *raftLoad) run(c *client, next func() (due time.Time, ok bool)) {
	c.latencies = c.latencies[:0]
	for due, ok := next(); ok; due, ok = next() {
		recording := l.recording.Load()
		ended, err := l.request(c)
		if err != nil {
			// A change of the leader is no fault. The benchmark notices it, and starts a new group.
			if l.member.leadership() == l.leader {
				l.fail(err)
			}
			return
		}

		if !recording || len(c.latencies) == maxLatencies {
			continue
		}
		if len(c.latencies) == 0 {
			l.recorded.Store(true)
		}
		c.latencies = append(c.latencies, microseconds(ended.Sub(due)))
	}
}

// request makes the next proposal or read of c, and returns when that has ended.
func (l *raftLoad) request(c *client) (ended time.Time, err error) {
	if l.reads {
		if err := l.member.read(); err != nil {
			return ended, fmt.Errorf("read: %w", err)
		}
		c.reads.Add(1)
		return time.Now(), nil
	}

	if err := l.member.propose(newProposal(c.id, c.seq+1, l.filler)); err != nil {
		return ended, fmt.Errorf("propose: %w", err)
	}
	ended = <-c.appliedAt
	c.seq++
	return ended, nil
}

// acknowledge tells a client that the local member has applied its proposal.
func (l *raftLoad) acknowledge(client int) {
	select {
	case l.clients[client].appliedAt <- time.Now():
	default:
		l.fail(fmt.Errorf("applied a proposal that client %d has not made", client))
	}
}

// acknowledged returns the proposals that the clients have seen applied. The load must be idle.
func (l *raftLoad) acknowledged() (t tally) {
	for _, c := range l.clients {
		t = append(t, c.seq)
	}
	return t
}

// latencies returns the recorded latencies. The load must be idle.
func (l *raftLoad) latencies() (all measure.Values) {
	for _, c := range l.clients {
		all = append(all, c.latencies...)
	}
	return all
}

func microseconds(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }
