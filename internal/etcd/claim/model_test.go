//go:build !race

package claim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/raftdv/dv/internal/dev/sweep"
)

// The tests of this file run the real calls of one lease against a model of the store, in every order. A call that
// has been abandoned without its member's knowledge is simply one whose result nobody reads, so the client may do
// anything at any time.
//
// A call needs no goroutine. Its state is the list of the answers that it has received, and it is replayed from that
// list until it makes a request that has no answer yet.

// An answer is the result of a transaction or a watch.
type answer struct {
	response *pb.TxnResponse
	err      error
	canceled bool // whether the call was canceled before the answer arrived
}

// A request is a transaction, or else a watch for the deletion of a key.
type request struct {
	txn      *pb.TxnRequest
	watched  string
	patient  bool // whether the request is answered although the call is canceled
	withdraw bool
}

// A replay is the client and the context of a call.
type replay struct {
	context.Context
	pb.KVClient
	clientv3.Watcher

	answers  []answer
	canceled bool
}

func (r *replay) Err() error {
	if r.canceled {
		return context.Canceled
	}
	return nil
}

// ask returns the next answer. If there is none, it ends the replay.
func (r *replay) ask(next *request) answer {
	if len(r.answers) == 0 {
		panic(next)
	}

	a := r.answers[0]
	r.answers = r.answers[1:]
	r.canceled = a.canceled
	return a
}

func (r *replay) Txn(ctx context.Context, txn *pb.TxnRequest, _ ...grpc.CallOption) (*pb.TxnResponse, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	a := r.ask(&request{txn: txn, patient: ctx != context.Context(r), withdraw: IsWithdrawal(ctx)})
	return a.response, a.err
}

func (r *replay) Watch(_ context.Context, key string, _ ...clientv3.OpOption) clientv3.WatchChan {
	events := make(chan clientv3.WatchResponse, 1)
	if !r.canceled && r.ask(&request{watched: key}).err == nil {
		events <- clientv3.WatchResponse{Events: []*clientv3.Event{{}}}
	}
	close(events)
	return events
}

// A modelCall is a call that has begun.
type modelCall struct {
	answers  []answer
	summary  string   // of the answers
	pending  *request // nil once the call has returned
	err      error
	canceled bool

	wrote bool // whether a transaction of the call has written the key
	blind bool // whether the call was canceled before its first answer
}

// A world is a state of the model. Its copies share nothing that is modified later.
type world struct {
	campaigns bool // whether the calls are those of Campaign
	store     store
	calls     []modelCall
	delayed   delayed

	left     budget
	acquired bool // whether a call has succeeded with the present key
	mayHold  bool // whether a call has written the present key while it was first, or lost a response

	steps *step
	fault string // the first violation
}

// delayed is a transaction whose call got an error instead of the response. It may still commit.
type delayed struct {
	call int
	*request
}

// A budget counts the events that may still happen.
type budget struct{ calls, losses, releases, proclamations, latecomers int }

type step struct {
	before *step
	text   string
}

func (w *world) failf(format string, args ...any) {
	if w.fault == "" {
		w.fault = fmt.Sprintf(format, args...)
	}
}

func valueOf(call int) string { return fmt.Sprint("value of call ", call) }

// resume replays call i, and records its next request or its result.
func (w *world) resume(i int) {
	c := &w.calls[i]
	r := &replay{Context: context.Background(), answers: c.answers}
	client := clientv3.NewCtxClient(context.Background())
	client.KV = clientv3.NewKVFromKVClient(r, client)
	client.Watcher = r
	call := &claim{client: client, prefix: queuePrefix, key: ownKey, lease: 1}

	defer func() {
		switch next := recover().(type) {
		case nil:
		case *request:
			c.pending = next
		default:
			panic(next)
		}
	}()

	c.pending = nil
	if w.campaigns {
		c.err = call.campaign(r, valueOf(i))
	} else {
		_, c.err = call.lock(r)
	}

	switch {
	case c.err == nil && !w.store.isFirst():
		w.failf("call %d has succeeded without being first in the queue", i)
	case c.err == nil:
		w.acquired = true
	case errors.Is(c.err, concurrency.ErrSessionExpired) && !c.wrote:
		w.failf("call %d has failed without joining the queue", i)
	}
}

