package replica_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/internal/dev/testcert"
	"github.com/raftdv/dv/internal/dev/testlog"
	"github.com/raftdv/dv/raftdv/replica"
	"github.com/raftdv/dv/raftdv/replica/examples/durablemap"
)

// The tests of the example are here, because an example may not import package testcert.

func TestDurableMapTakesAtMost100Lines(t *testing.T) {
	source, err := os.ReadFile("examples/durablemap/map.go")
	if n := bytes.Count(source, []byte("\n")); err != nil || n > 100 {
		t.Errorf("the example has %d lines, and the error is %v", n, err)
	}
}

func TestDurableMapReplacesMemberAndRestartsWithTLS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		var network memnet.Network
		t.Cleanup(network.Close)
		root, ctx := t.TempDir(), t.Context()
		urlOf := func(id fabric.MemberID) string { return fmt.Sprintf("https://10.0.0.%d:2380", id) }

		open := func(id fabric.MemberID, authority *testcert.Authority) *durablemap.Map {
			cfg := replica.Config{ID: id, SnapshotAfter: 512}
			cfg.Dir = filepath.Join(root, id.String())
			cfg.Network.Peers = map[fabric.MemberID]string{1: urlOf(1), id: urlOf(id)}
			cfg.Network.Logger = testlog.Slog(t, slog.LevelError)
			if id == 1 {
				must(replica.Create(cfg))
			}
			var err error
			cfg.Network.Listener, cfg.Network.Dial, err = network.Attach(urlOf(id))
			must(err)

			files := authority.Files(t, fmt.Sprint("10.0.0.", id))
			m, err := durablemap.Open(cfg, files.CertFile, files.KeyFile, files.TrustedCAFile)
			must(err)
			t.Cleanup(func() { m.Close() })
			return m
		}

		const key = "a \"key\"\xff"
		authority := testcert.NewAuthority("members")
		first := open(1, authority)
		for i := range 10 {
			_, err := first.Put(ctx, key, fmt.Sprint(i))
			must(err)
		}
		must(first.Add(ctx, 2, urlOf(2)))

		stranger := open(2, testcert.NewAuthority("strangers"))
		short, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		defer cancel()
		if value, err := stranger.Get(short, key); err == nil {
			t.Fatalf("a member with a foreign certificate has read %q", value)
		}
		must(stranger.Close())

		second := open(2, authority)
		must(second.Promote(ctx))
		must(second.Remove(ctx, 1))
		if previous, err := second.Put(ctx, key, "last"); previous != "9" || err != nil {
			t.Errorf("Put() = %q, %v, want 9", previous, err)
		}
		must(second.Close())

		if value, err := open(2, authority).Get(ctx, key); value != "last" || err != nil {
			t.Errorf("after a restart, Get() = %q, %v, want last", value, err)
		}
	})
}
