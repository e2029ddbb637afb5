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
	// gracePeriod is how long a view must last before replicas move, so that a quick restart moves none.
	gracePeriod = time.Second
)

// A topLevel is the local member of the group of all processes, and its stateMachine.
type topLevel struct {
	*group
	listed members // all members that should be voters

	mu       sync.Mutex
	plan     plan
	viewTime time.Time // when plan.View arrived; not replicated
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
	if _, err := t.Query(ctx, nil); err != nil {
		return plan{}, fmt.Errorf("read the plan: %w; check that a majority of all members is running", err)
	}
	return t.localPlan(), nil
}

// coordinate admits a new member or adapts the layout, if that is due and is this member's task.
func (t *topLevel) coordinate(ctx context.Context) error {
	if !t.coordinates() {
		return nil
	}

	t.mu.Lock()
	p := t.plan
	isStable := time.Since(t.viewTime) >= gracePeriod
	t.mu.Unlock()

	newcomers := t.listed.without(p.View.Voters...)
	for _, id := range newcomers {
		if t.reaches(id) {
			return t.AddVoter(ctx, id, "")
		}
	}

	// The first layout waits for all members, because the early ones would otherwise get all replicas.
	isAssembling := len(newcomers) > 0 && len(p.Shards[0].Want) == 0
	u := p.relayout()
	if isAssembling || !isStable || len(u) == 0 {
		return nil
	}
	return t.commit(ctx, u)
}

func (t *topLevel) apply(e ordered.Event) error {
	t.mu.Lock()
	defer t.mu.Unlock()

	switch e.Kind {
	case ordered.KindView:
		t.plan.applyView(*e.View)
		t.viewTime = time.Now()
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
	t.viewTime = time.Now()
	return nil
}

func (t *topLevel) answer(ordered.Query) []byte { return nil }
