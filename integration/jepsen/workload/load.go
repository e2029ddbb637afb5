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
)

const (
	// Timeout is how long a client waits for an answer.
	Timeout = time.Second
	// finalTries bounds how often a final operation is tried, finalPause is the time between two tries.
	finalTries = 30
	finalPause = 200 * time.Millisecond
)

// A workload makes operations and carries them out.
type workload interface {
	// next returns an operation with its F and Value. Calls take turns.
	next(l *Load) history.Op
	// do carries op out, and fills in what it learns. Calls run at once.
	do(ctx context.Context, c *Client, op *history.Op) error
	// final returns operations that read everything that is left.
	final(l *Load) []history.Op
}

// A companion is a workload that has one more process for each member, which --rate does not pace.
type backgroundWorkload interface {
	// runBackground runs until stop is closed, and then does what is left.
	runBackground(ctx context.Context, p *process, member int, stop <-chan struct{})
}

// kind is a workload with its checker.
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
	{"txn", func() workload { return new(txn) }, checkTxn},
}

// Names are those of all workloads.
func Names() (names []string) {
	for _, k := range kinds {
		names = append(names, k.name)
	}
	return names
}

// Config says what clients do. Every field has to be set, but for ActiveMembers, Serializable, ChangeLogs and Seed.
type Config struct {
	Workloads []string `json:"workloads"`
	// Rate is operations a second, of all clients together, as far as answers come in time.
	Rate float64 `json:"rate"`
	// Concurrency is the number of clients. Client i asks member i modulo Members.
	Concurrency int `json:"concurrency"`
	Members     int `json:"members"`
	// ActiveMembers restricts clients and probes to that many members, starting with the first. Zero means all members.
	// The final reads always go to all members.
	ActiveMembers int `json:"active_members,omitempty"`
	// ChangeLogs makes the load read every member's change log at the end, and enables their checker. Workloads must
	// then be a subset of ChangeLogWorkloads.
	ChangeLogs bool `json:"change_logs,omitempty"`
	// OpsPerKey operations go to a register, a set, or a group of keys; then the next one is begun.
	OpsPerKey int `json:"ops_per_key"`
	// Serializable reads are answered by a member alone. They may be stale, and checkers say so.
	Serializable bool   `json:"serializable,omitempty"`
	Seed         uint64 `json:"seed"`
}

// A Client is a connection to one member.
type Client struct {
	*clientv3.Client
	Member       string
	serializable bool
}

// Load is the clients of one test.
type Load struct {
	Config
	history   *history.Writer
	client    func(i int) Client
	workloads map[string]workload
	// How many were handed out.
	processes, values atomic.Int64
	writes            atomic.Int64 // acknowledged writes

	mu  sync.Mutex // guards the fields below, and the calls of next
	rng *rand.Rand
	due time.Time // the next operation
}

// New returns the clients of a test. client returns the connection to the i-th member as it is now; its
// Client is nil while there is no such member.
func New(cfg Config, h *history.Writer, client func(i int) Client) *Load {
	l := &Load{Config: cfg, history: h, client: client, workloads: map[string]workload{}, rng: rand.New(rand.NewPCG(cfg.Seed, 0))}
	for _, k := range kinds {
		if slices.Contains(cfg.Workloads, k.name) {
			l.workloads[k.name] = k.make()
		}
	}
	return l
}

// Run runs clients until stop is closed, and then the final operations through each member.
func (l *Load) Run(ctx context.Context, stop <-chan struct{}) {
	var wg sync.WaitGroup
	for i := range l.Concurrency {
		wg.Go(func() {
			for p := l.newProcess(); l.awaitTurn(ctx, stop); {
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
				background.Go(func() { c.runBackground(ctx, l.newProcess(), i, ended) })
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

func closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// awaitTurn waits for a client's turn; false: there is none. Operations that nobody was free for are not made up for.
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

// nextValue returns a number that nobody has written.
func (l *Load) nextValue() int { return int(l.values.Add(1)) }

// keys hands out the keys of a workload, from 1.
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

// process is one client, under the number that it has now.
type process struct {
	*Load
	number history.Process
}

func (l *Load) newProcess() *process { return &process{l, history.Process(l.processes.Add(1) - 1)} }

// definiteError is an error after which the operation has not taken effect, and never will.
type definiteError struct{ error }

var errNotConnected = definiteError{errors.New("not connected")}

// work has the workload of op carry it out through the i-th member.
func (p *process) work(ctx context.Context, i int, op *history.Op) {
	p.do(ctx, i, op, p.workloads[op.Workload].do)
}

// do writes into the history what send makes of op.
func (p *process) do(ctx context.Context, i int, op *history.Op, send func(context.Context, *Client, *history.Op) error) {
	c := p.client(i)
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

// outcome records err in op and returns how op ended. After an info the process continues under a new number.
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

// doAll does each operation until it is ok, and gives up with the first one that never is.
func (p *process) doAll(ctx context.Context, i int, ops []history.Op) {
	for _, want := range ops {
		for try := 1; ; try++ {
			op := want
			op.Value.Steps = slices.Clone(want.Value.Steps)
			if p.work(ctx, i, &op); op.Type == history.OK {
				break
			}
			if try == finalTries || !pause(ctx, finalPause) {
				return
			}
		}
	}
}

// pause reports whether d has passed before ctx has ended.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// connected is asked first: etcd's client would wait for a connection, and then nobody knew whether the request went out.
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

// request sends a get, a put or a transaction, and notes in op at which revision it took effect.
func (c *Client) request(ctx context.Context, op *history.Op, req clientv3.Op) (clientv3.OpResponse, error) {
	resp, err := c.Do(ctx, req)
	_, then, _ := req.Txn() // no workload writes if a condition does not hold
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

// keyPath is the name of a key: numbers below the name of a workload.
func keyPath(workload string, numbers ...int) string {
	for _, n := range numbers {
		workload += "/" + strconv.Itoa(n)
	}
	return workload
}

// garbage stands for what was read and is no number. Nobody has written it.
const garbage = -1

func parseValue(b []byte) int {
	n, err := strconv.Atoi(string(b))
	if err != nil || n <= 0 {
		return garbage
	}
	return n
}
