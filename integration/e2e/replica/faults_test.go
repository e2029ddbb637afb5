package replica

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
)

// crash kills members or cuts their power, and starts them again. Each dies within a few calls of its disk, or of its
// state machine.
func (r *run) crash(power bool, ids ...fabric.MemberID) {
	for _, id := range ids {
		r.disks[id].FailAfter(r.rand.IntN(12), errCrash)
		if methods := []string{"Apply", "Commit", ""}; r.durable {
			r.databases[id].dieIn(methods[r.rand.IntN(len(methods))], r.rand.IntN(4))
		}
	}
	r.pause(100 * time.Millisecond)

	r.halt(power, ids...)
	r.pause(600 * time.Millisecond)
	r.network.Heal()
	for _, id := range ids {
		r.start(id)
	}
}

// halt kills members or cuts their power at once. The latter also isolates them.
func (r *run) halt(power bool, ids ...fabric.MemberID) {
	for _, id := range ids {
		r.disks[id].FailAfter(0, errCrash)
		r.databases[id].setDead(true)
		if power {
			r.network.Isolate(urlOf(id))
		}
	}

	for _, id := range ids {
		r.stop(id)
		r.databases[id].setDead(false)
		if power {
			r.disks[id].CutPower(r.chances[r.rand.IntN(len(r.chances))])
			r.count("members without power")
		} else {
			r.disks[id].Restart()
			r.count("killed members")
		}
	}
}

// crashSome crashes the leader, any member, or all.
func (r *run) crashSome() {
	victims := []fabric.MemberID{r.pick(0)}
	switch leader := r.members[victims[0]].Leader(); r.rand.IntN(3) {
	case 0:
		victims = r.ids()
	case 1:
		if r.disks[leader] != nil {
			victims[0] = leader
		}
	}
	r.crash(r.rand.IntN(2) == 0, victims...)
	r.count("crashes")
}

// leader waits until a member leads, and returns it.
func (r *run) leader() (id fabric.MemberID) {
	r.persist("find the leader", func(ctx context.Context) error {
		m := r.members[r.pick(0)]
		err := m.Read(ctx, func() {})
		if id = m.Leader(); err == nil && r.disks[id] == nil {
			return errors.New("no member leads")
		}
		return err
	})
	return id
}

// depose isolates the leader until another one works, and then lets it return with the commands that it has accepted.
func (r *run) depose() {
	r.network.Isolate(urlOf(r.leader()))
	time.Sleep(leaderTimeout / 2)
	r.network.Heal()
	r.settle()
}

// transfer asks for another leader, without waiting long.
func (r *run) transfer() {
	ctx, cancel := context.WithTimeout(r.Context(), clientTimeout)
	defer cancel()
	if r.members[r.pick(0)].TransferLeadership(ctx, 0) == nil {
		r.count("transfers")
	}
}

// fallBehind kills a follower, waits until the leader has compacted the entries that it lacks, and returns it.
func (r *run) fallBehind() fabric.MemberID {
	id := r.pick(r.leader())
	r.halt(false, id)

	// An entry takes over 128 bytes of Config.SnapshotAfter.
	goal := r.ledger.acknowledged() + uint64(4*r.snapshotAfter/128)
	r.persist("leave a follower behind", func(context.Context) error {
		if r.ledger.acknowledged() < goal {
			return errors.New("too few commands are acknowledged")
		}
		return nil
	})
	return id
}

// startDoomed starts a member whose durable machine dies at the given step of a method, which Open may call.
func (r *run) startDoomed(id fabric.MemberID, method string, step int) {
	r.databases[id].dieIn(method, step)
	if err := r.open(id); err != nil && !errors.Is(err, errCrash) {
		r.Fatalf("start member %v: %v", id, err)
	}
}

// dieInRestore lets a follower receive a snapshot, and stops it shortly after that. A durable machine dies at the given
// step of Restore, if it has that many.
func (r *run) dieInRestore(step int) fabric.MemberID {
	id := r.fallBehind()
	received := r.counted("received snapshots")
	r.startDoomed(id, "Restore", step)

	// A poll would notice the snapshot too late.
	for end := time.Now().Add(5 * time.Second); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if r.counted("received snapshots") > received {
			break
		}
	}
	time.Sleep(restoreSteps * stepTime)
	r.pause(10 * time.Millisecond)
	r.halt(r.rand.IntN(2) == 0, id)
	r.network.Heal()
	return id
}

// interruptRestore lets a follower die while it restores a snapshot, and again at its next start.
func (r *run) interruptRestore(step int) {
	id := r.dieInRestore(step)
	r.count("crashes")

	r.startDoomed(id, []string{"Restore", "Commit"}[r.rand.IntN(2)], r.rand.IntN(2))
	r.pause(10 * time.Millisecond)
	r.halt(false, id)
	r.start(id)
}

// change begins a change of members at the member at, crashes members meanwhile, and repeats the change until it is done.
func (r *run) change(what string, at fabric.MemberID, try func(context.Context, *member) error) {
	var wg sync.WaitGroup
	ctx, cancel := context.WithTimeout(r.Context(), time.Second)
	defer cancel()
	m, delay := r.members[at], time.Duration(r.rand.IntN(60))*time.Millisecond
	wg.Go(func() {
		time.Sleep(delay)
		try(ctx, m)
	})
	r.crashSome()
	wg.Wait()

	r.persist(what, func(ctx context.Context) error { return try(ctx, r.members[at]) })
	r.count("member changes")
}

// replace adds a member, promotes it, and removes another one.
func (r *run) replace() {
	old := r.pick(0)
	at, added := r.pick(old), r.lastID+1
	r.change("add", at, func(ctx context.Context, m *member) error { return m.Add(ctx, added, urlOf(added)) })
	r.start(r.addDisk())
	r.change("promote", added, func(ctx context.Context, m *member) error { return m.Promote(ctx) })

	// From here on, the old member may stop with ErrRemoved.
	delete(r.disks, old)
	r.change("remove", at, func(ctx context.Context, m *member) error {
		if err := m.Remove(ctx, old); err != nil && !strings.Contains(err.Error(), "is not a member") {
			return err
		}
		return nil
	})
	r.stop(old)
}
