package raftdv

import (
	"runtime"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/timing"
	"github.com/raftdv/dv/internal/core/groupcommit"
)

// A pacer runs a groupcommit.Pacer, which decides when the held attempts enter raft. Node.run owns it.
type pacer struct {
	rule  groupcommit.Pacer
	began time.Time
	timer *time.Timer

	// notices are appends that only announce a commit, and wait to be merged with the next. They are sent before
	// Node.run waits for an input.
	notices []*raftpb.Message
	// asked is when a follower last forwarded a proposal or a read. Any goroutine may set it.
	asked timing.Instant
}

// askedPeriod is how long after a follower's request all commits are announced at once.
const askedPeriod = time.Second

func (p *pacer) init() {
	p.began = time.Now()
	p.timer = time.NewTimer(time.Hour)
	p.timer.Stop()
}

func (p *pacer) now() time.Duration { return time.Since(p.began) }

// prepare passes the queued inputs to raft, and reports whether the attempts among them are held back.
func (p *pacer) prepare(r *rawNode) (held bool) {
	for {
		r.drain()
		switch p.rule.Next(p.now(), r.backlog(), r.rn.HasReady()) {
		case groupcommit.Append:
			r.release()
			return false
		case groupcommit.Hold:
			return len(r.held) > 0
		case groupcommit.Yield:
			runtime.Gosched()
		}
	}
}

// deadline returns a channel that delivers when the held attempts have waited long enough.
func (p *pacer) deadline() <-chan time.Time {
	p.timer.Reset(p.rule.Deadline() - p.now())
	return p.timer.C
}

// describe returns what the pacer must know of rd, except for the time that it takes.
func (n *Node) describe(rd *raft.Ready) groupcommit.Ready {
	// A leader that removes itself could neither append nor retry the attempts that it holds.
	removing := n.lastRemoval.Load() > n.committed.Load()

	d := groupcommit.Ready{
		MayHold:   n.leader.Load().self && !removing,
		Entries:   len(rd.Entries),
		Bytes:     dataSize(rd.Entries),
		Committed: len(rd.CommittedEntries),
		Commit:    n.committed.Load(),
		Held:      len(n.raft.held),
	}
	if k := len(rd.Entries); k > 0 {
		d.LastIndex = rd.Entries[k-1].GetIndex()
	}
	return d
}

// keepNotices reports whether the messages of the Ready d are notices that should wait, and keeps them if so.
func (p *pacer) keepNotices(d groupcommit.Ready, msgs []*raftpb.Message) bool {
	isOther := func(m *raftpb.Message) bool { return m.GetType() != raftpb.MsgApp || len(m.Entries) > 0 }
	if !p.rule.AppendFollows(d) || p.asked.Within(askedPeriod) || slices.ContainsFunc(msgs, isOther) {
		return false
	}

	p.notices = append(p.notices, msgs...)
	return true
}

// afterNotices returns the waiting notices, followed by msgs.
func (p *pacer) afterNotices(msgs []*raftpb.Message) []*raftpb.Message {
	if len(p.notices) == 0 {
		return msgs
	}

	msgs = append(p.notices, msgs...)
	p.notices = nil
	return msgs
}

// advanced records that the program has finished the Ready d, which it was offered at the given time.
func (p *pacer) advanced(d groupcommit.Ready, offered time.Duration) {
	now := p.now()
	d.Took = now - offered
	p.rule.Advanced(now, d)
}
