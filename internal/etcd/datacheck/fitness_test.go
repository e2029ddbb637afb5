package datacheck

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/datacheck"
	"github.com/raftdv/dv/internal/etcd/redirect"
)

// A rememberingStore has exactly the damage that it is told of.
type rememberingStore struct {
	Store
	damage    []datacheck.Record
	recreated bool
}

func (s *rememberingStore) Remember(damage []datacheck.Record) { s.damage = damage }
func (s *rememberingStore) Damage() []datacheck.Record         { return s.damage }
func (s *rememberingStore) Damaged() bool                      { return len(s.damage) > 0 }
func (s *rememberingStore) KeptRecreated() bool                { return s.recreated }

// A process is one of a member's successive processes.
type process struct {
	*Fitness
	t     *testing.T
	cfg   Config
	store *rememberingStore
	logs  *observer.ObservedLogs
}

func startProcess(t *testing.T, cfg Config) *process {
	core, logs := observer.New(zap.WarnLevel)
	p := &process{t: t, cfg: cfg, store: new(rememberingStore), logs: logs}
	cfg.Logger = zap.New(core)
	cfg.Store = p.store
	p.Fitness = newFitness(cfg)
	return p
}

func firstProcess(t *testing.T) *process {
	return startProcess(t, Config{FindingsFile: filepath.Join(t.TempDir(), "findings")})
}

func (p *process) restart() *process {
	stopped, stop := context.WithCancel(p.t.Context())
	stop()
	p.keepFile(stopped)
	return startProcess(p.t, p.cfg)
}

var (
	outvoted      = datacheck.Verdict{Standing: datacheck.Standing{OutvotedAt: 9}}
	confirmed     = datacheck.Verdict{Standing: datacheck.Standing{DamageConfirmed: true}}
	damagedAtFour = []datacheck.Record{{Main: 4, Sub: 1, Key: "\xff", Want: 1 << 63, Found: 2}}
)

func TestUnfitnessAndDamageSurviveRestart(t *testing.T) {
	for _, verdict := range []datacheck.Verdict{outvoted, confirmed} {
		p := firstProcess(t)
		fit := p.WhileFit()
		p.store.damage = damagedAtFour
		p.judged(verdict)
		if fit.Err() == nil {
			t.Error("the calls of a fit member continue")
		}

		p = p.restart()
		var local datacheck.Local
		p.describe(&local)
		refused := errors.Is(p.Admit(t.Context()), redirect.ErrUnfit)
		if !refused || local.Resumed != verdict.Standing || !slices.Equal(p.store.damage, damagedAtFour) {
			t.Errorf("after %+v and a restart: refused %v, with %+v and %+v", verdict, refused, local.Resumed, p.store.damage)
		}

		p.store.damage = nil
		p.judged(datacheck.Verdict{})
		p.restart()
		if _, err := os.Stat(p.cfg.FindingsFile); err == nil || p.WhileFit().Err() != nil {
			t.Error("a sound member has a file, or serves no calls")
		}
	}
}

func TestForcedMemberServesButRemembersItsDamage(t *testing.T) {
	p := firstProcess(t)
	p.store.damage = damagedAtFour
	p.judged(confirmed)
	p.cfg.Forced = true

	p = p.restart()
	if p.Unfit() || !p.WithholdsBackups() || p.logs.FilterMessageSnippet("was unfit").Len() != 1 {
		t.Errorf("unfit %v, withholds backups %v, and logs %v", p.Unfit(), p.WithholdsBackups(), p.logs.All())
	}
}

func TestRestoredMemberForgetsOnlyThatItWasOutvoted(t *testing.T) {
	for _, damaged := range [][]datacheck.Record{nil, damagedAtFour} {
		for _, isConfirmed := range []bool{false, true} {
			p := firstProcess(t)
			p.store.damage = damaged
			p.judged(datacheck.Verdict{Standing: datacheck.Standing{OutvotedAt: 9, DamageConfirmed: isConfirmed}})
			p.restart()
			if err := ForgetOutvoted(p.cfg.FindingsFile); err != nil {
				t.Fatal(err)
			}

			p = startProcess(t, p.cfg)
			want := datacheck.Standing{DamageConfirmed: isConfirmed}
			if p.standing != want || !slices.Equal(p.store.damage, damaged) {
				t.Errorf("got %+v and %+v, want %+v and %+v", p.standing, p.store.damage, want, damaged)
			}
			if damaged != nil && !p.WithholdsBackups() {
				t.Error("the damaged member hands out backups")
			}
		}
	}
}

func TestOnlyPeersGetSharedDamage(t *testing.T) {
	p := firstProcess(t)
	p.store.damage = damagedAtFour
	for _, shared := range []bool{false, true} {
		p.judged(datacheck.Verdict{DamageShared: shared})
		if !p.WithholdsBackups() || p.WithholdsSnapshots() == shared {
			t.Errorf("with shared %v, it withholds backups %v and snapshots %v",
				shared, p.WithholdsBackups(), p.WithholdsSnapshots())
		}
	}
}

