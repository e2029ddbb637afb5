//go:build e2e

package netns

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// Packets must arrive on time, even if a later one was queued first. Packets with equal arrival
// times must keep their order.
func TestDelayQueueDeliversPacketsInOrderOfArrivalTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin, done := time.Now(), make(chan struct{})
		type came struct {
			to    int
			after time.Duration
		}
		var got []came
		tr := newTransit(func(to int, _ packet) { got = append(got, came{to, time.Since(begin)}) })
		naps := 0
		tr.nap = func(d time.Duration) { naps++; time.Sleep(d) }
		go tr.run(done)
		synctest.Wait()
		for to, after := range []time.Duration{30 * ms, 10 * ms, 30 * ms, 0} {
			tr.send(to, nil, begin.Add(after))
		}
		synctest.Wait()
		tr.send(4, nil, begin.Add(5*ms))
		time.Sleep(time.Second)
		close(done)
		synctest.Wait()
		want := []came{{3, 0}, {4, 5 * ms}, {1, 10 * ms}, {0, 30 * ms}, {2, 30 * ms}}
		if !slices.Equal(got, want) {
			t.Errorf("%v, want %v", got, want)
		}
		if naps != 3 {
			t.Errorf("the delay queue slept %d times, want 3", naps)
		}
	})
}

func TestDelayQueueDropsPacketsWhenFull(t *testing.T) {
	tr := newTransit(nil)
	for range maxInFlight + 10 {
		tr.send(0, nil, time.Now().Add(time.Hour))
	}
	if len(tr.all) != maxInFlight {
		t.Errorf("%d packets are in flight, want %d", len(tr.all), maxInFlight)
	}
}
