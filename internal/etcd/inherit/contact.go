package inherit

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"
)

var errLongInterruption = errors.New("the previous leader did not respond within an election timeout")

// following holds what a member knows of the leader that it may succeed. It has its own lock, so that the
// raft loop does not wait for etcd's lessor.
type following struct {
	mu      sync.Mutex
	leader  types.ID  // the leader that this member last answered, or 0
	term    uint64    // that leader's term
	heardAt time.Time // when this member answered
	contact *contact  // set by this member's first campaign since then
}

// A contact is an attempt to reach the previous leader before raft's own timer could have fired.
//
// Only a round trip shows that a pause or a cut in either direction has ended. The contact begins with the
// campaign and involves no disk, so the rest of the election does not count towards the interruption.
type contact struct {
	leader types.ID
	term   uint64

	// done is closed when the fields below are final.
	done        chan struct{}
	began       time.Time // when the leader was last known to work
	interrupted bool      // whether a fast election has replaced it for a pause or cut
	err         error     // nil if it has responded in time
}

// Sending is called by the raft loop with the messages of each Ready. It does not block.
func (l *Lessor) Sending(messages []*raftpb.Message) {
	for _, m := range messages {
		switch m.GetType() {
		case raftpb.MsgHeartbeatResp, raftpb.MsgAppResp:
			l.following.answered(m)
		case raftpb.MsgVote:
			if c := l.following.campaigned(); c != nil {
				go l.reach(c)
			}
		case raftpb.MsgTimeoutNow:
			l.transfers.ordered.set(m.GetTerm())
		}
	}
}

// answered records a response to a heartbeat or an append.
func (f *following) answered(m *raftpb.Message) {
	// Raft answers a leader of an earlier term with an empty MsgAppResp.
	if m.GetType() == raftpb.MsgAppResp && m.GetIndex() == 0 {
		return
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	// A Ready lists the responses to appends last, so one can follow the vote requests of a later term.
	if f.contact != nil && m.GetTerm() <= f.contact.term {
		return
	}

	f.leader = types.ID(m.GetTo())
	f.term = m.GetTerm()
	f.heardAt = time.Now()
	f.contact = nil
}

// campaigned records a vote request, and returns the contact that must be made, if any.
func (f *following) campaigned() *contact {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.leader == 0 || f.contact != nil {
		return nil
	}

	f.contact = &contact{leader: f.leader, term: f.term, began: f.heardAt, done: make(chan struct{})}
	return f.contact
}

// contactWith returns the contact with the leader of the given term, or nil.
func (f *following) contactWith(term uint64) *contact {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.term != term {
		return nil
	}
	return f.contact
}

// reach makes the contact c. It returns within an election timeout.
func (l *Lessor) reach(c *contact) {
	defer close(c.done)

	// A leader that cannot receive still sends heartbeats, so its interruption began before the last one.
	began, interrupted := l.cfg.Interruption(c.term)
	c.interrupted = interrupted
	if interrupted && began.Before(c.began) {
		c.began = began
	}

	ctx, cancel := context.WithDeadline(context.Background(), c.began.Add(l.cfg.ElectionTimeout))
	defer cancel()

	_, err := l.request(ctx, http.MethodHead, c.leader, nil)
	switch {
	case ctx.Err() != nil:
		c.err = errLongInterruption
	case err != nil:
		c.err = fmt.Errorf("the previous leader has stopped, or does not pass on leases: %w", err)
	}
}
