package status

import (
	"fmt"
	"time"

	"github.com/raftdv/dv/fabric"
)

// An Event reports a change in a transport. Exactly one of its pointer fields is set.
type Event struct {
	// Number increases by one with each event of the member, and starts at 1 in each incarnation.
	Number    uint64            `json:"number"`
	Time      time.Time         `json:"time"`
	Member    fabric.MemberID   `json:"member"` // the member that reports the event
	Peer      fabric.MemberID   `json:"peer"`   // the member concerned, or zero
	Route     *RouteEvent       `json:"route,omitempty"`
	Link      *LinkEvent        `json:"link,omitempty"`
	Activity  *ActivityEvent    `json:"activity,omitempty"`
	Election  *ElectionEvent    `json:"election,omitempty"`
	View      *ViewEvent        `json:"view,omitempty"`
	Bypass    *BypassEvent      `json:"bypass,omitempty"`
	Mismatch  *DigestMismatch   `json:"mismatch,omitempty"`
	Rollback  *RollbackEvent    `json:"rollback,omitempty"`
	Health    *HealthEvent      `json:"health,omitempty"`
	DataCheck *DataCheckFinding `json:"data_check,omitempty"`
	Audit     *AuditReport      `json:"audit,omitempty"`
}

// String describes the event in one line.
func (e *Event) String() string {
	switch {
	case e.View != nil:
		return e.View.text()
	case e.Bypass != nil:
		return e.Bypass.text()
	case e.Mismatch != nil:
		return e.Mismatch.String()
	case e.Route != nil:
		return fmt.Sprintf("route to %s is now %s, was %s%s",
			e.Peer, e.Route.To, e.Route.From, reasonSuffix(e.Route.Reason))
	case e.Link != nil && e.Link.Up:
		return fmt.Sprintf("%s link to %s is up", e.Link.Fabric, e.Peer)
	case e.Link != nil:
		return fmt.Sprintf("%s link to %s is down%s", e.Link.Fabric, e.Peer, reasonSuffix(e.Link.Reason))
	case e.Activity != nil && e.Activity.Active:
		return fmt.Sprintf("direct connection to %s is active", e.Peer)
	case e.Activity != nil:
		return fmt.Sprintf("direct connection to %s is inactive%s", e.Peer, reasonSuffix(e.Activity.Reason))
	case e.Election != nil:
		return e.Election.text(e.Peer)
	case e.Rollback != nil:
		return e.Rollback.Text
	case e.Health != nil:
		return e.Health.text()
	case e.DataCheck != nil:
		return e.DataCheck.String()
	case e.Audit != nil:
		return e.Audit.String()
	}

	// The event comes from a later version, and is of a kind that this one does not know.
	if e.Peer == 0 {
		return fmt.Sprintf("event %d", e.Number)
	}
	return fmt.Sprintf("event %d about %s", e.Number, e.Peer)
}

func reasonSuffix(reason string) string {
	if reason == "" {
		return ""
	}
	return ": " + reason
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

// An ActivityEvent reports that the peer has started or stopped responding on its direct control
// stream. It may still be reachable through a relay.
type ActivityEvent struct {
	Active bool   `json:"active"`
	Reason string `json:"reason,omitempty"`
}
