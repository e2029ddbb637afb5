package ledger

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// pageSize is the number of keys that Verify reads per request.
	pageSize = 1000
	// listedKeys is the maximum number of lost keys that an error lists.
	listedKeys = 5
	// padding is appended to values until they reach ValueSize.
	padding = "."
)

var (
	// ErrLost is returned when an acknowledged write cannot be read back.
	ErrLost = errors.New("acknowledged writes were lost")
	// ErrEmpty is returned by Verify if no write was acknowledged, because the check would be
	// meaningless.
	ErrEmpty = errors.New("nothing to verify: no write was acknowledged")
)

// A Ledger records the highest acknowledged number of each key. It is safe for concurrent use.
//
// Each key must have a single writer, which writes increasing numbers and abandons the key after a
// write with an unknown outcome. The cluster must then hold at least the recorded number for each
// key.
type Ledger struct {
	// ValueSize is the minimum size of a value in bytes. It may be changed between writes.
	ValueSize int
	prefix    string
	mu        sync.Mutex
	acked     map[string]uint64
	writes    uint64
}

// New returns a Ledger for the keys that start with prefix. No other client may write those keys.
func New(prefix string) *Ledger { return &Ledger{prefix: prefix, acked: map[string]uint64{}} }

// Prefix returns the prefix of the ledger's keys.
func (l *Ledger) Prefix() string { return l.prefix }

// Put writes number to key, and records the write if it is acknowledged. On an error, the response
// is nil and nothing is recorded.
func (l *Ledger) Put(ctx context.Context, kv clientv3.KV, key string, number uint64) (*clientv3.PutResponse, error) {
	return l.PutSized(ctx, kv, key, number, l.ValueSize)
}

// PutSized is like Put, but size replaces ValueSize.
func (l *Ledger) PutSized(ctx context.Context, kv clientv3.KV, key string, number uint64, size int) (*clientv3.PutResponse, error) {
	resp, err := kv.Put(ctx, key, pad(value(key, number), size))
	if err != nil {
		return nil, err
	}
	l.record(key, number)
	return resp, nil
}

// An Update is a write that depends on the previous write of its key.
type Update struct {
	Key    string
	Number uint64
	// Size replaces Ledger.ValueSize.
	Size int
	// Revision is the revision of the key's last acknowledged write, or 0 for a new key.
	Revision int64
}

// Update is like Put, but uses the transaction with which Kubernetes updates an object: it writes
// only if the key was last modified at u.Revision. It returns the revision of the write, or an error
// that wraps ErrLost if the comparison fails.
func (l *Ledger) Update(ctx context.Context, kv clientv3.KV, u Update) (int64, error) {
	unchanged := clientv3.Compare(clientv3.ModRevision(u.Key), "=", u.Revision)
	put := clientv3.OpPut(u.Key, pad(value(u.Key, u.Number), u.Size))
	resp, err := kv.Txn(ctx).If(unchanged).Then(put).Else(clientv3.OpGet(u.Key)).Commit()
	if err != nil {
		return 0, err
	}
	if !resp.Succeeded {
		return 0, fmt.Errorf("%w or repeated: %s was not last modified at revision %d", ErrLost, u.Key, u.Revision)
	}

	l.record(u.Key, u.Number)
	return resp.Header.Revision, nil
}

func (l *Ledger) record(key string, number uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acked[key] = max(l.acked[key], number)
	l.writes++
}

// value returns the value to store for number. It includes the key, so that a value stored under
// the wrong key is detected.
func value(key string, number uint64) string { return strconv.FormatUint(number, 10) + " " + key }

// Number returns the number in a value that a Ledger has written. It returns false if there is none.
func Number(value []byte) (uint64, bool) {
	text, _, _ := bytes.Cut(value, []byte(" "))
	number, err := strconv.ParseUint(string(text), 10, 64)
	return number, err == nil
}

func pad(v string, size int) string {
	return v + strings.Repeat(padding, max(0, size-len(v)))
}

// Writes returns the number of acknowledged writes.
func (l *Ledger) Writes() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.writes
}

// Verify reads all keys from kv, and returns an error that wraps ErrLost if an acknowledged write
// is missing. Unacknowledged writes may be present or absent.
func (l *Ledger) Verify(ctx context.Context, kv clientv3.KV) error {
	l.mu.Lock()
	n := len(l.acked)
	l.mu.Unlock()
	if n == 0 {
		return ErrEmpty
	}
	got, err := l.readAll(ctx, kv)
	if err != nil {
		return fmt.Errorf("read back the acknowledged writes: %w", err)
	}
	return l.compare(got)
}

func (l *Ledger) compare(got map[string]string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	var lost []string
	for key, want := range l.acked {
		v, ok := got[key]
		text, rest, _ := strings.Cut(v, " ")
		number, err := strconv.ParseUint(text, 10, 64)
		switch {
		case !ok:
			lost = append(lost, key+" (missing)")
		case err != nil || rest != key || number < want:
			lost = append(lost, fmt.Sprintf("%s (%q instead of %q)", key, v, value(key, want)))
		}
	}
	if len(lost) == 0 {
		return nil
	}
	slices.Sort(lost)
	return fmt.Errorf("%w: %d of %d keys, such as %s",
		ErrLost, len(lost), len(l.acked), strings.Join(lost[:min(len(lost), listedKeys)], ", "))
}

// readAll reads all keys page by page. Each read is linearizable, so it includes every write that was
// acknowledged earlier. The pages name no revision, which someone else might compact.
func (l *Ledger) readAll(ctx context.Context, kv clientv3.KV) (map[string]string, error) {
	got := map[string]string{}
	opts := []clientv3.OpOption{clientv3.WithRange(clientv3.GetPrefixRangeEnd(l.prefix)), clientv3.WithLimit(pageSize)}
	for from := l.prefix; ; {
		resp, err := kv.Get(ctx, from, opts...)
		if err != nil {
			return nil, err
		}
		for _, e := range resp.Kvs {
			got[string(e.Key)] = string(bytes.TrimRight(e.Value, padding))
		}
		if !resp.More {
			return got, nil
		}
		from = string(resp.Kvs[len(resp.Kvs)-1].Key) + "\x00"
	}
}
