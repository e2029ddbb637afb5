//go:build e2e

package workload

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/task"
)

// A bug is injected between the clients and a real etcd. It alters requests, watch events or the
// responses about leases.
type bug struct {
	description string
	// checker must report an anomaly whose kind starts with one of kinds.
	checker string
	kinds   []string

	request       func(ctx context.Context, real clientv3.KV, op clientv3.Op) (clientv3.OpResponse, error)
	events        func([]*clientv3.Event, *clientv3.WatchResponse) // receives the last two events of a response
	watchOffset   int64                                            // number of revisions by which a watch starts late
	dropsRenewals bool                                             // acknowledge renewals without sending them
	overstatesTTL bool                                             // report the granted TTL as the time to live
	othersCompact bool                                             // another client compacts before the first watch
}

// bugEvery makes an injected bug alter one request in this many.
const bugEvery = 7

func isWrite(op clientv3.Op) bool {
	_, then, _ := op.Txn()
	return op.IsPut() || slices.ContainsFunc(then, clientv3.Op.IsPut)
}

func loseWrite(ctx context.Context, real clientv3.KV, op clientv3.Op) (clientv3.OpResponse, error) {
	if op.IsPut() {
		op.WithKeyBytes([]byte("elsewhere"))
	}
	return real.Do(ctx, op)
}

// readOld returns data from an earlier revision, with the header of the current revision.
func readOld(ctx context.Context, real clientv3.KV, op clientv3.Op) (clientv3.OpResponse, error) {
	resp, err := real.Do(ctx, op)
	if err != nil || isWrite(op) {
		return resp, err
	}
	old := func(get clientv3.Op, now *etcdserverpb.ResponseHeader) clientv3.Op {
		return clientv3.OpGet(string(get.KeyBytes()), clientv3.WithRange(string(get.RangeBytes())),
			clientv3.WithRev(max(now.Revision-4, 1)))
	}
	if op.IsGet() {
		return real.Do(ctx, old(op, resp.Get().Header))
	}
	conditions, then, otherwise := op.Txn()
	then = slices.Clone(then)
	for i := range then {
		then[i] = old(then[i], resp.Txn().Header)
	}
	return real.Do(ctx, clientv3.OpTxn(conditions, then, otherwise))
}

func lag(ctx context.Context, real clientv3.KV, op clientv3.Op) (clientv3.OpResponse, error) {
	resp, err := real.Do(ctx, op)
	if err == nil && op.IsGet() {
		resp.Get().Header.Revision--
	}
	return resp, err
}

func skipConditions(ctx context.Context, real clientv3.KV, op clientv3.Op) (clientv3.OpResponse, error) {
	if _, then, otherwise := op.Txn(); op.IsTxn() {
		op = clientv3.OpTxn(nil, then, otherwise)
	}
	return real.Do(ctx, op)
}

// skipReadConditions drops the conditions on keys that are only read, which weakens serializability
// to snapshot isolation.
func skipReadConditions(ctx context.Context, real clientv3.KV, op clientv3.Op) (clientv3.OpResponse, error) {
	if conditions, then, otherwise := op.Txn(); op.IsTxn() {
		op = clientv3.OpTxn(slices.DeleteFunc(slices.Clone(conditions), func(c clientv3.Cmp) bool {
			return !slices.ContainsFunc(then, func(put clientv3.Op) bool { return bytes.Equal(put.KeyBytes(), c.KeyBytes()) })
		}), then, otherwise)
	}
	return real.Do(ctx, op)
}

func applyTwice(ctx context.Context, real clientv3.KV, op clientv3.Op) (clientv3.OpResponse, error) {
	if conditions, _, _ := op.Txn(); len(conditions) == 0 {
		real.Do(ctx, op)
	}
	return real.Do(ctx, op)
}

func denyWrite(ctx context.Context, real clientv3.KV, op clientv3.Op) (clientv3.OpResponse, error) {
	resp, err := real.Do(ctx, op)
	if err == nil && op.IsTxn() && isWrite(op) {
		resp.Txn().Succeeded = false
	}
	return resp, err
}

// restoreKey creates a key again after its deletion, as an abandoned call might.
func restoreKey(ctx context.Context, real clientv3.KV, op clientv3.Op) (clientv3.OpResponse, error) {
	resp, err := real.Do(ctx, op)
	if key := string(op.KeyBytes()); op.IsDelete() && !strings.HasSuffix(key, "blocker") {
		real.Put(ctx, key, "")
	}
	return resp, err
}

