package workload

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/connectivity"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// Timeout is how long a client waits for a response.
	Timeout = time.Second
	// finalTries bounds the attempts of each read at the end of a test, and finalPause is the time
	// between two attempts.
	finalTries = 30
	finalPause = 200 * time.Millisecond
)

// A workload generates operations and executes them.
type workload interface {
	// next returns a new operation with F and Value set. Calls are serialized by Load.mu.
	next(l *Load) history.Op
	// do executes op and stores the result in it. It may be called concurrently.
	do(ctx context.Context, c *Client, op *history.Op) error
	// final returns operations that read all data of the workload at the end of a test.
	final(l *Load) []history.Op
}

// A backgroundWorkload is a workload that runs an additional process for each member. Config.Rate
// does not limit these processes.
type backgroundWorkload interface {
	// runBackground runs one such process until stop is closed, and then finishes any remaining
	// work.
	runBackground(ctx context.Context, p *process, member int, stop <-chan struct{})
}

// A kind pairs a workload with its checker.
type kind struct {
	name  string
	make  func() workload
	check func(context.Context, []*history.Op, *Result)
}

var kinds = []kind{
	{"register", func() workload { return new(register) }, checkRegister},
	{"append", func() workload { return new(lists) }, checkLists},
	{"set", func() workload { return new(set) }, checkSet},
	{watchName, func() workload { return new(watch) }, checkWatch},
	{leaseName, func() workload { return new(leases) }, checkLeases},
	{lockName, func() workload { return new(locks) }, checkLocks},
	{"txn", func() workload { return new(txn) }, checkTxn},
}

// Names returns the names of all workloads.
func Names() (names []string) {
	for _, k := range kinds {
		names = append(names, k.name)
	}
	return names
}

// Config configures the clients of a test. All fields are required except ActiveMembers,
// ChangeLogs, OthersCompact, Serializable and Seed.
type Config struct {
	Workloads []string `json:"workloads"`
	// Rate is the target number of operations per second for all clients together. Slow responses
	// reduce the actual rate.
	Rate float64 `json:"rate"`
	// Concurrency is the number of clients. Clients are assigned to the members in round-robin
	// order.
	Concurrency int `json:"concurrency"`
	Members     int `json:"members"`
	// ActiveMembers restricts clients and probes to that many members, starting with the first. Zero means all members.
	// The final reads always go to all members.
	ActiveMembers int `json:"active_members,omitempty"`
	// ChangeLogs makes the load read every member's change log at the end, and enables their checker. Workloads must
	// then be a subset of ChangeLogWorkloads.
	ChangeLogs bool `json:"change_logs,omitempty"`
	// OthersCompact means that the cluster is compacted by someone else, if at all, and never by the clients.
	OthersCompact bool `json:"others_compact,omitempty"`
	// OpsPerKey is the number of operations on a register, set or key group before the workload
	// moves on to the next one.
	OpsPerKey int `json:"ops_per_key"`
	// Serializable makes each member answer reads from its local state. Such reads may be stale,
	// which the checkers report.
	Serializable bool   `json:"serializable,omitempty"`
	Seed         uint64 `json:"seed"`
}

// A Client is a connection to one member.
type Client struct {
	*clientv3.Client
	Member       string
	serializable bool
}

// A Load runs the clients of one test.
type Load struct {
	Config
	// Roaming, if not nil, is a connection to all members, which every second client and watcher uses
	// instead of its own member. The final reads do not. It must be set before Run is called.
	Roaming *clientv3.Client
	// FirstRevision is the revision at which watchers start, which spares a cluster the search through
	// its earlier history. The default is 1. It must be set before Run is called.
	FirstRevision int64
	// Prefix is what the clients add to all keys. It must be set before Run is called.
	Prefix string

	history   *history.Writer
	client    func(i int) Client
	workloads map[string]workload
	// The last process number and the last value that were allocated.
	processes, values atomic.Int64
	writes            atomic.Int64 // acknowledged writes
	grantsSuspended   atomic.Bool  // set by SuspendGrants

	mu  sync.Mutex // guards the fields below, and serializes the calls of workload.next
	rng *rand.Rand
	due time.Time // when the most recently scheduled operation is due
}

