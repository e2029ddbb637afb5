//go:build e2e

package ledger

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"go.uber.org/goleak"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func oneMember(t *testing.T) *clientv3.Client {
	t.Helper()
	bin, err := cluster.Build(t.Context(), cluster.Etcd)
	if err != nil {
		t.Fatal(err)
	}
	c, err := cluster.New(t.Context(), cluster.Config{Binary: bin, Size: 1, Args: []string{"--unsafe-no-fsync"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	cli, err := c.Client()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cli.Close() })
	return cli
}

// The test deletes and overwrites keys on a real member, including the keys at page boundaries.
func TestVerifyDetectsLostAcknowledgedWrites(t *testing.T) {
	ctx, cli, l := t.Context(), oneMember(t), New("test/")
	if err := l.Verify(ctx, cli); !errors.Is(err, ErrEmpty) {
		t.Errorf("Verify() on an empty ledger = %v, want ErrEmpty", err)
	}
	const keys = 2*pageSize + 10 // more than two pages
	key := func(i int) string { return fmt.Sprintf("test/%06d", i) }
	for i := range keys {
		if _, err := l.Put(ctx, cli, key(i), 7); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := cli.Put(ctx, "test/unacknowledged", "x"); err != nil {
		t.Fatal(err)
	}
	if err := l.Verify(ctx, cli); err != nil {
		t.Fatalf("Verify() without losses = %v, want nil", err)
	}
	for name, i := range map[string]int{"first": 0, "last of a page": pageSize - 1, "first of a page": pageSize, "last": keys - 1} {
		t.Run(name, func(t *testing.T) {
			if _, err := cli.Delete(ctx, key(i)); err != nil {
				t.Fatal(err)
			}
			wantLost(t, l.Verify(ctx, cli), "1 of 2010 keys, such as "+key(i)+" (missing)")
			for _, planted := range []string{"not a number", value(key(i), 6), value(key((i+1)%keys), 7)} {
				if _, err := cli.Put(ctx, key(i), planted); err != nil {
					t.Fatal(err)
				}
				wantLost(t, l.Verify(ctx, cli), fmt.Sprintf("%s (%q instead of %q)", key(i), planted, value(key(i), 7)))
			}
			// simulates a write that was applied but not acknowledged
			if _, err := cli.Put(ctx, key(i), value(key(i), 8)); err != nil {
				t.Fatal(err)
			}
			if err := l.Verify(ctx, cli); err != nil {
				t.Errorf("Verify() with a higher number = %v, want nil", err)
			}
		})
	}
	if _, err := cli.Delete(ctx, "test/", clientv3.WithPrefix()); err != nil {
		t.Fatal(err)
	}
	wantLost(t, l.Verify(ctx, cli), "2010 of 2010")
}

func wantLost(t *testing.T, err error, want string) {
	t.Helper()
	if !errors.Is(err, ErrLost) || !strings.Contains(err.Error(), want) {
		t.Errorf("Verify() = %v, want ErrLost with %q", err, want)
	}
}

// A failed read is neither a loss nor a success. A failed write must not be recorded, because it
// may not have been applied.
func TestFailedRequestsCountNeitherAsLostNorAsAcknowledgedWrites(t *testing.T) {
	cli, l := oneMember(t), New("test/")
	if _, err := l.Put(t.Context(), cli, "test/k", 1); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := l.Verify(ctx, cli); err == nil || errors.Is(err, ErrLost) {
		t.Errorf("Verify() with a canceled context = %v, want an error other than ErrLost", err)
	}
	if resp, err := l.Put(ctx, cli, "test/k", 2); err == nil || resp != nil || l.Writes() != 1 || l.acked["test/k"] != 1 {
		t.Errorf("failed Put() = %v, %v and left %d writes and the records %v, want an error and no change", resp, err, l.Writes(), l.acked)
	}
}

// Acknowledgements may be recorded in a different order than they arrived.
func TestLedgerKeepsHighestAcknowledgedValuePerKey(t *testing.T) {
	cli, l := oneMember(t), New("test/")
	for _, n := range []uint64{2, 1} {
		if _, err := l.Put(t.Context(), cli, "test/k", n); err != nil {
			t.Fatal(err)
		}
	}
	if l.acked["test/k"] != 2 || l.Writes() != 2 {
		t.Errorf("the ledger holds %v after %d writes, want number 2 after 2 writes", l.acked, l.Writes())
	}
}
