package onesided

import (
	"errors"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// A ticket waits as long as its lane is taken in, for MaxTimeoutFactor timeouts at most, and
// the pump looks in time for either (F2).
func TestTicketExpiryFollowsLaneProgress(t *testing.T) {
	const timeout = time.Second
	for _, c := range []struct {
		name         string
		stands, lost time.Duration // from when on nothing is taken in, when the ticket is lost
	}{
		{"nothing is taken in", 0, timeout},
		{"for a while", 5 * timeout, 6 * timeout},
		{"always", never, fabric.MaxTimeoutFactor * timeout},
	} {
		pe, s := &peer{id: dialer}, &session{}
		l := &s.lane[fabric.LaneAppend]
		l.entries.Push(entry{ticket: 1})
		now := time.Duration(0)
		for len(pe.unreported) == 0 && now < never {
			if now <= c.stands {
				l.progressAt = now
			}
			if next := s.expire(now, timeout, pe); len(pe.unreported) == 0 {
				now = next
			}
		}
		if len(pe.unreported) != 1 || !errors.Is(pe.unreported[0].Err, fabric.ErrTimeout) || now != c.lost {
			t.Errorf("%s: told %+v after %v, want a loss after %v", c.name, pe.unreported, now, c.lost)
		}
	}
}
