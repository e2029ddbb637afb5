package transport

import (
	"sync"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/transport/netstatus"
	"github.com/raftdv/dv/raftdv/status"
)

// maxEvents is the number of recent events that a transport retains for EventsAfter.
const maxEvents = 1024

// eventLog is a ring buffer of recent events that any number of readers can follow.
type eventLog struct {
	mu      sync.Mutex // guards the fields below
	last    uint64
	ring    []status.Event // event n is at index (n-1) % maxEvents
	changed chans.Broadcast
}

func (l *eventLog) add(e status.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.last++
	e.Number = l.last
	if len(l.ring) < maxEvents {
		l.ring = append(l.ring, e)
	} else {
		l.ring[(e.Number-1)%maxEvents] = e
	}

	l.changed.Wake()
}

// after implements EventsAfter.
func (l *eventLog) after(number uint64) (events []status.Event, missed uint64, changed <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if oldest := l.last - uint64(len(l.ring)); number < oldest {
		missed = oldest - number
		number = oldest
	}
	for n := number + 1; n <= l.last; n++ {
		events = append(events, l.ring[(n-1)%maxEvents])
	}

	return events, missed, l.changed.Next()
}

// LastEvent returns the number of the most recent event, or 0 if there has been none.
func (t *Transport) LastEvent() uint64 {
	t.events.mu.Lock()
	defer t.events.mu.Unlock()
	return t.events.last
}

// EventsAfter returns the events after the given number, oldest first. Only
// the last 1024 events are retained; missed is the number of requested events that have been
// discarded. The channel is closed when the next event occurs.
func (t *Transport) EventsAfter(number uint64) (events []status.Event, missed uint64, changed <-chan struct{}) {
	events, missed, changed = t.events.after(number)
	netstatus.FollowSteps(&events)
	return events, missed, changed
}
