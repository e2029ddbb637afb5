package onesided

import (
	"errors"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// An unacknowledged frame is reported as lost once its send queue has made no progress for one
// timeout, or after MaxTimeoutFactor timeouts in total (rule F2). The timer must fire exactly when
// either limit is reached.
func TestAckTimeoutIsExtendedWhileReceiverMakesProgress(t *testing.T) {
	const timeout = time.Second
	for _, c := range []struct {
		name string
		// when the send queue stops making progress, and when the frame must be reported as lost
		stopsAt, lost time.Duration
	}{
		{"no progress", 0, timeout},
		{"progress stops", 5 * timeout, 6 * timeout},
		{"constant progress", never, fabric.MaxTimeoutFactor * timeout},
	} {
		pe, s := &peer{id: dialer}, &session{}
		l := &s.lane[fabric.LaneAppend]
		l.entries.Push(entry{ticket: 1})
		now := time.Duration(0)
		for len(pe.unreported) == 0 && now < never {
			if now <= c.stopsAt {
				l.progressAt = now
			}
			if next := s.expire(now, timeout, pe); len(pe.unreported) == 0 {
				now = next
			}
		}
		if len(pe.unreported) != 1 || !errors.Is(pe.unreported[0].Err, fabric.ErrTimeout) || now != c.lost {
			t.Errorf("%s: got resolutions %+v after %v, want a loss after %v", c.name, pe.unreported, now, c.lost)
		}
	}
}