// New returns a Load that writes to the history h. The function client must return the current
// connection to the i-th member, or a Client with a nil clientv3.Client if that member does not
// exist at the moment.
func New(cfg Config, h *history.Writer, client func(i int) Client) *Load {
	l := &Load{Config: cfg, history: h, client: client, workloads: map[string]workload{}, rng: rand.New(rand.NewPCG(cfg.Seed, 0))}
	for _, k := range kinds {
		if slices.Contains(cfg.Workloads, k.name) {
			l.workloads[k.name] = k.make()
		}
	}
	return l
}

// Run runs the clients until stop is closed, and then performs the final reads through each member.
func (l *Load) Run(ctx context.Context, stop <-chan struct{}) {
	var wg sync.WaitGroup
	for i := range l.Concurrency {
		wg.Go(func() {
			for p := l.newClient(i); l.awaitTurn(ctx, stop); {
				op := l.next()
				p.work(ctx, i%l.activeMembers(), &op)
			}
		})
	}
	wg.Go(func() { l.probe(ctx, stop) })
	var background sync.WaitGroup
	defer background.Wait()
	ended := make(chan struct{})
	defer close(ended)
	for _, w := range l.workloads {
		if c, ok := w.(backgroundWorkload); ok {
			for i := range l.Members {
				background.Go(func() { c.runBackground(ctx, l.newClient(i), i, ended) })
			}
		}
	}
	if wg.Wait(); ctx.Err() != nil {
		return
	}
	var finals []history.Op
	for _, name := range l.Workloads {
		for _, op := range l.workloads[name].final(l) {
			op.Workload, op.Final = name, true
			finals = append(finals, op)
		}
	}
	for i := range l.Members {
		wg.Go(func() { l.newProcess().doAll(ctx, i, finals) })
	}
	wg.Wait()
	if l.ChangeLogs {
		l.readChangeLogs(ctx)
	}
}

func (c *Config) activeMembers() int { return cmp.Or(c.ActiveMembers, c.Members) }

// Writes returns the number of writes that have been acknowledged so far.
func (l *Load) Writes() int64 { return l.writes.Load() }

// awaitTurn waits until the calling client may start its next operation. It returns false if the
// load is stopped first. Operations that were missed because all clients were busy are skipped.
func (l *Load) awaitTurn(ctx context.Context, stop <-chan struct{}) bool {
	l.mu.Lock()
	if now := time.Now(); l.due.Before(now) {
		l.due = now
	}
	l.due = l.due.Add(time.Duration(l.rng.ExpFloat64() / l.Rate * float64(time.Second)))
	turn := time.After(time.Until(l.due))
	l.mu.Unlock()
	select {
	case <-turn:
		return true
	case <-stop:
	case <-ctx.Done():
	}
	return false
}

func (l *Load) next() history.Op {
	l.mu.Lock()
	defer l.mu.Unlock()
	name := l.Workloads[l.rng.IntN(len(l.Workloads))]
	op := l.workloads[name].next(l)
	op.Workload = name
	return op
}

// nextValue returns a positive number that has not been written yet.
func (l *Load) nextValue() int { return int(l.values.Add(1)) }

// keys allocates the keys of a workload, starting at 1.
type keys struct{ ops, last int }

func (k *keys) next(l *Load) int {
	k.last = 1 + k.ops/l.OpsPerKey
	k.ops++
	return k.last
}

// each returns an operation for each key that was used.
func (k *keys) each(op func(key int) history.Op) (ops []history.Op) {
	for key := 1; key <= k.last; key++ {
		ops = append(ops, op(key))
	}
	return ops
}

func read(key int) history.Op { return history.Op{F: "read", Value: history.Value{Key: key}} }

// A process is a client together with the ID under which it currently appears in the history.
type process struct {
	*Load
	number history.Process
	roams  bool // it uses Load.Roaming
}

// anyMember stands for the member in the operations that are sent through Load.Roaming.
const anyMember = "any member"

func (l *Load) newProcess() *process {
	return &process{Load: l, number: history.Process(l.processes.Add(1) - 1)}
}

