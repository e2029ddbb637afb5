package raftdv

import (
	"runtime"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/core/groupcommit"
)

// A pacer runs a groupcommit.Pacer, which decides when the held attempts enter raft. Node.run owns it.
type pacer struct {
	rule  groupcommit.Pacer
	began time.Time
	timer *time.Timer
}

func newPacer() pacer {
	timer := time.NewTimer(time.Hour)
	timer.Stop()
	return pacer{began: time.Now(), timer: timer}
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

// advanced records that the program has finished the Ready d, which it was offered at the given time.
func (p *pacer) advanced(d groupcommit.Ready, offered time.Duration) {
	now := p.now()
	d.Took = now - offered
	p.rule.Advanced(now, d)
}
