//go:build patched && !race

package storetest

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
)

// This comparison takes over a minute with the race detector, for which racingwatch_test.go has a test.

const slowWatchers = "etcd_debugging_mvcc_slow_watcher_total"

// watchRandomly starts watches between writes and snapshots, with a client that reads now and then, and describes what
// they get. Some start before the last compaction.
func (c *comparison) watchRandomly(s *subject, random *rand.Rand) (lines []string) {
	slow := c.gauge(slowWatchers)
	client := s.connect(c.t)
	defer client.Close()

	for range 150 {
		switch n := random.IntN(100); {
		case n < 10:
			var filters []mvcc.FilterFunc
			if n == 0 {
				filters = append(filters, func(e *mvccpb.Event) bool { return e.Type == mvccpb.Event_PUT })
			}
			first := max(s.FirstRev(), 2)
			from := []int64{0, first - 1, first, first + random.Int64N(s.Rev()-first+2), s.Rev() + 1}[random.IntN(5)]
			key, end := c.span(random)
			client.watch(key, end, from, filters...)
		case n < 12:
			lines = append(lines, fmt.Sprint(s.restore()))
		case n < 25:
			client.receive(0)
		case n < 30:
			if id := random.IntN(10); id < len(client.watches) {
				client.RequestProgress(mvcc.WatchID(id))
			}
		case n < 35:
			s.Commit()
		default:
			c.change(s, random, 1+random.IntN(3))
		}
	}
	s.Put([]byte("last"), nil, lease.NoLease)
	client.catchUp()

	for _, w := range client.watches {
		lines = append(lines, fmt.Sprintf("watcher %d, compacted at %d", w.id, w.compacted))
		lines = append(lines, describe(w.events)...)
	}
	if s.kind != stock && c.gauge(slowWatchers) != slow {
		lines = append(lines, fmt.Sprint(c.gauge(slowWatchers)-slow, " slow watchers"))
	}
	if s.checked != nil && s.checked.Damaged() {
		lines = append(lines, "a damaged record")
	}
	return append(lines, fmt.Sprint("progress up to ", client.progress))
}

func TestRandomWatchesGetTheEventsOfEtcdsStore(t *testing.T) {
	forWatchSeeds(t, func(c *comparison) {
		c.all("write", func(s *subject, _ *rand.Rand) []string {
			return []string{fmt.Sprint(s.Put([]byte("first"), nil, lease.NoLease))}
		})

		// Each round ends with a single put. etcd's compaction at another revision could lose a recreated key.
		var ends []int64
		for round := range 6 {
			c.all("watch", c.watchRandomly)
			ends = append(ends, c.subjects[0].Rev())
			if round >= 3 {
				c.all("compact", func(s *subject, _ *rand.Rand) []string { return []string{fmt.Sprint(s.compact(ends[round-3]))} })
			}
		}
	})
}
