package datacheck

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/datacheck"
	"github.com/raftdv/dv/internal/etcd/redirect"
	"github.com/raftdv/dv/raftdv/status"
)

// ErrNothingToOverrule is the result of overruling a member that has no finding against it.
var ErrNothingToOverrule = errors.New("the member is neither unfit nor damaged, so there is nothing to overrule")

// A Fitness holds the verdict on a member's data, and remembers it across restarts. Its exported methods
// are safe for concurrent use, and only Admit and Overrule block.
type Fitness struct {
	lg     *zap.Logger
	server Server
	store  Store
	file   memoryFile
	doubt  doubt
	// resumed is set if the previous process has left any finding.
	resumed bool

	// unfit repeats standing.Unfit for the path of every request.
	unfit   atomic.Bool
	changed chan struct{} // signaled when the file is out of date
	asked   chan struct{} // signaled when questions has changed
	damaged chan struct{} // signaled while the store has damaged records

	mu        sync.Mutex // guards the fields below
	standing  datacheck.Standing
	overruled datacheck.Overruled
	questions datacheck.Questions
	answers   datacheck.Answers
	whileFit  context.Context
	endFit    context.CancelFunc
	// These fields repeat those of the last datacheck.Verdict.
	shared bool
	warned []fabric.MemberID
	listed []datacheck.Record
}

// newFitness resumes the findings of the member's previous process, and passes its damage to the store.
func newFitness(cfg Config) *Fitness {
	f := &Fitness{
		lg:      cfg.Logger,
		server:  cfg.Server,
		store:   cfg.Store,
		file:    memoryFile{path: cfg.FindingsFile},
		changed: make(chan struct{}, 1),
		asked:   make(chan struct{}, 1),
		damaged: make(chan struct{}, 1),
	}
	f.whileFit, f.endFit = context.WithCancel(context.Background())

	remembered := f.file.load(f.lg)
	f.store.Remember(remembered.damaged())
	f.overruled = remembered.overruled()
	f.resumed = remembered.encode() != nil
	switch standing := remembered.standing(); {
	case !cfg.Forced:
		f.setStanding(standing)
	case standing.Unfit():
		f.lg.Warn("this member was unfit, because a majority had contradicted its data, " +
			"and --force-new-cluster now makes that data the cluster's; use another member's if one has survived")
	}
	return f
}

// Unfit reports whether the member must serve no data.
func (f *Fitness) Unfit() bool { return f.unfit.Load() }

// Admit returns nil if the member may serve data, and otherwise [redirect.ErrUnfit] or the error of ctx. It
// waits for up to a second while the data is being compared with the peers'.
func (f *Fitness) Admit(ctx context.Context) error {
	if err := f.doubt.wait(ctx); err != nil {
		return err
	}
	if f.Unfit() {
		return redirect.ErrUnfit
	}
	return nil
}

// WhileFit returns a context that is done once the member is unfit, which may be now.
func (f *Fitness) WhileFit() context.Context {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.whileFit
}

// Unsound reports whether the member is unfit or damaged, and so should not lead.
func (f *Fitness) Unsound() bool { return f.Unfit() || f.store.Damaged() }

// WithholdsBackups reports whether the member must give no client its database, whose receiver would take a
// damaged record for the right one.
func (f *Fitness) WithholdsBackups() bool { return f.withholds(false) }

// WithholdsSnapshots is like WithholdsBackups for peers. They do get damage that a majority shares, because they
// could otherwise never catch up.
func (f *Fitness) WithholdsSnapshots() bool { return f.withholds(true) }

// withholdsFrom is like WithholdsSnapshots for one peer, which gets shared damage only if it knows the records.
func (f *Fitness) withholdsFrom(peer fabric.MemberID) bool {
	f.mu.Lock()
	warned := slices.Contains(f.warned, peer)
	f.mu.Unlock()
	return f.withholds(warned)
}

// inheritDamage tells the store of the damage that its new snapshot may have brought. It must precede all writes.
func (f *Fitness) inheritDamage() {
	f.mu.Lock()
	listed := f.listed
	f.mu.Unlock()
	f.store.Remember(listed)
}