func (w *world) answer(i int, response *pb.TxnResponse, err error) {
	c := &w.calls[i]
	c.answers = append(slices.Clip(c.answers), answer{response: response, err: err, canceled: c.canceled})
	c.summary += fmt.Sprint(summarize(response), err != nil, c.canceled)
	w.resume(i)
}

// commit applies a transaction of call i, and checks its effect on the key.
func (w *world) commit(i int, r *request) (*pb.TxnResponse, error) {
	c := &w.calls[i]
	before := w.store.own()
	response, err := w.store.txn(r.txn)
	after := w.store.own()

	switch {
	case before == after:
		return response, err
	case !after.exists():
		w.checkWithdrawal(i, r, before)
		w.forgetKey()
		return response, err
	case c.wrote && !before.exists():
		w.failf("call %d has created a key that it wrote earlier", i)
	case before.exists() && before.value != after.value && (c.wrote || !w.campaigns):
		w.failf("call %d has replaced the value %q", i, before.value)
	case w.campaigns && !c.wrote && after.value != valueOf(i):
		w.failf("call %d has joined the queue without its value", i)
	case c.blind && before.exists():
		w.failf("call %d has taken a key over although it was canceled before it found one", i)
	}

	c.wrote = true
	w.mayHold = w.mayHold || w.store.isFirst()
	return response, err
}

func (w *world) checkWithdrawal(i int, r *request, deleted record) {
	switch {
	case w.acquired:
		w.failf("call %d has deleted a key that was acquired", i)
	case !r.withdraw || !w.calls[i].wrote:
		w.failf("call %d has deleted a key other than by withdrawing its own", i)
	case w.calls[i].blind && deleted.modified != deleted.created:
		w.failf("call %d has deleted another call's key although it was canceled before it found one", i)
	}
}

func (w *world) forgetKey() {
	w.acquired = false
	w.mayHold = false
}

// checkLeak fails if the key remains although no call can have acquired it, and none waits for it.
func (w *world) checkLeak() {
	running := slices.ContainsFunc(w.calls, func(c modelCall) bool { return c.pending != nil })
	if !running && w.delayed.request == nil && w.store.own().exists() && !w.acquired && !w.mayHold {
		w.failf("the key is left behind")
	}
}

// A move is one event that can happen.
type move struct {
	text string
	make func(*world)
}

func (w *world) moves() (moves []move) {
	add := func(possible bool, text string, make func(*world)) {
		if possible {
			moves = append(moves, move{text, make})
		}
	}

	add(w.left.calls > 0, "a call begins", func(w *world) {
		w.left.calls--
		w.calls = append(w.calls, modelCall{})
		w.resume(len(w.calls) - 1)
	})
	for i, c := range w.calls {
		if c.pending != nil {
			moves = append(moves, w.movesOfCall(i)...)
		}
	}

	add(w.delayed.request != nil, "the delayed transaction commits", func(w *world) {
		_, _ = w.commit(w.delayed.call, w.delayed.request)
		w.mayHold = w.store.own().exists()
		w.delayed = delayed{}
	})

	for _, key := range []string{holderKey, latecomerKey} {
		add(w.store.get(key).exists(), key+" leaves", func(w *world) { w.store.delete(key) })
	}
	add(w.left.latecomers > 0 && w.store.own().exists(), latecomerKey+" joins", func(w *world) {
		w.left.latecomers--
		w.store.put(latecomerKey, "")
	})

	add(w.left.releases > 0 && w.store.own().exists(), "the client calls Unlock or Resign", func(w *world) {
		w.left.releases--
		w.store.delete(ownKey)
		w.forgetKey()
	})
	add(w.left.proclamations > 0 && w.acquired, "the client calls Proclaim, or puts a value", func(w *world) {
		w.left.proclamations--
		w.store.put(ownKey, "news")
	})
	add(!w.store.expired && len(w.calls) > 0, "the lease expires", func(w *world) {
		w.store.expired = true
		w.store.delete(ownKey)
		w.forgetKey()
	})
	return moves
}

