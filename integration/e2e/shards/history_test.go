//go:build e2e

package shards

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

const (
	clientsPerHost = 2
	clientTimeout  = 1500 * time.Millisecond
	// Clients use numKeys keys at a time, and move on to new ones after keyLifetime. This limits the
	// writes with an unknown outcome on each key, which make the search exponentially slower.
	numKeys     = 32
	keyLifetime = 5 * time.Second
)

// An outcome is what a client knows about an operation.
type outcome string

const (
	read     outcome = "read"
	written  outcome = "written"
	swapped  outcome = "swapped"
	mismatch outcome = "mismatch"
	refused  outcome = "refused" // the write must never take effect
	unknown  outcome = "unknown"
	scanned  outcome = "scanned" // only counted; each key of a scan is recorded as a read
)

// An operation is a read or a write of one key. All written values differ, and a missing key has the
// value "".
type operation struct {
	key, value string
	compare    bool // the write is a compare-and-swap from old
	old        string
	outcome    outcome
}

// register specifies one key. A write with an unknown outcome never returns, so the checker can also
// place it after all other operations, where it has no visible effect.
var register = porcupine.Model{
	Partition: func(ops []porcupine.Operation) [][]porcupine.Operation {
		byKey := map[string][]porcupine.Operation{}
		for _, op := range ops {
			key := op.Input.(operation).key
			byKey[key] = append(byKey[key], op)
		}
		return slices.Collect(maps.Values(byKey))
	},
	Init: func() any { return "" },
	Step: func(state, input, _ any) (bool, any) {
		switch op := input.(operation); {
		case op.outcome == read:
			return state == op.value, state
		case op.compare && state != op.old:
			return op.outcome == mismatch || op.outcome == unknown, state
		default:
			return op.outcome != mismatch, op.value
		}
	},
	DescribeOperation: func(input, _ any) string { return fmt.Sprintf("%+v", input) },
}

// A history records the operations of all clients. It is safe for concurrent use.
type history struct {
	start time.Time

	mu     sync.Mutex
	ops    []porcupine.Operation
	counts map[outcome]int
	keys   map[string]bool
}

func newHistory() *history {
	return &history{start: time.Now(), counts: map[outcome]int{}, keys: map[string]bool{}}
}

func (h *history) now() int64 { return int64(time.Since(h.start)) }

// key returns the name of the i-th key that is in use now.
func (h *history) key(i int) string { return fmt.Sprintf("k%d-%d", time.Since(h.start)/keyLifetime, i) }

// add records an operation that has just returned. A refused write is left out, so that the history
// is not linearizable if anyone sees its value.
func (h *history) add(client int, call int64, op operation) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.counts[op.outcome]++
	h.keys[op.key] = true
	h.record(client, call, op)
}

func (h *history) record(client int, call int64, op operation) {
	end := h.now()
	if op.outcome == unknown {
		end = math.MaxInt64
	}
	if op.outcome != refused {
		h.ops = append(h.ops, porcupine.Operation{ClientId: client, Input: op, Call: call, Return: end})
	}
}

// addScan records a scan of the whole store as a read of every key.
func (h *history) addScan(client int, call int64, body string) error {
	var values map[string]string
	if err := json.Unmarshal([]byte(body), &values); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.counts[scanned]++
	for key := range values {
		h.keys[key] = true
	}
	for key := range h.keys {
		h.record(client, call, operation{key: key, value: values[key], outcome: read})
	}
	return nil
}

func (h *history) usedKeys() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Collect(maps.Keys(h.keys))
}

func (h *history) count(o outcome) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.counts[o]
}

// A client sends random operations to one host, one at a time.
type client struct {
	id, host int
	hosts    *hosts
	history  *history
	query    string            // appended to the path of each read
	seen     map[string]string // the last value that the client saw for each key
}

func (c *client) run(ctx context.Context) {
	for serial := 0; ctx.Err() == nil; serial++ {
		op := operation{key: c.history.key(rand.IntN(numKeys))}
		var ok bool
		switch n := rand.IntN(100); {
		case n < 2:
			ok = c.scan(ctx)
		case n < 50:
			ok = c.get(ctx, op)
		default:
			op.value, op.compare, op.old = fmt.Sprintf("%d-%d", c.id, serial), n < 80, c.seen[op.key]
			ok = c.put(ctx, op)
		}
		if !ok {
			pause(ctx, pollInterval)
		}
	}
}

func (c *client) scan(ctx context.Context) bool {
	call := c.history.now()
	status, body, _ := c.hosts.request(ctx, clientTimeout, c.host, http.MethodGet, "/keys", "")
	if status == http.StatusOK {
		if err := c.history.addScan(c.id, call, body); err != nil {
			c.hosts.t.Error(err)
		}
	}
	return status == http.StatusOK
}

func (c *client) get(ctx context.Context, op operation) bool {
	call := c.history.now()
	switch status, body, _ := c.hosts.request(ctx, clientTimeout, c.host, http.MethodGet, "/keys/"+op.key+c.query, ""); status {
	case http.StatusOK:
		op.value = body
	case http.StatusNotFound:
	default:
		return false
	}
	op.outcome, c.seen[op.key] = read, op.value
	c.history.add(c.id, call, op)
	return true
}

func (c *client) put(ctx context.Context, op operation) bool {
	path, success := "/keys/"+op.key, written
	if op.compare {
		path, success = path+"?if="+op.old, swapped
	}
	call := c.history.now()
	status, _, err := c.hosts.request(ctx, clientTimeout, c.host, http.MethodPut, path, op.value)
	switch e, ok := errors.AsType[*net.OpError](err); {
	case ok && e.Op == "dial":
		return false
	case status == http.StatusNoContent:
		op.outcome, c.seen[op.key] = success, op.value
	case status == http.StatusPreconditionFailed:
		op.outcome = mismatch
	case status == http.StatusServiceUnavailable:
		op.outcome = refused
	default:
		op.outcome = unknown
	}
	c.history.add(c.id, call, op)
	return op.outcome != refused && op.outcome != unknown
}

func TestRegisterAcceptsOnlyLinearizableHistories(t *testing.T) {
	put := func(v string, o outcome) operation { return operation{value: v, outcome: o} }
	get := func(v string) operation { return operation{value: v, outcome: read} }
	cas := func(old, v string, o outcome) operation {
		return operation{value: v, compare: true, old: old, outcome: o}
	}
	for name, tt := range map[string]struct {
		ops  []operation
		want bool
	}{
		"unknown write is lost":      {[]operation{put("a", unknown), get("")}, true},
		"unknown write is late":      {[]operation{put("a", unknown), put("b", written), get("b"), get("a")}, true},
		"unknown write is repeated":  {[]operation{put("a", unknown), get("a"), put("b", written), get("a")}, false},
		"acknowledged write is lost": {[]operation{put("a", written), get("")}, false},
		"refused write is visible":   {[]operation{put("a", refused), get("a")}, false},
		"two swaps from one value":   {[]operation{cas("", "a", swapped), cas("", "b", swapped)}, false},
		"equal values mismatch":      {[]operation{put("a", written), cas("a", "b", mismatch)}, false},
	} {
		h := newHistory()
		for _, op := range tt.ops {
			h.add(0, h.now(), op)
		}
		if got := porcupine.CheckOperations(register, h.ops); got != tt.want {
			t.Errorf("%s: linearizable = %v, want %v", name, got, tt.want)
		}
	}
}
