package ordered

import (
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// A Kind says what an Event reports, and so which of its fields are set. An application can ignore the
// kinds of message that no member sends.
type Kind int

// The kinds of event. The first three have a position in the total order.
const (
	// KindMessage is a message from Group.Send or Group.TrySend, in Body.
	KindMessage Kind = iota + 1
	// KindLarge is a message from Group.SendLarge, in Large.
	KindLarge
	// KindView is a new View. With state transfer, every member receives each view once and at the same
	// position, so the application's state may depend on it.
	KindView
	// KindNotice tells the application that its member is outside the group or isolated (see State.Isolated)
	// or, if Member is set, takes part again and has the group's state. Without state transfer, notices report
	// only isolation. A notice has the fields of a view, but only this member receives it, so it must not
	// change the replicated state.
	KindNotice
	// KindDirect is a FIFO or unordered message from Group.SendTo, in Body.
	KindDirect
	// KindKeyed is a message for Key from Group.Produce, in Body.
	KindKeyed
	// KindSealed is the last event of Key. It has Missing, and no message.
	KindSealed
)

var kindNames = map[Kind]string{
	KindMessage: "message",
	KindLarge:   "large",
	KindView:    "view",
	KindNotice:  "notice",
	KindDirect:  "direct",
	KindKeyed:   "keyed",
	KindSealed:  "sealed",
}

// String returns a name such as "message".
func (k Kind) String() string {
	if name, ok := kindNames[k]; ok {
		return name
	}
	return fmt.Sprintf("Kind(%d)", int(k))
}

// An Event is what Group.Receive returns. Its Kind says which of the other fields apply.
type Event struct {
	Kind Kind

	// Index numbers the agreed and safe messages and the views of a group with state transfer, starting
	// at 1. It is the same on all members, and continues across snapshots and restarts. Each such event has
	// the index of the previous one plus 1. After Restore, the previous one is the last event that preceded the
	// call of Snapshot, so an application that needs the index of its state writes it into the snapshot.
	//
	// In a durable group, an index always means the same event, as long as State.GroupID is the same. A volatile
	// group reuses the indexes of events that it has lost, which only members that have left the view can have
	// received. If such a member returns, it gets a call of Restore.
	//
	// Index is 0 in all other events, including notices. It is always 0 without Snapshot and Restore,
	// because a member that joins then learns nothing about the past. Functions that save nothing suffice.
	Index uint64

	// From is the sender of a message of any kind.
	From fabric.MemberID
	// Class is the class with which the message was sent. It is fabric.ClassFIFO for KindKeyed.
	Class fabric.Class
	// Body is the content of a message, except for KindLarge. It may be kept, but must not be modified.
	Body []byte
	// Large is the content for KindLarge. The application must close it.
	Large *Large

	// ID is what Ticket.ID returned to the sender. It and the next four fields apply to KindMessage and
	// KindLarge.
	ID MessageID
	// Timestamp determines the message's position in the order. The sender's ID breaks ties.
	Timestamp fabric.Timestamp
	// Safe reports whether all members of the view are known to have the message. It is false even
	// for a message of class fabric.ClassSafe if the message is delivered during a view change,
	// because excluded members may lack it.
	Safe bool
	// Relayed reports that another member forwarded the message, so From is not authenticated.
	Relayed bool
	// WaitedFor is the member that delayed the delivery the most, or 0 if none did.
	WaitedFor fabric.MemberID

	// View is set for KindView and KindNotice, to which the next three fields apply too.
	View *View
	// Member reports that the local member belongs to the view, and is not isolated. With state transfer, the
	// application's state is that of the group while the latest view or notice has Member set. Views that a
	// returning member has missed are replayed without it.
	Member bool
	// Stayed reports that the local member also belonged to the previous view. If it did not, a member
	// without state transfer may have missed any number of messages. A notice has it only if it ends an
	// isolation in which the member has missed nothing.
	Stayed bool
	// Recovered reports that the group may have lost acknowledged messages, because a majority of the
	// voters left the view at once or no member had the current state. The group continues with the
	// newest state that it still has. A member that was joining learns this from a notice. Recovered is
	// never set in a durable group.
	Recovered bool

	// Key is set for KindKeyed and KindSealed. It must not be modified.
	Key *Key
	// Missing, for KindSealed, lists in ascending order the producers whose seal had not arrived when they
	// or the consumer left the view. The consumer has received a prefix of the messages of each, and all
	// messages of the other producers. Consumers may differ in Missing, but those for which it is empty
	// have received the same messages.
	Missing []fabric.MemberID
}

// A MessageID identifies an ordered message, also across restarts of its sender. IDs can be compared
// with == and used as map keys. The zero value identifies no message.
type MessageID struct {
	from viewchange.Instance
	seq  uint64
}

// String formats the ID for a log.
func (id MessageID) String() string { return fmt.Sprintf("%v#%d", id.from, id.seq) }

// A View is the set of members that deliver the group's messages between two changes of membership.
type View struct {
	// Number grows with each view. It is 0 if the member knows no view yet.
	Number uint64
	// Members lists the voters that take part in the view, in ascending order.
	Members []fabric.MemberID
	// Since holds, for each element of Members, the number of the view in which that member last joined.
	// A member that was restarted or excluded joins again.
	Since []uint64
	// Voters lists all members of the group, including absent ones, in ascending order.
	Voters []fabric.MemberID
}

// newView returns the application's copy of v.
func newView(v *viewchange.View) View {
	view := View{Number: v.Number, Since: slices.Clone(v.Since), Voters: slices.Clone(v.Config.Voters)}
	view.Members = viewchange.MemberIDs(v.Members)
	return view
}

// An event is an Event on its way to the application, or a call of one of the application's functions.
// It keeps the instances and the complete view, which the protocol needs.
type event struct {
	Index uint64

	From      viewchange.Instance
	Class     fabric.Class
	Seq       uint64
	Timestamp fabric.Timestamp
	Body      []byte
	Large     *Large
	Safe      bool
	Relayed   bool
	WaitedFor fabric.MemberID

	Key    *Key
	Sealed *keyEnd

	View      *viewchange.Installed
	Notice    bool // see KindNotice
	Recovered bool

	// Group.Receive handles the events in which one of these is set, and does not return them.
	callback *callback
	query    *Query
}

// kind returns the kind of an event that is neither a callback nor a query.
func (e *event) kind() Kind {
	switch {
	case e.Notice:
		return KindNotice
	case e.View != nil:
		return KindView
	case e.Sealed != nil:
		return KindSealed
	case e.Key != nil:
		return KindKeyed
	case e.Large != nil:
		return KindLarge
	case e.Class < fabric.ClassAgreed:
		return KindDirect
	}
	return KindMessage
}

// export returns the event as the application sees it.
func (e *event) export() Event {
	out := Event{
		Kind:      e.kind(),
		Index:     e.Index,
		From:      e.From.Member,
		Class:     e.Class,
		Body:      e.Body,
		Large:     e.Large,
		Timestamp: e.Timestamp,
		Safe:      e.Safe,
		Relayed:   e.Relayed,
		WaitedFor: e.WaitedFor,
		Recovered: e.Recovered,
		Key:       e.Key,
	}

	switch out.Kind {
	case KindMessage, KindLarge:
		out.ID = MessageID{from: e.From, seq: e.Seq}
	case KindView, KindNotice:
		out.View = new(newView(e.View.View))
		out.Member = e.View.Member
		out.Stayed = e.View.Stayed
	case KindSealed:
		out.Missing = e.Sealed.Missing
	case KindDirect, KindKeyed:
	}
	return out
}

// isEntry reports whether an ordered event belongs to the history.
func (e *event) isEntry() bool { return !e.Notice && e.callback == nil && e.query == nil }

// file returns the file of a large message, or the zero value.
func (e *event) file() spoolFile {
	if e.Large == nil {
		return spoolFile{}
	}
	return e.Large.file
}

// appendEvents appends the events of an endpoint to dst.
func appendEvents(dst []event, events []endpoint.Event) []event {
	for i := range events {
		e := &events[i]
		dst = append(dst, event{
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
