package attack

import (
	"context"
	"errors"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/internal/core/audit/byzantine"
)

const (
	// damagedKey holds damagedValue, in which a bit is flipped.
	damagedKey   = "balance"
	damagedValue = "balance=1000"
)

// prepareDamage writes the value in which a later step flips a bit.
func (t *trial) prepareDamage(ctx context.Context) error {
	if step := t.attack.Step; step != byzantine.FlipBit && step != byzantine.SkipWrite {
		return nil
	}

	return fault.DamageRecord(ctx, t.cluster.Members()[attacker], damagedKey, damagedValue)
}

// takeStep performs the part of the attack that needs more than the attacker's messages.
func (t *trial) takeStep(ctx context.Context) error {
	members := t.cluster.Members()
	switch t.attack.Step {
	case byzantine.HandOver:
		if err := t.awaitForgery(ctx); err != nil {
			return err
		}
		if err := t.cluster.MoveLeader(ctx, members[t.witness]); err != nil {
			return err
		}

		// An attacker that strict mode has barred by now does not get the leadership back.
		back, cancel := context.WithTimeout(ctx, minWatch)
		defer cancel()
		_ = t.cluster.MoveLeader(back, members[attacker])

	case byzantine.Restart:
		if err := t.awaitForgery(ctx); err != nil {
			return err
		}
		members[attacker].Kill()
		return members[attacker].Start()

	case byzantine.PostAsStranger:
		return t.postAs(ctx, byzantine.Stranger)

	case byzantine.PostAsVictim:
		err := t.postAs(ctx, fabric.MemberID(t.ids[t.victim]))
		if !errors.Is(err, cluster.ErrPostRefused) {
			return err
		}

	case byzantine.DialAsVictim:
		return t.dialAsVictim(ctx)

	case byzantine.ReadWhileBehind:
		return t.readWhileBehind(ctx)

	case byzantine.FlipBit:
		// etcd-dv refuses this read, and stock etcd returns the wrong value.
		read, cancel := context.WithTimeout(ctx, minWatch)
		defer cancel()
		r, err := t.clients[attacker].Get(read, damagedKey)
		if err == nil && string(r.Kvs[0].Value) != damagedValue {
			t.Harm = "it serves the wrong value"
		}

	case byzantine.SkipWrite:
		isIntact := clientv3.Compare(clientv3.Value(damagedKey), "=", damagedValue)
		_, err := t.clients[t.witness].Txn(ctx).If(isIntact).Then(clientv3.OpPut("lock", "taken")).Commit()
		t.Harm = "it lacks a write"
		return err
	}
	return nil
}

// awaitForgery returns as soon as the victim has applied two forged writes, so that the client has been told
// of the first, or has become unfit, after which it sends no event.
func (t *trial) awaitForgery(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	forged := 0
	responses := t.clients[t.victim].Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(1))
	for tick := time.Tick(pollInterval); forged < 2; {
		select {
		case response, ok := <-responses:
			if !ok {
				return errors.New("the victim has applied no forged write")
			}
			for _, event := range response.Events {
				if string(event.Kv.Value) == byzantine.Forged {
					forged++
				}
			}

		case <-tick:
			if t.isUnfit(ctx, t.victim) {
				return nil
			}
		}
	}
	return nil
}

// postAs sends the victim an entry under the given ID, before the first write.
func (t *trial) postAs(ctx context.Context, from fabric.MemberID) error {
	s, err := t.status(ctx, t.victim)
	if err != nil {
		return err
	}

	t.began = time.Now()
	m := byzantine.EmptyAppend(from, fabric.MemberID(s.Header.MemberId), s.RaftTerm, s.RaftIndex)
	return t.cluster.Members()[t.victim].PostRaft(ctx, s.Header.ClusterId, m)
}