// restoreValue undoes the write of a transaction, as an abandoned call might.
func restoreValue(ctx context.Context, real clientv3.KV, op clientv3.Op) (clientv3.OpResponse, error) {
	resp, err := real.Do(ctx, op)
	if _, then, _ := op.Txn(); len(then) > 0 {
		real.Put(ctx, string(then[0].KeyBytes()), "", clientv3.WithIgnoreLease())
	}
	return resp, err
}

// loseResponse simulates the loss of a request or of its response, so that the client cannot know
// the outcome. This is not a bug.
func loseResponse(ctx context.Context, real clientv3.KV, op clientv3.Op) (clientv3.OpResponse, error) {
	if time.Now().UnixMicro()%2 == 0 {
		real.Do(ctx, op)
	}
	return clientv3.OpResponse{}, errors.New("no response")
}

var bugs = []bug{
	{
		description: "a member responds with an older revision than an earlier response",
		checker:     "revisions",
		kinds:       []string{"stale"},
		request:     lag,
	},
	{description: "a write is acknowledged but not applied", checker: "register", kinds: []string{"not-linearizable"}, request: loseWrite},
	{description: "a read returns an old value", checker: "register", kinds: []string{"not-linearizable"}, request: readOld},
	{
		description: "a compare-and-set ignores its condition",
		checker:     "register",
		kinds:       []string{"not-linearizable"},
		request:     skipConditions,
	},
	{description: "a transaction is applied twice", checker: "txn", kinds: []string{"not-linearizable"}, request: applyTwice},
	{description: "a condition is ignored", checker: "txn", kinds: []string{"not-linearizable"}, request: skipConditions},
	{description: "a read returns old values", checker: "txn", kinds: []string{"not-linearizable"}, request: readOld},
	{description: "two appends overwrite each other", checker: "append", kinds: []string{"incompatible-order"}, request: skipConditions},
	{
		description: "conditions on keys that are only read are ignored",
		checker:     "append",
		kinds:       []string{"G-single", "G2"},
		request:     skipReadConditions,
	},
	{description: "a read returns old lists", checker: "append", kinds: []string{"G-single"}, request: readOld},
	{description: "a rejected transaction takes effect", checker: "append", kinds: []string{"aborted-read"}, request: denyWrite},
	{description: "an add is acknowledged but not applied", checker: "set", kinds: []string{"lost"}, request: loseWrite},
	{description: "an add is applied twice", checker: "set", kinds: []string{"applied-twice"}, request: applyTwice},
	{description: "a read returns an old set", checker: "set", kinds: []string{"stale"}, request: readOld},
	{
		description: "an event is omitted",
		checker:     "watch",
		kinds:       []string{"missed"},
		events:      func(e []*clientv3.Event, r *clientv3.WatchResponse) { r.Events = e[1:] },
	},
	{
		description: "an event is delivered twice",
		checker:     "watch",
		kinds:       []string{"duplicate"},
		events:      func(e []*clientv3.Event, r *clientv3.WatchResponse) { r.Events = append(e, e[1]) },
	},
	{
		description: "two events are swapped",
		checker:     "watch",
		kinds:       []string{"disorder"},
		events:      func(e []*clientv3.Event, _ *clientv3.WatchResponse) { slices.Reverse(e) },
	},
	{
		description: "an event has the value of another event",
		checker:     "watch",
		kinds:       []string{"diverged"},
		events:      func(e []*clientv3.Event, _ *clientv3.WatchResponse) { e[1].Kv.Value = e[0].Kv.Value },
	},
	{description: "a watch reports a compaction that did not happen", checker: "watch", kinds: []string{"false-compaction"},
		events: func(e []*clientv3.Event, r *clientv3.WatchResponse) { r.CompactRevision = e[1].Kv.ModRevision + 1 }},
	{description: "a watch starts after the requested revision", checker: "watch", kinds: []string{"missed"}, watchOffset: 20},
	{description: "a released key comes back", checker: "lock", kinds: []string{"recreated"}, request: restoreKey},
	{description: "a proclaimed value is undone", checker: "lock", kinds: []string{"reverted"}, request: restoreValue},
	{description: "a lease is renewed after its end", checker: "lease", kinds: []string{"renewed"}, dropsRenewals: true},
	{description: "a renewal is acknowledged but not applied", checker: "lease", kinds: []string{"early"}, dropsRenewals: true},
	{
		description:   "a restarted TTL is reported, but the lease keeps its expiry",
		checker:       "lease",
		kinds:         []string{"early"},
		overstatesTTL: true,
	},
}

