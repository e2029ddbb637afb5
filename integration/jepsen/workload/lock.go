package workload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize/english"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/internal/base/chans"
)

const (
	lockName = "lock"
	// roundInterval is the time between the starts of two rounds at one member.
	roundInterval = 500 * time.Millisecond
	// maxPatience bounds how long a round waits before it abandons its first call. A fault must begin in that time.
	maxPatience = 1500 * time.Millisecond
	// abandonedFor is how long an abandoned call stays open. It outlasts most faults.
	abandonedFor = 30 * time.Second
	// cancelOneIn is the average number of rounds in which one tells its member that it abandons the call.
	cancelOneIn = 4
	// A round looks for the key of its first call up to joinReads times, once every joinReadInterval.
	joinReads        = 5
	joinReadInterval = 20 * time.Millisecond
)

// locks is the lock workload. Each member begins a series of rounds, and each round has a lock or an election and a
// lease of its own. A round:
//
//  1. blocks the queue, and calls Lock or Campaign through its member;
//  2. sees that call's key, abandons the call some time later, and calls again through the next member;
//  3. unblocks the queue, and once it has acquired the key, proclaims a value and releases the key;
//  4. reads the key when the abandoned call has ended.
//
// The regular clients read the keys of the latest rounds.
type locks struct {
	latest atomic.Pointer[history.Value] // the Key and Lease of the round that has last proclaimed a value
}

func (w *locks) runBackground(ctx context.Context, p *process, member int, stop <-chan struct{}) {
	ctx, cancel := context.WithCancel(ctx)
	var rounds sync.WaitGroup
	defer rounds.Wait()
	defer cancel()

	rng := rand.New(rand.NewPCG(p.Seed, uint64(member+1)))
	for ctx.Err() == nil && !chans.IsClosed(stop) {
		r := lockRound{
			process:  p.newProcess(),
			workload: w,
			home:     member,
			other:    (member + 1) % p.Members,
			call:     []string{"lock", "campaign"}[rng.IntN(2)],
			patience: time.Duration(rng.Int64N(int64(maxPatience))),
			holds:    rng.IntN(2) == 0,
			cancels:  rng.IntN(cancelOneIn) == 0,
		}
		rounds.Go(func() { r.run(ctx) })
		chans.AwaitUnless(stop, time.After(roundInterval))
	}
}

type lockRound struct {
	*process
	workload    *locks
	home, other int    // the members of the first call, and of all else
	call        string // "lock" or "campaign"
	patience    time.Duration
	holds       bool // whether the key is held until the abandoned call has ended
	cancels     bool

	queue history.Value // Only Key and Lease are set.
}

// run ends the round at its first failure. The lease then removes the keys.
func (r *lockRound) run(ctx context.Context) {
	r.queue.Key = r.nextValue()
	block := r.send(ctx, "block")
	if block.Type != history.OK {
		return
	}
	r.queue.Lease = block.Value.Lease

	var calls sync.WaitGroup
	defer calls.Wait()
	first, abandon := context.WithTimeout(ctx, abandonedFor)
	defer abandon()
	calls.Go(func() { r.acquire(first, r.home) })
	if !r.seesKey(ctx) || !task.Sleep(ctx, r.patience) {
		return
	}
	if r.cancels {
		abandon()
	}

	// The second call usually finds the queue blocked, and sometimes finds its key first.
	second, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	acquired := make(chan bool, 1)
	calls.Go(func() { acquired <- r.acquire(second, r.other) })
	r.send(ctx, "unblock")
	if !<-acquired || r.send(ctx, "proclaim").Type != history.OK {
		return
	}
	r.workload.latest.Store(&r.queue)

	if r.holds {
		calls.Wait()
		r.send(ctx, "read")
	}
	r.send(ctx, "release")
	calls.Wait()
	r.send(ctx, "read")
	r.send(ctx, "revoke")
}

func (r *lockRound) send(ctx context.Context, f string) *history.Op {
	op := &history.Op{Workload: lockName, F: f, Value: r.queue}
	if f == "proclaim" {
		op.Value.Value = r.nextValue()
	}
	r.work(ctx, r.other, op)
	return op
}

// seesKey reports whether the first call has written its key. Until then, it may create the key at any time.
func (r *lockRound) seesKey(ctx context.Context) bool {
	for range joinReads {
		task.Sleep(ctx, joinReadInterval)
		if read := r.send(ctx, "read"); read.Type == history.OK && read.Value.Value != 0 {
			return true
		}
	}
	return false
}