func (w *world) movesOfCall(i int) (moves []move) {
	add := func(possible bool, text string, make func(*world)) {
		if possible {
			moves = append(moves, move{fmt.Sprintf("call %d %s", i, text), make})
		}
	}
	c := w.calls[i]
	r := c.pending

	add(!c.canceled && !r.withdraw, "is canceled", func(w *world) {
		w.calls[i].canceled = true
		w.calls[i].blind = len(c.answers) == 0
		if !r.patient {
			w.lose(i, context.Canceled)
		}
	})
	add(r.txn != nil, "commits a transaction", func(w *world) {
		response, err := w.commit(i, r)
		w.answer(i, response, err)
	})
	add(r.txn != nil && w.left.losses > 0, "loses a request or its response", func(w *world) {
		w.left.losses--

		// A Lock withdraws after a failed read, but a candidate keeps its place.
		if len(r.txn.Compare) > 0 || w.campaigns {
			w.mayHold = w.store.own().exists()
		}
		w.lose(i, rpctypes.ErrGRPCTimeout)
	})
	add(r.txn == nil && !w.store.get(r.watched).exists(), "wakes up", func(w *world) { w.answer(i, nil, nil) })
	return moves
}

// lose fails the pending request of call i. Only the latest such write can still commit.
func (w *world) lose(i int, err error) {
	if r := w.calls[i].pending; r.txn != nil && len(r.txn.Compare) > 0 {
		w.delayed = delayed{i, r}
	}
	w.answer(i, nil, err)
}

// after returns the world after m.
func (w *world) after(m move) *world {
	next := *w
	next.calls = slices.Clone(w.calls)
	next.steps = &step{w.steps, m.text}
	m.make(&next)
	next.checkLeak()
	return &next
}

// identity is equal for the worlds that have the same futures.
func (w *world) identity() string {
	id := fmt.Sprint(w.store, w.left, w.acquired, w.mayHold)
	for i, c := range w.calls {
		if c.pending != nil || (w.delayed.request != nil && w.delayed.call == i) {
			id += fmt.Sprint(i, c.summary, c.canceled, c.wrote, c.blind, c.pending != nil)
		}
	}
	return id + fmt.Sprint(w.delayed.request != nil, w.delayed.call)
}

func (w *world) report() string {
	var steps []string
	for s := w.steps; s != nil; s = s.before {
		steps = append(steps, s.text)
	}
	slices.Reverse(steps)
	return w.fault + " after these steps:\n" + strings.Join(steps, "\n")
}

// forEachStart runs test for Lock and for Campaign, with a queue that another client holds.
func forEachStart(t *testing.T, events budget, test func(*testing.T, *world)) {
	for name, campaigns := range map[string]bool{"Lock": false, "Campaign": true} {
		t.Run(name, func(t *testing.T) {
			w := &world{campaigns: campaigns, left: events}
			w.store.put(holderKey, "")
			test(t, w)
		})
	}
}

// explore visits all worlds that can follow start, the nearest first.
func explore(t *testing.T, start *world) {
	seen := map[string]bool{}
	touched := false
	for queue := []*world{start}; len(queue) > 0; queue = queue[1:] {
		w := queue[0]
		queue[0] = nil
		for _, m := range w.moves() {
			next := w.after(m)
			if next.fault != "" {
				t.Fatal(next.report())
			}

			if id := next.identity(); !seen[id] {
				seen[id] = true
				queue = append(queue, next)
			}
			touched = touched || (w.acquired && next.acquired && w.store.own().modified < next.store.own().modified)
		}
	}

	t.Log(len(seen), "states")
	if !touched {
		t.Error("no acquired key was written again, so the model misses the races")
	}
}

func TestAllInterleavingsOfTwoCalls(t *testing.T) {
	forEachStart(t, budget{calls: 2, losses: 1, releases: 1, proclamations: 1, latecomers: sweep.Size(0, 1)}, explore)
}

// chooseMove makes the moves rare that end calls early, because few calls would otherwise reach their turn.
func chooseMove(rng *rand.Rand, moves []move) move {
	for {
		m := moves[rng.IntN(len(moves))]
		if !disruption.MatchString(m.text) || rng.IntN(5) == 0 {
			return m
		}
	}
}

var disruption = regexp.MustCompile("expires|canceled|loses|leaves")

func TestInterleavingsOfThreeCalls(t *testing.T) {
	events := budget{calls: 3, losses: 2, releases: 2, proclamations: 1, latecomers: 1}
	forEachStart(t, events, func(t *testing.T, start *world) {
		for seed := range sweep.Size[uint64](2_000, 200_000) {
			rng := rand.New(rand.NewPCG(seed, 0))
			w := start
			for moves := w.moves(); len(moves) > 0; moves = w.moves() {
				w = w.after(chooseMove(rng, moves))
				if w.fault != "" {
					t.Fatalf("seed %d: %s", seed, w.report())
				}
			}
		}
	})
}
