package ordered

import "github.com/raftdv/dv/fabric"

// A snapshot is the stored state of the application at a version.
type snapshot struct {
	version version
	file    spoolFile // zero for the initial state, whose version is zero too
}

// Kinds of callback.
const (
	callRestore          = iota // restore snapshot.file, and then release the file
	callSnapshotForDonor        // take a snapshot, and write archive with it
	callSnapshotForLog          // take a snapshot of snapshot.version, and pass it to logSnapshotWritten
)

// A callback is a call of the application's Snapshot or Restore function. It is queued like an
// event, so that it happens at the right point between events. The caller of the service must call
// callbackDone when the function has returned.
type callback struct {
	kind     int
	snapshot snapshot
	archive  *archive
}

// delaysEvents reports whether the events that follow the callback wait in the backlog. Those of a
// durable group wait in the log instead while it takes a snapshot, so that commits continue.
func (c *callback) delaysEvents() bool { return c.kind != callSnapshotForLog }

func restoreEvent(s snapshot) event {
	return event{callback: &callback{kind: callRestore, snapshot: s}}
}

func (e *event) isRestore() bool { return e.callback != nil && e.callback.kind == callRestore }

// A Query is a question that Group.Query has put to all members. See Config.Answer.
type Query struct {
	// From is the member that asks.
	From fabric.MemberID
	// Body must not be modified.
	Body []byte
	// Members lists the members that answer, in ascending order. It is the same on all of them, so they
	// can use it to divide the work. It includes the whole view, except for members that are waiting
	// for the state.
	Members []fabric.MemberID
}