func TestSharedDamageGoesOnlyToWarnedPeers(t *testing.T) {
	p := firstProcess(t)
	p.store.damage = damagedAtFour
	p.judged(datacheck.Verdict{DamageShared: true, Warned: []fabric.MemberID{2}})
	if p.withholdsFrom(2) || !p.withholdsFrom(3) {
		t.Errorf("it withholds from the warned peer %v, and from the other %v", p.withholdsFrom(2), p.withholdsFrom(3))
	}
}

func TestRestartDuringSnapshotKeepsTheListedDamage(t *testing.T) {
	p := firstProcess(t)
	p.judged(datacheck.Verdict{Listed: damagedAtFour})
	if p = p.restart(); !slices.Equal(p.store.damage, damagedAtFour) {
		t.Errorf("the store was told of %+v", p.store.damage)
	}
}

func TestOverrulingCoversOnlyThePresentFindings(t *testing.T) {
	p := firstProcess(t)
	if _, err := p.Overrule(); !errors.Is(err, ErrNothingToOverrule) {
		t.Errorf("overruling a sound member returned %v", err)
	}

	p.judged(outvoted)
	if _, err := p.Overrule(); err != nil {
		t.Fatal(err)
	}

	// The process crashes, and the next one gets a verdict that ignores the decision.
	p = startProcess(t, p.cfg)
	p.judged(outvoted)
	if p.Unfit() || p.WithholdsSnapshots() {
		t.Error("the overruled finding counts")
	}

	p.judged(confirmed)
	if !p.Unfit() {
		t.Error("a later finding does not count")
	}
}

func TestKeptKeyOverrulesOnlyLaterDivergence(t *testing.T) {
	for _, earlier := range []datacheck.Verdict{{}, outvoted} {
		p := firstProcess(t)
		p.judged(earlier)
		p.store.recreated = true
		p.describe(new(datacheck.Local))

		p = p.restart()
		p.judged(outvoted)
		if p.Unfit() != earlier.Standing.Unfit() {
			t.Errorf("after %+v, unfit is %v", earlier, p.Unfit())
		}
	}
}

func TestUnusableFileIsReportedAndOneOfLaterVersionIsKept(t *testing.T) {
	for content, wantKept := range map[string]bool{
		`{"version":2,"outvoted_at":"a new type"}`: true,
		`{"outvoted_at":7}`:                        false,
		"garbage":                                  false,
	} {
		cfg := firstProcess(t).cfg
		if err := os.WriteFile(cfg.FindingsFile, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}

		p := startProcess(t, cfg)
		if p.Unfit() || p.logs.Len() != 1 {
			t.Errorf("with %s, unfit is %v, and the log has %v", content, p.Unfit(), p.logs.All())
		}

		p.judged(outvoted)
		p.restart()
		if now, _ := os.ReadFile(cfg.FindingsFile); (string(now) == content) != wantKept {
			t.Errorf("%s has become %s", content, now)
		}
	}
}

func TestRequestsWaitForComparisonButNotLong(t *testing.T) {
	const soon = maxDoubt / 10
	for name, tc := range map[string]struct {
		verdict  datacheck.Verdict
		wantWait time.Duration
		wantErr  error
	}{
		"equal":          {verdict: datacheck.Verdict{Compared: 7}, wantWait: soon},
		"an older index": {verdict: datacheck.Verdict{Compared: 6}, wantWait: maxDoubt},
		"outvoted": {
			verdict:  datacheck.Verdict{Compared: 7, Standing: outvoted.Standing},
			wantWait: soon, wantErr: redirect.ErrUnfit,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := firstProcess(t)
			began := time.Now()
			p.doubt.begin(7)
			time.AfterFunc(soon, func() { p.judged(tc.verdict) })

			if err := p.Admit(t.Context()); !errors.Is(err, tc.wantErr) || time.Since(began) != tc.wantWait {
				t.Errorf("%s: got %v after %v", name, err, time.Since(began))
			}
		})
	}
}

func TestDoubtLastsThroughSlowSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d doubt
		began := time.Now()
		d.begin(7)
		d.begin(unknownIndex)
		time.AfterFunc(time.Minute, func() { d.begin(99) })

		if err := d.wait(t.Context()); err != nil || time.Since(began) != time.Minute+maxDoubt {
			t.Errorf("got %v after %v", err, time.Since(began))
		}
	})
}

func TestSuspectSendsNoSnapshotUntilItsWaitEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &Monitor{Fitness: firstProcess(t).Fitness, start: new(startingMember).verifier("", true, 0)}
		if m.PermitSnapshot(2) {
			t.Error("an unverified member sends a snapshot")
		}
		time.Sleep(maxClientDelay)
		if !m.PermitSnapshot(2) {
			t.Error("the wait does not end")
		}
	})
}

func TestSenderOfSnapshotScrubsIfPeerThenDiffers(t *testing.T) {
	m := &Monitor{Fitness: firstProcess(t).Fitness}
	m.scrubber.urged = make(chan struct{}, 1)
	differs := datacheck.Verdict{PeerDiffers: true}

	m.Judged(differs)
	before := len(m.scrubber.urged)
	m.PermitSnapshot(2)
	m.Judged(differs)
	if after := len(m.scrubber.urged); before != 0 || after != 1 {
		t.Errorf("%d scrubs are due before the snapshot, and %d after it", before, after)
	}
}
