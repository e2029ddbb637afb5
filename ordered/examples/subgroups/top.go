package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/raftdv/dv/ordered"
)

const (
	topName = "top"
	// gracePeriod is how long a process must be missing before its replicas move, so that a quick restart moves none.
	// It is also how long a process must have run before it gets new ones.
	gracePeriod = time.Second
	// diskCheckInterval is how often the top-level group writes to the disks of all members.
	diskCheckInterval = time.Second
	// topHistory limits how many bytes of those writes accumulate in the log.
	topHistory = 1 << 20
)

// A topLevel is the local member of the group of all processes, and its stateMachine.
type topLevel struct {
	*group
	listed members // all members that should be voters

	// Only coordinate uses these fields.
	attendance attendance
	lastCommit time.Time

	mu   sync.Mutex
	plan plan
}

// found prepares the host's directory as that of the first member of a new store.
func (h host) found() error { return ordered.Found(h.config(topName, &topLevel{})) }

// localPlan returns this member's copy of the plan, which may be out of date.
func (t *topLevel) localPlan() plan {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.plan
}

// currentPlan returns a plan that includes all updates that were committed before the call.
func (t *topLevel) currentPlan(ctx context.Context) (plan, error) {
	// The local member answers only after it has applied everything that precedes the query.
	replies, err := t.Query(ctx, nil)
	if err != nil {
		return plan{}, fmt.Errorf("read the plan: %w; check that a majority of all members is running", err)
	}

	p := t.localPlan()
	p.Answered = membersOf(replies.Bodies)
	return p, nil
}

// coordinate admits a new member or adapts the layout, if that is due and is this member's task.
func (t *topLevel) coordinate(ctx context.Context) error {
	if !t.coordinates(t.listed) {
		return nil
	}

	p := t.localPlan()
	steady, failed := t.attendance.observe(p.View, t.listed, gracePeriod)
	newcomers := t.listed.without(p.View.Voters...)
	for _, id := range newcomers {
		if t.reaches(id) {
			return t.AddVoter(ctx, id, "")
		}
	}

	// The first layout waits for all members, because the early ones would otherwise get all replicas.
	undecided := t.listed.without(steady...).without(failed...)
	isAssembling := len(newcomers) > 0 || len(undecided) > 0
	if isAssembling && len(p.Shards[0].Want) == 0 {
		return nil
	}

	// A group excludes a member with a hung disk only when it writes, so even an empty update is useful. It is not
	// sent during a move, because a disk that is busy with a large snapshot could seem to hang.
	u := p.relayout(steady, failed)
	isCheckDue := p.isSettled() && time.Since(t.lastCommit) >= diskCheckInterval
	if len(u) == 0 && !isCheckDue {
		return nil
	}
	t.lastCommit = time.Now()
	return t.commit(ctx, u)
}

func (t *topLevel) apply(e ordered.Event) error {
	t.mu.Lock()
	defer t.mu.Unlock()

	switch e.Kind {
	case ordered.KindView:
		t.plan.applyView(*e.View)
	case ordered.KindMessage:
		var u update
		if err := json.Unmarshal(e.Body, &u); err != nil {
			return err
		}
		t.plan.applyUpdate(u)
	}
	return nil
}

func (t *topLevel) snapshot() func(io.Writer) error {
	p := t.localPlan()
	return func(w io.Writer) error { return json.NewEncoder(w).Encode(p) }
}

func (t *topLevel) restore(r io.Reader) error {
	var p plan
	if err := json.NewDecoder(r).Decode(&p); err != nil {
		return err
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.plan = p
	return nil
}

func (t *topLevel) answer(ordered.Query) []byte { return nil }