// acquire makes one call through a member, which lasts until ctx is done, and reports whether it has succeeded.
func (r *lockRound) acquire(ctx context.Context, member int) bool {
	op := history.Op{Workload: lockName, F: r.call, Value: r.queue}
	name := []byte(r.Prefix + keyPath(lockName, r.queue.Key))
	if r.call == "campaign" {
		op.Value.Value = r.nextValue()
	}

	r.newProcess().do(ctx, member, &op, func(_ context.Context, c *Client, op *history.Op) (err error) {
		v := op.Value
		if op.F == "lock" {
			request := &v3lockpb.LockRequest{Name: name, Lease: v.Lease}
			_, err = v3lockpb.NewLockClient(c.ActiveConnection()).Lock(ctx, request)
			return err
		}

		request := &v3electionpb.CampaignRequest{Name: name, Lease: v.Lease, Value: []byte(strconv.Itoa(v.Value))}
		_, err = v3electionpb.NewElectionClient(c.ActiveConnection()).Campaign(ctx, request)
		return err
	})
	return op.Type == history.OK
}

func (w *locks) next(*Load) history.Op {
	if latest := w.latest.Load(); latest != nil {
		return history.Op{F: "read", Value: *latest}
	}
	return read(0)
}

func (w *locks) final(l *Load) []history.Op { return []history.Op{w.next(l)} }

// do executes all operations but the calls. A read reports the key of a Lock, which has no value, as garbage.
func (w *locks) do(ctx context.Context, c *Client, op *history.Op) error {
	v := &op.Value
	blocker := keyPath(lockName, v.Key) + "/blocker"
	key := fmt.Sprintf("%s/%x", keyPath(lockName, v.Key), v.Lease)

	switch op.F {
	case "block":
		granted, err := c.Grant(ctx, int64(2*abandonedFor.Seconds()))
		if err != nil {
			return definiteError{err} // The key has not been written.
		}
		v.Lease = int64(granted.ID)
		_, err = c.request(ctx, op, clientv3.OpPut(blocker, "", clientv3.WithLease(granted.ID)))
		return err
	case "unblock":
		_, err := c.Do(ctx, clientv3.OpDelete(blocker))
		return err
	case "proclaim":
		// This is what Proclaim does, and a release is what Unlock and Resign do.
		exists := clientv3.Compare(clientv3.CreateRevision(key), ">", 0)
		put := clientv3.OpPut(key, strconv.Itoa(v.Value), clientv3.WithLease(clientv3.LeaseID(v.Lease)))
		resp, err := c.request(ctx, op, clientv3.OpTxn([]clientv3.Cmp{exists}, []clientv3.Op{put}, nil))
		if err == nil && !resp.Txn().Succeeded {
			return definiteError{errors.New("the key is gone")}
		}
		return err
	case "release":
		_, err := c.Do(ctx, clientv3.OpDelete(key))
		return err
	case "revoke":
		_, err := c.Revoke(ctx, clientv3.LeaseID(v.Lease))
		return err
	}

	resp, err := c.request(ctx, op, c.get(key))
	if err == nil && resp.Get().Count > 0 {
		v.Value = parseValue(resp.Get().Kvs[0].Value)
	}
	return err
}

// checkLocks verifies that an abandoned call undoes nothing that its client has done since: a released key stays gone,
// and a proclaimed value stays.
func checkLocks(_ context.Context, ops []*history.Op, r *Result) {
	checked := 0
	for _, ops := range byKey(ops) {
		if checkRound(ops, r) {
			checked++
		}
	}

	r.Note = english.Plural(checked, "key", "") + " read after their release"
	if checked == 0 {
		r.MarkUnknown("no released lock was read: increase --time-limit, or the scenario's duration")
	}
}

// checkRound checks the operations of one round, and reports whether it has read the key after its release.
func checkRound(ops []*history.Op, r *Result) (checked bool) {
	var proclaim, release *history.Op
	for _, op := range ops {
		switch {
		case op.Type != history.OK:
		case op.F == "proclaim":
			proclaim = op
		case op.F == "release":
			release = op
		case op.F != "read":

		case release != nil && op.Begin > release.End:
			checked = true
			if op.Value.Value != 0 {
				r.AddAnomaly("recreated", of(release, op),
					"operation %d found the key of lock #%d, although it began after operation %d had released it",
					op.Index, op.Value.Key, release.Index)
				return true
			}
		case proclaim != nil && op.Begin > proclaim.End && op.Value.Value != 0 && op.Value.Value != proclaim.Value.Value:
			r.AddAnomaly("reverted", of(proclaim, op),
				"operation %d found another value in the key of lock #%d, although it began after operation %d had proclaimed %d",
				op.Index, op.Value.Key, proclaim.Index, proclaim.Value.Value)
			return checked
		}
	}
	return checked
}
