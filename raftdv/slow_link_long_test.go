//go:build long

package raftdv

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestWritesThroughFollowerOnLimitedLinkKeepUpWithLeader(t *testing.T) {
	const (
		clients  = 64
		linkRate = 2_500_000
		duration = 4 * time.Second
	)
	padding := strings.Repeat("x", 16<<10)

	// measure returns the number of writes through a member. Member 1 leads.
	measure := func(at uint64) int64 {
		var done atomic.Int64
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, Config{})
			c.connect = throttled(func(_, _ uint64) int64 { return linkRate })
			c.start(3)

			m := c.members[at]
			var wg sync.WaitGroup
			end := time.Now().Add(duration)
			for client := range clients {
				wg.Go(func() {
					for i := 0; time.Now().Before(end); i++ {
						value := fmt.Sprint(client, i, padding)
						if err := m.Propose(t.Context(), []byte(value)); err != nil {
							t.Error(err)
						}
						for m.count(value) == 0 && time.Now().Before(end) {
							time.Sleep(20 * time.Millisecond)
						}
						done.Add(int64(m.count(value)))
					}
				})
			}
			wg.Wait()
		})
		return done.Load()
	}

	atLeader, atFollower := measure(1), measure(2)
	t.Logf("%d writes at the leader, %d at a follower", atLeader, atFollower)
	if atLeader < 2*clients || atFollower < atLeader*8/10 {
		t.Error("want at least 80% of the leader's writes")
	}
}
