package raftdv

import (
	"fmt"
	"strings"
	"sync"
	"time"
)

// maxEvents bounds the events of a process that are kept for watchers.
const maxEvents = 1024

// Event is something that happened to a transport. Of Route, Link, Activity,
// Election, View, Disk and Claims one is set.
type Event struct {
	// Number rises by one with each event of the process.
	Number   uint64         `json:"number"`
	Time     time.Time      `json:"time"`
	Member   string         `json:"member"` // whose transport it is
	Peer     string         `json:"peer"`   // whom it is about, "" if nobody
	Route    *RouteEvent    `json:"route,omitempty"`
	Link     *LinkEvent     `json:"link,omitempty"`
	Activity *ActivityEvent `json:"activity,omitempty"`
	Election *ElectionEvent `json:"election,omitempty"`
	View     *ViewEvent     `json:"view,omitempty"`
	Rollback *RollbackEvent `json:"rollback,omitempty"`
	Audit    *AuditReport   `json:"audit,omitempty"`
}

// RouteEvent: messages to the peer take another fabric.
type RouteEvent struct {
	From   string `json:"from"`
	To     string `json:"to"`
	Reason string `json:"reason,omitempty"`
}

// LinkEvent: a fabric reaches the peer, or does not any more.
type LinkEvent struct {
	Fabric string `json:"fabric"`
	Up     bool   `json:"up"`
	Reason string `json:"reason,omitempty"`
}

// ActivityEvent: the peer's transport is heard on its control stream, or not
// any more.
type ActivityEvent struct {
	Active bool   `json:"active"`
	Reason string `json:"reason,omitempty"`
}

// ViewEvent: a view was installed. Member: this member belongs to it; Stayed: and
// to the one before. Number 0: this member has given up its view, since too many of those
// who decide on the next one were removed and are gone; views begin anew.
type ViewEvent struct {
	Number  uint64   `json:"number"`
	Members []string `json:"members"`
	Member  bool     `json:"member"`
	Stayed  bool     `json:"stayed"`
	Origin  uint64   `json:"origin"` // see OrderState
}

func (e *ViewEvent) text() string {
	if e.Number == 0 {
		return "no view any more: too many of those who decide on the next one were removed; views begin anew"
	}
	if !e.Member {
		return fmt.Sprintf("view %d has %s, not this member", e.Number, strings.Join(e.Members, ", "))
	}
	return fmt.Sprintf("view %d has %s", e.Number, strings.Join(e.Members, ", "))
}

func (e *Event) String() string {
	switch {
	case e.View != nil:
		return e.View.text()
	case e.Route != nil:
		return fmt.Sprintf("messages to %s take %s, not %s any more%s", e.Peer, e.Route.To, e.Route.From, reasonSuffix(e.Route.Reason))
	case e.Link != nil && e.Link.Up:
		return fmt.Sprintf("%s reaches %s", e.Link.Fabric, e.Peer)
	case e.Link != nil:
		return fmt.Sprintf("%s does not reach %s%s", e.Link.Fabric, e.Peer, reasonSuffix(e.Link.Reason))
	case e.Activity != nil && e.Activity.Active:
		return e.Peer + " is heard"
	case e.Activity != nil:
		return fmt.Sprintf("%s is not heard any more%s", e.Peer, reasonSuffix(e.Activity.Reason))
	case e.Election != nil:
		return e.Election.text(e.Peer)
	case e.Rollback != nil:
		return e.Rollback.Text
	case e.Audit != nil:
		return e.Audit.String()
	}
	return fmt.Sprintf("event %d about %s", e.Number, e.Peer)
}

func reasonSuffix(reason string) string {
	if reason == "" {
		return ""
	}
	return ": " + reason
}

// eventLog keeps the last events for any number of readers.
type eventLog struct {
	mu      sync.Mutex // guards the fields below
	last    uint64
	ring    []Event // event n at (n-1) % maxEvents
	changed chan struct{}
}

// processEvents are the events of this process.
var processEvents eventLog

func (l *eventLog) add(e Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last++
	e.Number = l.last
	if len(l.ring) < maxEvents {
		l.ring = append(l.ring, e)
	} else {
		l.ring[(e.Number-1)%maxEvents] = e
	}
	if l.changed != nil {
		close(l.changed)
		l.changed = nil
	}
}

// after returns the events with greater numbers, how many of them are not kept
// any more, and what is closed when there is another one.
func (l *eventLog) after(number uint64) (events []Event, missed uint64, changed <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if oldest := l.last - uint64(len(l.ring)); number < oldest {
		missed, number = oldest-number, oldest
	}
	for n := number + 1; n <= l.last; n++ {
		events = append(events, l.ring[(n-1)%maxEvents])
	}
	if l.changed == nil {
		l.changed = make(chan struct{})
	}
	return events, missed, l.changed
}

// LastEvent is the number of the last event of this process, 0 if there was
// none.
func LastEvent() uint64 {
	processEvents.mu.Lock()
	defer processEvents.mu.Unlock()
	return processEvents.last
}

// EventsAfter returns the events of all transports of this process with greater
// numbers, as far as they are kept, how many are not, and a channel that is
// closed when there is another one.
func EventsAfter(number uint64) (events []Event, missed uint64, changed <-chan struct{}) {
	return processEvents.after(number)
}
