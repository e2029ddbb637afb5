package dbcheck

import (
	"maps"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
)

const (
	// While peers differ, the pause between rounds is at least the age of the dispute divided by
	// disputeBackoff, up to maxDisputePause. A dispute may last for months, and a round may read all keys.
	disputeBackoff  = 4
	maxDisputePause = 5 * time.Minute
)

// A dispute records the peers whose databases differ from this member's. A peer stays in it until it
// is found equal or is no longer a voter, so that a peer's failure does not resolve the alert.
type dispute struct {
	differences map[types.ID]string
	since       time.Time // when the first difference was found
}

func (d *dispute) open() bool { return len(d.differences) > 0 }

func (d *dispute) includes(peer types.ID) bool { return d.differences[peer] != "" }

// record updates the dispute with the result of a comparison.
func (d *dispute) record(now time.Time, f finding) {
	if f.result == equal {
		delete(d.differences, f.peer)
	}
	if f.result != different {
		return
	}

	if !d.open() {
		*d = dispute{differences: map[types.ID]string{}, since: now}
	}
	d.differences[f.peer] = f.why
}

// retain forgets the peers for which keep returns false.
func (d *dispute) retain(keep func(types.ID) bool) {
	maps.DeleteFunc(d.differences, func(peer types.ID, _ string) bool { return !keep(peer) })
}

// pause returns the shortest pause before the next round.
func (d *dispute) pause(now time.Time) time.Duration {
	if !d.open() {
		return 0
	}
	return min(now.Sub(d.since)/disputeBackoff, maxDisputePause)
}

// String describes the differences. It returns "" if there are none.
func (d *dispute) String() string {
	return strings.Join(slices.Sorted(maps.Values(d.differences)), "; ")
}
