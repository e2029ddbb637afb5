package demo

import (
	"context"
	"fmt"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	flipKey   = "account"
	flipValue = "balance=1000"
	// findingPoll is how often the demo asks a member for its findings.
	findingPoll = 10 * time.Millisecond
)

// flipBit damages a record of one member, and shows that the others name that member and that no client
// gets the wrong value. It then repairs the record.
func (r *run) flipBit(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()

	members := r.cluster.Members()
	victim := members[0]
	witness := members[1]
	data, err := dataCheckOf(ctx, victim)
	if err != nil || data == nil {
		return err // Without the data check there is nothing to show.
	}

	r.out.step("flipping a bit in the database file of %s: %s becomes %s",
		victim.Name, flipValue, fault.Flipped(flipValue))
	if err := fault.DamageRecord(ctx, victim, flipKey, flipValue); err != nil {
		return err
	}
	flipped := time.Now()

	cli, err := r.cluster.Client()
	if err != nil {
		return err
	}
	defer cli.Close()

	// The client takes turns among the members, so one of its reads reaches the damaged one.
	var reads int
	for tick := time.Tick(findingPoll); len(data.Findings) == 0; <-tick {
		resp, err := cli.Get(ctx, flipKey)
		if err != nil {
			return fmt.Errorf("read the damaged key, after %d reads without a finding: %w", reads, err)
		}
		if len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != flipValue {
			return fmt.Errorf("a client has read %v instead of %s", resp.Kvs, flipValue)
		}
		reads++

		if data, err = dataCheckOf(ctx, witness); err != nil {
			return err
		}
	}

	r.damage = fmt.Sprintf("%s was named after %v", victim.Name, time.Since(flipped).Round(time.Millisecond))
	r.out.detail("%s reports: DAMAGED: %s", witness.Name, data.Findings[0].Text)
	r.out.detail("%s, and all %d reads returned %s", r.damage, reads, flipValue)
	if err := r.linger(ctx); err != nil {
		return err
	}

	r.out.detail("writing the key again, which replaces the damaged record")
	_, err = cli.Put(ctx, flipKey, flipValue)
	return err
}

// dataCheckOf returns the state of a member's data check, or nil if it has none.
func dataCheckOf(ctx context.Context, m *cluster.Member) (*status.DataCheck, error) {
	states, err := m.States(ctx)
	if err != nil || len(states) == 0 {
		return nil, err
	}
	return states[0].DataCheck, nil
}
