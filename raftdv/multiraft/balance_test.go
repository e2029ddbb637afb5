package multiraft

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
)

func balanceLeaders(cfg *Config) { cfg.BalanceLeaders = true }

// total returns the sum of one counter of all hosts.
func total(members map[uint64]*member, counter func(Stats) uint64) (n uint64) {
	for _, m := range members {
		n += counter(m.Stats())
	}
	return n
}

func handovers(s Stats) uint64 { return s.Handovers }

// spread returns the number of groups that each of three hosts leads.
func spread(c map[uint64]*member) []int {
	return []int{c[1].Stats().Leaders, c[2].Stats().Leaders, c[3].Stats().Leaders}
}

// A writer proposes a value in each of n groups at a time, and checks that all are applied in order.
type writer struct {
	n      GroupID
	values []string
}

// write proposes the next value at m, and returns how long it took until m had applied it in all groups.
func (w *writer) write(m *member) time.Duration {
	m.t.Helper()
	began := time.Now()
	w.values = append(w.values, fmt.Sprint(len(w.values)))
	m.proposeAll(w.n, w.values[len(w.values)-1])
	m.awaitAll(w.n, w.values...)
	return time.Since(began)
}

// writeFor writes at m a few times a second, and returns the duration of the last write.
func (w *writer) writeFor(m *member, d time.Duration) (took time.Duration) {
	m.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(400 * time.Millisecond) {
		took = w.write(m)
	}
	return took
}

func restartInTurn(c map[uint64]*member) {
	for id := uint64(1); id <= 3; id++ {
		c[id].stop()
		time.Sleep(time.Second)
		c[id].start()
		time.Sleep(2 * time.Second)
	}
}

func TestLeadersAreBalancedAfterRollingRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 300
		c := newCluster(t, 3, balanceLeaders)
		addEverywhere(c, n)
		awaitSleep(t, c)

		restartInTurn(c)
		if !poll.Within(10*time.Second, func() bool { return slices.Min(spread(c)) > 80 }) {
			t.Fatalf("the hosts lead %v groups, want about 100 each", spread(c))
		}

		time.Sleep(5 * time.Second)
		before := total(c, handovers)
		time.Sleep(time.Minute)
		if more := total(c, handovers) - before; more > 0 {
			t.Errorf("the balanced hosts began %d further handovers", more)
		}
	})
}

func TestLeadersStayByDefault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) { cfg.BalanceLeaders = cfg.ID != 3 })
		addEverywhere(c, 30)
		awaitSleep(t, c)

		restartInTurn(c)
		time.Sleep(10 * time.Second)
		if got := c[3].Stats().Leaders; got > 0 {
			t.Errorf("the host without the setting has received %d groups", got)
		}
	})
}

func TestBalancingKeepsLeadersThatProgramHasPlaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 30
		c := newCluster(t, 3, balanceLeaders)
		addEverywhere(c, n)
		time.Sleep(10 * time.Second)

		for id := range GroupID(n) {
			must(t, c[1].TransferLeadership(id, fabric.MemberID(id%2+1)))
		}
		time.Sleep(20 * time.Second)
		if got, want := spread(c), []int{n / 2, n / 2, 0}; !slices.Equal(got, want) {
			t.Errorf("the hosts lead %v groups, want %v", got, want)
		}
	})
}

func TestLeadersLeaveOneSlowDiskAndReturn(t *testing.T) {
	// The writes go through the slow host in one case, and through a fast one in the other.
	for _, at := range []uint64{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			w := writer{n: 12}
			c := newCluster(t, 3, balanceLeaders)
			addEverywhere(c, w.n)
			time.Sleep(10 * time.Second)
			before := spread(c)

			c[3].writeTime.Store(int64(1500 * time.Millisecond))
			w.writeFor(c[at], 20*time.Second)
			if s := c[3].Stats(); s.Leaders > 0 || !s.SlowDisk {
				t.Errorf("the slow host leads %d groups and has SlowDisk %v, want 0 and true", s.Leaders, s.SlowDisk)
			}
			if took := w.write(c[1]); took > 100*time.Millisecond {
				t.Errorf("a write takes %v, so it still waits for the slow disk", took)
			}

			c[3].writeTime.Store(0)
			w.writeFor(c[at], 10*time.Second)
			if got := spread(c); !slices.Equal(got, before) {
				t.Errorf("after the recovery, the hosts lead %v groups, want %v", got, before)
			}
		})
	}
}

func TestLeadersStayWhenAllDisksAreSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := writer{n: 12}
		c := newCluster(t, 3, balanceLeaders)
		addEverywhere(c, w.n)
		time.Sleep(10 * time.Second)
		w.writeFor(c[1], 2*time.Second)
		before := total(c, handovers)

		for _, millis := range [][3]time.Duration{{1500, 1400, 600}, {0, 0, 0}, {60, 100, 200}} {
			for i, d := range millis {
				c[uint64(i+1)].writeTime.Store(int64(d * time.Millisecond))
			}
			w.writeFor(c[1], 15*time.Second)
			if n := total(c, handovers) - before; n > 0 {
				t.Fatalf("with writes of %d ms, the hosts began %d handovers", millis, n)
			}
		}
	})
}
