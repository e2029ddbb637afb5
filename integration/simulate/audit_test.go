package simulate

import (
	"testing"
	"time"

	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/audit/byzantine"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/dev/sweep"
	"github.com/raftdv/dv/internal/order/endpoint"
)

var auditPlants = []plant{
	{check: checkA2, name: "a member reuses its key after a restart", members: 3, put: func(cfg *Config) {
		onRollbacks(nil)(cfg)
		cfg.Audit = true
		cfg.hooks.auditor = func(n *node, c *audit.Config) {
			c.Signer, _ = audit.NewSigner(audit.Owner{Member: n.m.id}, [32]byte{byte(n.m.id)}, nil)
		}
	}},
}

func attack(t *testing.T, name string, cfg Config, then func(*cluster)) *byzantine.Outcome {
	t.Helper()
	a, err := byzantine.Find(name)
	if err != nil {
		t.Fatal(err)
	}

	// The tests name only their departures from the defaults.
	departures := cfg.Options
	cfg.Options = engine.Defaults()
	cfg.Strict = departures.Strict
	cfg.Ordered = departures.Ordered

	o, err := runAttack(a, cfg, then)
	if err != nil {
		t.Fatal(err)
	}
	return o
}

// withoutAuditSummary is an engine that stops publishing its audit summary to peers once the attack
// has begun.
type withoutAuditSummary struct {
	memberEngine
	n *node
}

func (u withoutAuditSummary) Audited(now endpoint.Instant, out *audit.Output) {
	if u.n.c.cfg.attack.began != 0 {
		out.Summary = nil
	}
	u.memberEngine.Audited(now, out)
}

func TestAttacksSucceedWhenAuditorIsBroken(t *testing.T) {
	cfg := Config{Members: 3}
	cfg.hooks.engine = func(n *node, e memberEngine) memberEngine { return withoutAuditSummary{memberEngine: e, n: n} }
	if o := attack(t, "two-logs", cfg, nil); o.Is(audit.Exposed) {
		t.Errorf("the attacker was proven Byzantine although members exchange no audit summaries: %v", o)
	}

	cfg = Config{Members: 3}
	cfg.hooks.auditor = func(_ *node, c *audit.Config) { c.Owns = func(*audit.Key, bool) bool { return true } }
	if o := attack(t, "frame-up", cfg, nil); o.Framed == 0 || o.Is(audit.Unproven) {
		t.Errorf("the attack that frames an honest member had no effect, although every key is trusted: %v", o)
	}
}

// Auditors must suspect no member in a run without faults, because false suspicions would teach
// operators to ignore real ones.
func TestAuditorsSuspectNoMemberWithoutFaults(t *testing.T) {
	for _, seed := range sweep.Size([]uint64{1}, []uint64{0, 1, 2, 3}) {
		r := run(t, Config{
			Seed:      seed,
			Members:   3,
			Options:   engine.Defaults(),
			Only:      []int{},
			Duration:  20 * time.Second,
			Proposals: 1,
		})
		if r.Failed() || len(r.Suspicions) > 0 {
			t.Errorf("%s: %v, %v", r.Replay(), r.Failures, r.Suspicions)
		}
	}
}
