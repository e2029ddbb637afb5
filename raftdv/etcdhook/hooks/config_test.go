package hooks

import (
	"flag"
	"testing"

	"go.uber.org/zap"

	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/raftdv/etcdhook"
)

// An emptyStore stands for the store that the patched server passes to SetStore.
type emptyStore struct{ Store }

func (emptyStore) Digest() uint64           { return 0 }
func (emptyStore) Remember([]DamagedRecord) {}

// optionsInEffect returns the options that the engine of a member with the given flags receives.
func optionsInEffect(t *testing.T, flags ...string) engine.Options {
	t.Helper()

	var s etcdhook.Settings
	s.PlaceLeader() // as the etcd-dv command does
	fs := flag.NewFlagSet("", flag.ContinueOnError)
	s.AddFlags(fs)
	if err := fs.Parse(flags); err != nil {
		t.Fatal(err)
	}

	server := &fakeServer{cfg: config.ServerConfig{Logger: zap.NewNop()}}
	if s.Uses(etcdhook.DataCheck) {
		server.member.SetStore(emptyStore{})
	}
	server.member.init(server, resolve(t, s), &rafthttp.Transport{ID: 1, Logger: zap.NewNop()})
	return server.member.transport.Config.EngineOptions()
}

func TestMemberWithoutFlagsRunsTheDefaultsOfTheSimulator(t *testing.T) {
	if got, want := optionsInEffect(t), engine.Defaults(); got != want {
		t.Errorf("etcd-dv runs with\n%+v, but the simulator with\n%+v", got, want)
	}
}

func TestEachFlagChangesOnlyItsOwnOption(t *testing.T) {
	departures := map[string]func(*engine.Options){
		"--dv-disable=relays":             func(o *engine.Options) { o.Relays = false },
		"--dv-disable=retry":              func(o *engine.Options) { o.Retries = false },
		"--dv-disable=quorum-reads":       func(o *engine.Options) { o.QuorumReads = false },
		"--dv-disable=early-commit":       func(o *engine.Options) { o.EarlyCommit = false },
		"--dv-disable=apply-ahead":        func(*engine.Options) {},
		"--dv-disable=data-check":         func(o *engine.Options) { o.DataCheck = false },
		"--dv-disable=leader-transfer":    func(o *engine.Options) { o.LeaderTransfer, o.Placement = false, false },
		"--dv-leader-priority=5":          func(o *engine.Options) { o.LeaderPriority = 5 },
		"--dv-disable=rollback-detection": func(o *engine.Options) { o.RollbackDetection = false },
		"--dv-elections=off":              func(o *engine.Options) { o.Elections = election.Off },
		"--dv-audit=off":                  func(o *engine.Options) { o.Audit = false },
		"--dv-audit=strict":               func(o *engine.Options) { o.Strict = true },
		"--dv-delivery=ordered":           func(o *engine.Options) { o.Ordered = true },
		"--dv-drain=on":                   func(o *engine.Options) { o.Drain = true },
	}
	for arg, depart := range departures {
		want := engine.Defaults()
		depart(&want)
		if got := optionsInEffect(t, arg); got != want {
			t.Errorf("%s gives %+v, want %+v", arg, got, want)
		}
	}
}

func TestRepeatedDisableFlagAddsToTheList(t *testing.T) {
	got := optionsInEffect(t, "--dv-disable=relays", "--dv-disable=retry")
	if got.Relays || got.Retries {
		t.Errorf("the options are %+v, want neither relays nor retries", got)
	}
}