func (f *Fitness) withholds(sendsShared bool) bool {
	if !f.Unsound() {
		return false
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	excused := f.overruled.Damage || (sendsShared && f.shared)
	return f.standing.Unfit() || !excused
}

// Overrule makes the member serve clients and send snapshots despite the present findings. It returns the
// faults that are now overruled, once that is stored.
func (f *Fitness) Overrule() ([]status.DataCheckFault, error) {
	f.mu.Lock()
	found := datacheck.Overruled{
		Divergence: f.standing.OutvotedAt != 0,
		Damage:     f.standing.DamageConfirmed || f.store.Damaged(),
	}
	f.overruled.Divergence = f.overruled.Divergence || found.Divergence
	f.overruled.Damage = f.overruled.Damage || found.Damage
	f.setStanding(f.standing)
	f.mu.Unlock()

	faults := f.overruledFaults()
	if len(faults) == 0 {
		return nil, ErrNothingToOverrule
	}

	f.lg.Warn("an operator has overruled the data check: this member serves clients and sends snapshots",
		zap.Any("overruled", faults))
	if err := f.file.save(f.memory); err != nil {
		return nil, fmt.Errorf("the findings are overruled only until the member restarts: %w", err)
	}
	return faults, nil
}

func (f *Fitness) overruledFaults() (faults []status.DataCheckFault) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.overruled.Damage {
		faults = append(faults, status.DataDamaged)
	}
	if f.overruled.Divergence {
		faults = append(faults, status.DataDiverged)
	}
	return faults
}

// setStanding makes a standing take effect, except what is overruled. The caller must hold mu.
func (f *Fitness) setStanding(s datacheck.Standing) {
	s = s.Without(f.overruled)
	if s == f.standing {
		return
	}

	f.unfit.Store(s.Unfit())
	if s.Unfit() {
		f.endFit()
	} else {
		f.whileFit, f.endFit = context.WithCancel(context.Background())
	}
	f.standing = s
	chans.Signal(f.changed)
}

// describe fills in the fields of local that concern the member's fitness.
func (f *Fitness) describe(local *datacheck.Local) {
	f.mu.Lock()
	defer f.mu.Unlock()

	// Stock etcd and earlier versions lose the key that this member has kept. They agree with each other once
	// they have restarted, even as this version, and must not silence the only member that is right.
	if f.store.KeptRecreated() && f.standing.OutvotedAt == 0 {
		f.overruled.Divergence = true
		chans.Signal(f.changed)
	}

	local.Doubted = f.doubt.awaited()
	local.Resumed = f.standing
	local.Overruled = f.overruled
	local.Answers = f.answers
}

// judged takes the verdict on the last result of describe.
func (f *Fitness) judged(v datacheck.Verdict) {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.setStanding(v.Standing)
	f.shared = v.DamageShared
	f.warned = v.Warned
	f.doubt.compared(v.Compared)
	if !slices.Equal(v.Listed, f.listed) {
		f.listed = v.Listed
		chans.Signal(f.changed)
	}
	if v.Settled != (datacheck.Overruled{}) {
		f.overruled.Divergence = f.overruled.Divergence && !v.Settled.Divergence
		f.overruled.Damage = f.overruled.Damage && !v.Settled.Damage
		chans.Signal(f.changed)
	}
	if v.Questions != f.questions {
		f.questions = v.Questions
		chans.Signal(f.asked)
	}
}

func (f *Fitness) memory() memory {
	f.mu.Lock()
	defer f.mu.Unlock()
	return newMemory(f.standing, f.overruled, f.store.Damage(), f.listed)
}

// keepFile saves each change until ctx is done, and then once more.
func (f *Fitness) keepFile(ctx context.Context) {
	failing := false
	for {
		stopping := ctx.Err() != nil
		if f.store.Damaged() {
			chans.Signal(f.damaged)
		}

		err := f.file.save(f.memory)
		if err != nil && !failing {
			f.lg.Warn("failed to save the data check's findings; after a restart this member may serve wrong data",
				zap.Error(err))
		}
		failing = err != nil
		if stopping {
			return
		}

		// The store does not announce the end of a damage.
		var again <-chan time.Time
		if failing || f.store.Damaged() || f.file.exists() {
			again = time.After(recheckInterval)
		}

		select {
		case <-again:
		case <-f.changed:
		case <-f.store.DamageFound():
		case <-ctx.Done():
		}
	}
}

// answerPeers rereads the records that the peers ask for, until ctx is done. It repeats that, because this
// member may not have applied a record yet. The pause also limits the work that a peer can cause.
func (f *Fitness) answerPeers(ctx context.Context) {
	for chans.Await(ctx, f.asked) {
		for f.answer() && chans.Await(ctx, time.After(recheckInterval)) {
		}
	}
}

// answer renews the answers, and reports whether there are questions.
func (f *Fitness) answer() bool {
	f.mu.Lock()
	questions := f.questions
	f.mu.Unlock()

	var answers datacheck.Answers
	for i, q := range questions {
		if q != (datacheck.Revision{}) && !f.server.DVDatabaseLocked() {
			answers[i] = f.store.Reread(q.Main, q.Sub)
		}
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.answers = answers
	return questions != datacheck.Questions{}
}
