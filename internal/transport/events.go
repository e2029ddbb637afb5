package transport

import (
	"fmt"
	"strings"
	"sync"
	"time"
)

// maxEvents is the number of recent events that a process retains for EventsAfter.
const maxEvents = 1024

// An Event reports a change in a transport. Exactly one of its pointer fields is set.
type Event struct {
	// Number increases by one with each event in the process.
	Number   uint64         `json:"number"`
	Time     time.Time      `json:"time"`
	Member   string         `json:"member"` // the member that reports the event
	Peer     string         `json:"peer"`   // the member concerned, if any
	Route    *RouteEvent    `json:"route,omitempty"`
	Link     *LinkEvent     `json:"link,omitempty"`
	Activity *ActivityEvent `json:"activity,omitempty"`
	Election *ElectionEvent `json:"election,omitempty"`
	View     *ViewEvent     `json:"view,omitempty"`
	Rollback *RollbackEvent `json:"rollback,omitempty"`
	Audit    *AuditReport   `json:"audit,omitempty"`
}

// A RouteEvent reports that messages to the peer now use a different fabric.
type RouteEvent struct {
	From   string `json:"from"`
	To     string `json:"to"`
	Reason string `json:"reason,omitempty"`
}

// A LinkEvent reports that the link to the peer on one fabric has come up or gone down.
type LinkEvent struct {
	Fabric string `json:"fabric"`
	Up     bool   `json:"up"`
	Reason string `json:"reason,omitempty"`
}

// An ActivityEvent reports that the peer has started or stopped responding on its control stream.
type ActivityEvent struct {
	Active bool   `json:"active"`
	Reason string `json:"reason,omitempty"`
}

// A ViewEvent reports that a new view, the agreed list of members that take part in ordered
// delivery, is in effect. Member reports whether this member belongs to it, and Stayed whether it
// also belonged to the previous view. Number 0 means that this member has abandoned its view,
// because too many of the voters needed for the next one were removed; view numbering then
// restarts.
type ViewEvent struct {
	Number  uint64   `json:"number"`
	Members []string `json:"members"`
	Member  bool     `json:"member"`
	Stayed  bool     `json:"stayed"`
	Origin  uint64   `json:"origin"` // the configuration epoch in which view numbering last restarted
}

func (e *ViewEvent) text() string {
	if e.Number == 0 {
		return "view abandoned because too many of its voters were removed; views restart"
	}
	if !e.Member {
		return fmt.Sprintf("installed view %d with members %s, excluding this member", e.Number, strings.Join(e.Members, ", "))
	}
	return fmt.Sprintf("installed view %d with members %s", e.Number, strings.Join(e.Members, ", "))
}

// String describes the event in one line.
func (e *Event) String() string {
	switch {
	case e.View != nil:
		return e.View.text()
	case e.Route != nil:
		return fmt.Sprintf("route to %s is now %s, was %s%s", e.Peer, e.Route.To, e.Route.From, reasonSuffix(e.Route.Reason))
	case e.Link != nil && e.Link.Up:
		return fmt.Sprintf("%s link to %s is up", e.Link.Fabric, e.Peer)
	case e.Link != nil:
		return fmt.Sprintf("%s link to %s is down%s", e.Link.Fabric, e.Peer, reasonSuffix(e.Link.Reason))
	case e.Activity != nil && e.Activity.Active:
		return e.Peer + " is active"
	case e.Activity != nil:
		return fmt.Sprintf("%s is inactive%s", e.Peer, reasonSuffix(e.Activity.Reason))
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

// eventLog is a ring buffer of recent events that any number of readers can follow.
type eventLog struct {
	mu      sync.Mutex // guards the fields below
	last    uint64
	ring    []Event // event n is at index (n-1) % maxEvents
	changed chan struct{}
}

// processEvents holds the events of all transports in this process.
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

// after implements EventsAfter.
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

// LastEvent returns the number of the most recent event in this process, or 0 if there has been
// none.
func LastEvent() uint64 {
	processEvents.mu.Lock()
	defer processEvents.mu.Unlock()
	return processEvents.last
}

// EventsAfter returns the events after the given number, from all transports in this process. Only
// the last 1024 events are retained; missed is the number of requested events that have been
// discarded. The channel is closed when the next event occurs.
func EventsAfter(number uint64) (events []Event, missed uint64, changed <-chan struct{}) {
	return processEvents.after(number)
}
