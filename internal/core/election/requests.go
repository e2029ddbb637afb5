package election

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// maxRequestAge bounds how long a request counts as open, because raft drops some without notice.
const maxRequestAge = 5 * time.Second

// requests infers from raft's messages whether a client of this member waits for the leader. The
// leader handles requests of one kind in order, so only the newest write and the newest read are
// tracked. A wrong result causes a needless probe or a slower failover, but no suspicion.
type requests struct {
	*env

	write  request
	read   request
	since  time.Duration // when a request was last made while no other was open
	commit uint64        // the highest commit index that the leader has reported
}

// A request is open until the leader has assigned it an index and reported that index as committed.
type request struct {
	id    fingerprint
	index uint64        // 0 until the leader has assigned one
	until time.Duration // when the request expires, or 0 if it is complete
}

// A fingerprint tells a request from those around it without reading or retaining a large value.
// Programs put the ID of a request at one of its ends.
type fingerprint struct {
	size int
	head [32]byte
	tail [32]byte
}

func fingerprintOf(e *raftpb.Entry) fingerprint {
	data := e.GetData()
	f := fingerprint{size: len(data)}
	n := copy(f.head[:], data)
	copy(f.tail[:], data[len(data)-n:])
	return f
}

// sent records a MsgProp or MsgReadIndex for the leader.
func (r *requests) sent(m *raftpb.Message) {
	if len(m.Entries) == 0 {
		return
	}
	if !r.openAt(r.now) {
		r.since = r.now
	}

	newest := request{id: fingerprintOf(m.Entries[len(m.Entries)-1]), until: r.now + maxRequestAge}
	if m.GetType() == raftpb.MsgProp {
		r.write = newest
	} else {
		r.read = newest
	}
}

// delivered records a message that is being passed to raft.
func (r *requests) delivered(m *raftpb.Message) {
	switch m.GetType() {
	case raftpb.MsgApp:
		for _, e := range m.Entries {
			r.write.assign(e, e.GetIndex())
		}
	case raftpb.MsgReadIndexResp:
		for _, e := range m.Entries {
			r.read.assign(e, m.GetIndex())
		}
	}

	r.commit = max(r.commit, m.GetCommit())
	r.write.completeUpTo(r.commit)
	r.read.completeUpTo(r.commit)
}

// assign gives the request an index if e is its entry.
func (q *request) assign(e *raftpb.Entry, index uint64) {
	if q.until != 0 && fingerprintOf(e) == q.id {
		q.index = index
	}
}

func (q *request) completeUpTo(commit uint64) {
	if q.index != 0 && q.index <= commit {
		q.until = 0
	}
}

// openAt reports whether a request will be open at the given time if the leader stays silent.
func (r *requests) openAt(t time.Duration) bool {
	until := max(r.write.until, r.read.until)
	return until != 0 && t < until
}

// claimAdopted forgets the requests to the previous leader.
func (r *requests) claimAdopted() {
	*r = requests{env: r.env}
}
