package raftdv

import (
	"slices"
	"sync"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// An uncommittedLimit applies raft.Config.MaxUncommittedEntriesSize in place of a leader's raft, which would
// drop an attempt without telling the caller. See docs/design/requests.md#order.
type uncommittedLimit struct {
	max    uint64      // 0 if there is no limit, or if raft applies it
	logger raft.Logger // limits the rate of its messages

	mu       sync.Mutex // guards the fields below
	leads    bool
	appended uint64 // bytes of data that the Readys of this leadership have appended but not committed
	admitted uint64 // bytes of data that were held back from the last Ready, or admitted since
}

// admit reports whether size bytes of data may be proposed, and counts them if so. Like raft, it always
// admits empty entries, and any proposal while nothing is uncommitted.
func (l *uncommittedLimit) admit(size uint64) bool {
	if l.max == 0 || size == 0 {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()

	used := l.appended + l.admitted
	if l.leads && used > 0 && used+size > l.max {
		l.logger.Warningf("dropping a proposal that would exceed MaxUncommittedEntriesSize (%d bytes)", l.max)
		return false
	}
	l.admitted += size
	return true
}

// admitEach removes the entries that admit refuses from the proposal m, and reports whether any remain. The
// transport joins forwarded proposals, which raft would have received one by one.
func (l *uncommittedLimit) admitEach(m *raftpb.Message) bool {
	m.Entries = slices.DeleteFunc(m.Entries, func(e *raftpb.Entry) bool { return !l.admit(uint64(len(e.GetData()))) })
	return len(m.Entries) > 0
}

// cancel undoes admit for a proposal that has failed. No Ready may follow to correct the count.
func (l *uncommittedLimit) cancel(size uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.admitted -= min(size, l.admitted)
}

// observe updates the count from rd, and from the bytes of the attempts that were held back from it. Any other
// admitted proposal that rd lacks is counted again when it is appended.
func (l *uncommittedLimit) observe(rd *raft.Ready, held uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if rd.SoftState != nil {
		l.leads = rd.RaftState == raft.StateLeader
		l.appended = 0
	}
	l.admitted = held
	l.appended += dataSize(rd.Entries)
	l.appended -= min(dataSize(rd.CommittedEntries), l.appended)
}

func dataSize(entries []*raftpb.Entry) (size uint64) {
	for _, e := range entries {
		size += uint64(len(e.GetData()))
	}
	return size
}
