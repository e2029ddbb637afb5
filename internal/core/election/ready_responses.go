package election

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// readyResponses holds the MsgAppResps of raft's latest Ready until the caller sends one of them.
//
// etcd sends only the last. That one may reject an append although raft has accepted the previous ones, or
// acknowledge a duplicate although raft has accepted more, or has rejected a later part of the log. It
// therefore does not show where the log ends.
type readyResponses struct {
	all  []*raftpb.Message
	next int // position of the first response that has been neither sent nor omitted
}

// set replaces the responses with those among the messages of a Ready.
func (r *readyResponses) set(msgs []*raftpb.Message) {
	clear(r.all)
	r.all = r.all[:0]
	r.next = 0

	for _, m := range msgs {
		if m.GetType() == raftpb.MsgAppResp {
			r.all = append(r.all, m)
		}
	}
}

// takeBefore records that sent is being sent, and returns the responses before it that were omitted. The
// result is valid until the next call of set.
func (r *readyResponses) takeBefore(sent *raftpb.Message) (omitted []*raftpb.Message) {
	waiting := r.all[r.next:]
	i := slices.Index(waiting, sent)
	if i < 0 {
		return nil
	}

	r.next += i + 1
	return waiting[:i]
}