// planted wraps an etcd client and injects a bug.
type planted struct {
	clientv3.KV
	clientv3.Watcher
	clientv3.Lease
	bug
	requests atomic.Int64
	ending   atomic.Bool // set at the end of the run, so that watchers can catch up
}

func (p *planted) Close() error { return nil }

func (p *planted) Do(ctx context.Context, op clientv3.Op) (clientv3.OpResponse, error) {
	if p.request != nil && string(op.KeyBytes()) != Probe && p.requests.Add(1)%bugEvery == 0 {
		return p.request(ctx, p.KV, op)
	}
	return p.KV.Do(ctx, op)
}

func (p *planted) KeepAliveOnce(ctx context.Context, id clientv3.LeaseID) (*clientv3.LeaseKeepAliveResponse, error) {
	if p.dropsRenewals {
		return &clientv3.LeaseKeepAliveResponse{TTL: int64(leaseTTL.Seconds())}, nil
	}
	return p.Lease.KeepAliveOnce(ctx, id)
}

func (p *planted) TimeToLive(
	ctx context.Context, id clientv3.LeaseID, opts ...clientv3.LeaseOption,
) (*clientv3.LeaseTimeToLiveResponse, error) {
	resp, err := p.Lease.TimeToLive(ctx, id, opts...)
	if err == nil && p.overstatesTTL {
		resp.TTL = resp.GrantedTTL
	}
	return resp, err
}

func (p *planted) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	if p.ending.Load() {
		return p.Watcher.Watch(ctx, key, opts...)
	}
	real := p.Watcher.Watch(ctx, key, clientv3.WithRev(clientv3.OpGet(key, opts...).Rev()+p.watchOffset))
	if p.events == nil {
		return real
	}
	changed := make(chan clientv3.WatchResponse)
	go func() {
		defer close(changed)
		for resp := range real {
			if all, n := resp.Events, len(resp.Events)-2; n >= 0 {
				resp.Events = all[n:]
				p.events(resp.Events, &resp)
				resp.Events = slices.Concat(all[:n], resp.Events)
			}
			changed <- resp
		}
	}()
	return changed
}

// A file is an in-memory history that can be read while it is being written.
type file struct {
	sync.Mutex
	bytes.Buffer
}

func (f *file) Write(b []byte) (int, error) {
	f.Lock()
	defer f.Unlock()
	return f.Buffer.Write(b)
}

func (f *file) ops(t *testing.T) []*history.Op {
	f.Lock()
	defer f.Unlock()
	ops, err := history.Read(bytes.NewReader(f.Bytes()))
	if err != nil {
		t.Fatal(err)
	}
	return ops
}

// runTimeout bounds how long runUntil waits for the expected result.
const runTimeout = 2 * time.Minute

