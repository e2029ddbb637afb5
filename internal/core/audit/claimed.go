package audit

import (
	"bytes"

	"go.etcd.io/raft/v3/raftpb"
)

// maxClaimed bounds claimedEntries. Further entries are hashed again when they are stored.
const maxClaimed = maxRange

// claimedEntries holds the entries that this member has claimed as the leader and has not stored yet, in
// the order of the log. It saves hashing them a second time. Their data is shared with raft's log.
type claimedEntries []claimedEntry

type claimedEntry struct {
	Fact
	content Hash
}

// add records the hash of the entry that a fact of the kind Log describes.
func (q *claimedEntries) add(f *Fact, content Hash) {
	if len(*q) < maxClaimed {
		*q = append(*q, claimedEntry{Fact: *f, content: content})
	}
}

// identify returns the ID of an entry that has been stored, and forgets the entries up to that one.
func (q *claimedEntries) identify(e *raftpb.Entry) entryID {
	for len(*q) > 0 {
		c := (*q)[0]
		if c.Term >= e.GetTerm() && c.Number > e.GetIndex() {
			break
		}
		(*q)[0] = claimedEntry{} // The data can be freed.
		*q = (*q)[1:]

		// A faulty leader may store another entry than it has sent, so the position proves nothing. Comparing
		// a slice with itself takes constant time.
		if c.Number == e.GetIndex() && c.Type == uint8(e.GetType()) && bytes.Equal(c.Data, e.GetData()) {
			return entryID{Term: e.GetTerm(), Content: c.content}
		}
	}
	return identify(e)
}