// newClient returns the process of the i-th client or watcher.
func (l *Load) newClient(i int) *process {
	p := l.newProcess()
	p.roams = l.Roaming != nil && i%2 == 1
	return p
}

// A definiteError wraps an error after which the operation is known never to take effect.
type definiteError struct{ error }

var errNotConnected = definiteError{errors.New("the client is not connected to its member")}

// work executes op through the i-th member, using the workload that op belongs to.
func (p *process) work(ctx context.Context, i int, op *history.Op) {
	p.do(ctx, i, op, p.workloads[op.Workload].do)
}

// do executes op by calling send with the client of the i-th member, and records op in the history.
func (p *process) do(ctx context.Context, i int, op *history.Op, send func(context.Context, *Client, *history.Op) error) {
	c := p.client(i)
	if p.roams {
		c = Client{Client: p.Roaming, Member: anyMember}
	}
	c.serializable, op.Process, op.Member = p.Serializable, p.number, c.Member
	p.history.Do(op, func() history.Type {
		var err error = errNotConnected
		if c.connected() {
			ctx, cancel := context.WithTimeout(ctx, Timeout)
			defer cancel()
			err = send(ctx, &c, op)
		}
		return p.outcome(op, err)
	})
}

// outcome records err in op and returns the completion type. If the outcome is unknown (Info), the
// client continues under a new process number, as in Jepsen, because the operation may still be
// running.
func (p *process) outcome(op *history.Op, err error) history.Type {
	if err == nil {
		if op.Value.Wrote {
			p.writes.Add(1)
		}
		return history.OK
	}
	if op.Error = err.Error(); errors.As(err, new(definiteError)) {
		return history.Fail
	}
	p.number = p.newProcess().number
	return history.Info
}

// doAll executes the operations in order, retrying each until it succeeds. It returns early if an
// operation still fails after finalTries attempts.
func (p *process) doAll(ctx context.Context, i int, ops []history.Op) {
	for _, want := range ops {
		for try := 1; ; try++ {
			op := want
			op.Value.Steps = slices.Clone(want.Value.Steps)
			if p.work(ctx, i, &op); op.Type == history.OK {
				break
			}
			if try == finalTries || !task.Sleep(ctx, finalPause) {
				return
			}
		}
	}
}

// connected reports whether the connection is ready. Callers check it before each request, because
// clientv3 would otherwise wait for a connection, and after a timeout it would be unknown whether
// the request had been sent.
func (c *Client) connected() bool {
	if c.Client == nil {
		return false
	}
	conn := c.ActiveConnection()
	conn.Connect()
	return conn.GetState() == connectivity.Ready
}

func (c *Client) get(key string, opts ...clientv3.OpOption) clientv3.Op {
	if c.serializable {
		opts = append(opts, clientv3.WithSerializable())
	}
	return clientv3.OpGet(key, opts...)
}

// request sends a get, a put or a transaction, and records in op the revision at which it took
// effect.
func (c *Client) request(ctx context.Context, op *history.Op, req clientv3.Op) (clientv3.OpResponse, error) {
	resp, err := c.Do(ctx, req)
	_, then, _ := req.Txn() // No workload writes in the else branch of a transaction.
	writes := req.IsPut() || slices.ContainsFunc(then, clientv3.Op.IsPut)
	switch v := &op.Value; {
	case err != nil && !writes:
		return resp, definiteError{err}
	case err != nil:
	case req.IsGet():
		v.Revision = resp.Get().Header.Revision
	case req.IsPut():
		v.Revision, v.Term, v.Wrote = resp.Put().Header.Revision, resp.Put().Header.RaftTerm, true
	default:
		v.Revision, v.Wrote = resp.Txn().Header.Revision, writes && resp.Txn().Succeeded
	}
	return resp, err
}

// keyPath returns the etcd key that consists of the workload name and the numbers, separated by
// slashes.
func keyPath(workload string, numbers ...int) string {
	for _, n := range numbers {
		workload += "/" + strconv.Itoa(n)
	}
	return workload
}

// garbage represents a value that was read but is not a positive number. No workload writes such a
// value.
const garbage = -1

func parseValue(b []byte) int {
	n, err := strconv.Atoi(string(b))
	if err != nil || n <= 0 {
		return garbage
	}
	return n
}
