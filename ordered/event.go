package ordered

import (
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/barrier"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// An Event is a view change if View is not nil, the end of a key if Sealed is not nil, and
// otherwise a delivered message.
type Event struct {
	// Index numbers the agreed and safe messages and the views of a group with state transfer, starting
	// at 1. It is the same on all members, and continues across snapshots and restarts. Each such event has
	// the index of the previous one plus 1. After Restore, the previous one is the last event that preceded the
	// call of Snapshot, so an application that needs the index of its state writes it into the snapshot.
	//
	// In a durable group, an index always means the same event. A volatile group reuses the indexes of
	// events that it has lost, which only members that have left the view can have received. If such a
	// member returns, it gets a call of Restore.
	//
	// Index is 0 in all other events, including notices. It is always 0 without Snapshot and Restore,
	// because a member that joins then learns nothing about the past. Functions that save nothing suffice.
	Index uint64

	// From, Class, Seq and Timestamp describe a delivered message. Seq is the sequence number that
	// Ticket.ID returned to the sender. The numbers of a Group have gaps, because it
	// also sends messages of its own.
	From      barrier.Instance
	Class     fabric.Class
	Seq       uint64
	Timestamp fabric.Timestamp
	// Body must not be modified.
	Body []byte
	// Large replaces Body in a message that was sent with Group.SendLarge. The application must close
	// it.
	Large *Large
	// Safe reports whether all members of the view are known to have the message. It is false even
	// for a message of class fabric.ClassSafe if the message is delivered during a view change,
	// because excluded members may lack it.
	Safe bool
	// Relayed reports that another member forwarded the message, so From is not authenticated.
	Relayed bool
	// WaitedFor is the member that delayed delivery the most: the one whose promise was furthest
	// behind when the message arrived. It is 0 if no member delayed the message.
	WaitedFor fabric.MemberID

	// Key is set for a message that was sent with Group.Produce, which has class fabric.ClassFIFO and
	// no Seq or Timestamp. It must not be modified. Sealed is set in the last event of the key, which
	// carries no message.
	Key    *Key
	Sealed *Sealed

	// View is set for a view change. In a group without state transfer, the local instance may have
	// missed an unknown number of messages before this view, unless View.Stayed is true. In a group
	// with state transfer, the application's state is that of the group while the latest View has
	// Member set. Views that a returning member has missed are replayed without it.
	View *barrier.Installed
	// Notice reports that a view event only tells the application that its member is outside the
	// group, or has the group's state again. It has no position in the order. All other views of a
	// group with state transfer are received once, and at the same position on every member. An
	// application whose state depends on views must therefore not apply notices to it.
	Notice bool
	// Recovered, in a view event, reports that the group may have lost acknowledged messages, because
	// a majority of the voters left the view at once or no member had the current state. The group
	// continues with the newest state that it still has. A member that was joining learns this
	// from a notice. Recovered is never set in a durable group.
	Recovered bool

	// Group.Receive handles the events in which one of these is set, and does not return them.
	callback *callback
	query    *Query
}

// isEntry reports whether an ordered event belongs to the history.
func (e *Event) isEntry() bool { return !e.Notice && e.callback == nil && e.query == nil }

// file returns the file of a large message, or the zero value.
func (e *Event) file() spoolFile {
	if e.Large == nil {
		return spoolFile{}
	}
	return e.Large.file
}

// appendEvents appends the events of an endpoint to dst.
func appendEvents(dst []Event, events []endpoint.Event) []Event {
	for i := range events {
		e := &events[i]
		dst = append(dst, Event{
			From:      e.From,
			Class:     e.Class,
			Seq:       e.Seq,
			Timestamp: e.Timestamp,
			Body:      e.Body,
			Safe:      e.Safe,
			Relayed:   e.Relayed,
			WaitedFor: e.WaitedFor,
			View:      e.View,
		})
	}
	return dst
}