// runUntil runs workloads against a new etcd until enough returns true for the intermediate
// results. It returns the results for the complete history.
func runUntil(t *testing.T, b bug, workloads []string, enough func([]*history.Op, []Result) bool) []Result {
	binary, err := cluster.Build(t.Context(), cluster.Etcd)
	if err != nil {
		t.Fatal(err)
	}
	c, err := cluster.New(t.Context(), cluster.Config{
		Binary: binary,
		Size:   1,
		Args:   []string{"--unsafe-no-fsync", "--heartbeat-interval=10", "--election-timeout=100"},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	cli, err := c.Client()
	if err != nil {
		t.Fatal(err)
	}
	defer cli.Close()
	if b.othersCompact {
		compactFirstRevision(t, cli)
	}

	p := &planted{KV: cli.KV, Watcher: cli.Watcher, Lease: cli.Lease, bug: b}
	cli.KV, cli.Watcher, cli.Lease = p, p, p
	defer func() { cli.Watcher, cli.Lease = p.Watcher, p.Lease }()

	var f file
	var wg sync.WaitGroup
	cfg, stop := Config{Workloads: workloads, Rate: 2000, Concurrency: 6, Members: 1, OpsPerKey: 50}, make(chan struct{})
	cfg.OthersCompact = b.othersCompact
	if b.checker == leaseName {
		cfg.Rate = 100
	}
	wg.Go(func() {
		New(cfg, history.NewWriter(&f), func(int) Client { return Client{Client: cli, Member: "m1"} }).Run(t.Context(), stop)
	})
	for begin := time.Now(); time.Since(begin) < runTimeout && task.Sleep(t.Context(), 200*time.Millisecond+time.Since(begin)/4); {
		if ops := f.ops(t); enough(ops, Check(t.Context(), cfg, ops)) {
			break
		}
	}
	p.ending.Store(true)
	close(stop)
	wg.Wait()
	return Check(t.Context(), cfg, f.ops(t))
}

// compactFirstRevision discards the revision at which the watchers start.
func compactFirstRevision(t *testing.T, cli *clientv3.Client) {
	resp, err := cli.Put(t.Context(), "elsewhere", "")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := cli.Compact(t.Context(), resp.Header.Revision); err != nil {
		t.Fatal(err)
	}
}

func (b *bug) found(results []Result) bool {
	r := results[slices.IndexFunc(results, func(r Result) bool { return r.Checker == b.checker })]
	return r.Verdict == Invalid && slices.ContainsFunc(r.Anomalies, func(a Anomaly) bool {
		return slices.ContainsFunc(b.kinds, func(kind string) bool { return strings.HasPrefix(a.Kind, kind) })
	})
}

// Each checker must find its bugs in a history that its workload produced against a real etcd.
func TestCheckersFindPlantedBugs(t *testing.T) {
	for _, b := range bugs {
		t.Run(b.checker+"/"+b.description, func(t *testing.T) {
			t.Parallel()
			name := strings.Replace(b.checker, "revisions", "register", 1)
			results := runUntil(t, b, []string{name}, func(_ []*history.Op, results []Result) bool {
				// A lost element is reported as stale until the final read.
				return b.found(results) || b.kinds[0] == "lost" && results[1].Verdict == Invalid
			})
			if !b.found(results) {
				t.Errorf("checker %s reported none of %v: %+v", b.checker, b.kinds, results[len(results)-1])
			}
			for _, r := range results {
				for _, a := range r.Anomalies {
					checkExplained(t, a)
				}
			}
			if r := results[1]; b.kinds[0] == "not-linearizable" && len(r.Visualizations) != len(r.Anomalies) {
				t.Error("not every anomaly has a visualization")
			}
		})
	}
}

func TestCorrectServerPassesCheckersDespiteLostResponses(t *testing.T) {
	t.Parallel()
	results := runUntil(t, bug{request: loseResponse}, Names(), func(ops []*history.Op, results []Result) bool {
		return !slices.ContainsFunc(results, func(r Result) bool {
			info := history.Filter(ops, func(op *history.Op) bool { return op.Workload == r.Checker && op.Type == history.Info })
			fewWrites := slices.Contains([]string{leaseName, lockName, "revisions"}, r.Checker)
			return strings.HasPrefix(r.UnknownReason, "no ") || len(info) < 20 && !fewWrites
		})
	})
	for _, r := range results {
		if t.Log(r.Checker, r.Note); r.Verdict != Valid {
			t.Errorf("checker %s: verdict %v, want valid: %s %+v", r.Checker, r.Verdict, r.UnknownReason, r.Anomalies)
		}
	}
}

func TestForeignCompactionIsValidOnlyIfOthersMayCompact(t *testing.T) {
	t.Parallel()
	var recorded []*history.Op
	results := runUntil(t, bug{othersCompact: true}, []string{watchName}, func(ops []*history.Op, _ []Result) bool {
		recorded = ops
		return slices.ContainsFunc(ops, func(op *history.Op) bool { return op.Value.Compacted != 0 })
	})
	for _, r := range results {
		if r.Verdict != Valid {
			t.Errorf("checker %s: verdict %v, want valid: %s %+v", r.Checker, r.Verdict, r.UnknownReason, r.Anomalies)
		}
	}

	unexpected := bug{checker: watchName, kinds: []string{"false-compaction"}}
	results = Check(t.Context(), Config{Workloads: []string{watchName}}, recorded)
	if !unexpected.found(results) {
		t.Error("without OthersCompact, the checker accepted a compaction that no client had requested")
	}
}

func TestFinalWatchWithoutEventsFails(t *testing.T) {
	t.Parallel()
	closedAtOnce := make(chan clientv3.WatchResponse)
	close(closedAtOnce)
	op := history.Op{Final: true}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if watchEvents(ended, &Client{Client: &clientv3.Client{Watcher: silentWatcher{c: closedAtOnce}}}, &op) == nil {
		t.Error("watchEvents() = nil for a final watch without events, want an error")
	}
}

type silentWatcher struct {
	clientv3.Watcher
	c clientv3.WatchChan
}

func (d silentWatcher) Watch(context.Context, string, ...clientv3.OpOption) clientv3.WatchChan {
	return d.c
}
