//go:build long

package clusterbench

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/internal/dev/testenv"
)

func TestDiskBenchmarkMeasuresEachLoad(t *testing.T) {
	testenv.Require(t, append(testenv.SlowDisks(), testenv.TUN()...)...)
	cfg := DefaultDisk()
	cfg.Programs, cfg.Turns, cfg.Duration = programs(t), 1, time.Second
	for _, l := range DiskLoads() {
		cfg.Loads = append(cfg.Loads, l.Name)
	}
	got := results(t, RunDisk, cfg)
	checkCleanedUp(t, cfg.Dir)
	if len(got) != len(cfg.Loads) {
		t.Fatalf("%+v", got)
	}
	for _, r := range got {
		if len(r.Ratio) != 4 || !strings.Contains(r.Name, "emulated block:1ms") {
			t.Errorf("%+v", r)
		}
		if r.Setting["load"] == loadNewSegment && (r.Ours["segments"] < 1 || r.Base["segments"] < 1) {
			t.Errorf("the WAL did not move to a new segment: %+v", r)
		}
		// Stock etcd's leader syncs before it acknowledges a put.
		if r.Setting["load"] == loadSlowLeader && r.Base["p50_ms"] < slowFactor {
			t.Errorf("the leader's disk was not slowed down: %+v", r)
		}
	}
}

func TestDiskBenchmarkDetectsWrongState(t *testing.T) {
	ctx, cfg := t.Context(), DiskConfig{Programs: programs(t), Disk: DiskReal}
	s, err := openSystem(ctx, Stock, cfg.Programs, cfg.cluster())
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	cli, key := s.client(s.leader), load.NewKey()
	revision, err := s.ledger.Update(ctx, cli, ledger.Update{Key: key, Number: 1})
	if err := errors.Join(err, s.verify(ctx), s.verifyNoLeases(ctx), readExisting(ctx, cli)); err != nil {
		t.Fatal(err)
	}
	if _, err := s.ledger.Update(ctx, cli, ledger.Update{Key: key, Number: 2, Revision: revision - 1}); err == nil {
		t.Error("an update with a stale revision succeeded")
	}
	if _, err := cli.Delete(ctx, key); err != nil || !errors.Is(s.verify(ctx), ledger.ErrLost) {
		t.Errorf("a lost update was not detected (the deletion returned %v)", err)
	}
	if _, err := cli.Delete(ctx, existingKey); err != nil || readExisting(ctx, cli) == nil {
		t.Errorf("a read of a lost key succeeded (the deletion returned %v)", err)
	}
	if _, err := s.ledger.Put(ctx, cli, existingKey, 2); err != nil {
		t.Fatal(err)
	}
	if _, err := cli.Grant(ctx, leaseSeconds); err != nil || s.verifyNoLeases(ctx) == nil {
		t.Errorf("a remaining lease was not detected (the grant returned %v)", err)
	}
}
