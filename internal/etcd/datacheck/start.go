package datacheck

import (
	"context"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/base/durable"
	"github.com/raftdv/dv/internal/core/datacheck"
)

const (
	// A starting member applies the rules every startInterval. It slows down to lateInterval once it has
	// been ready for maxClientDelay, because next to stock peers it may never be verified.
	startInterval = 20 * time.Millisecond
	lateInterval  = time.Second
	// replyTime is how long a reachable peer needs to see this member's row and to answer it in its own.
	replyTime = 750 * time.Millisecond
	// witnessTime is how long a suspect that has caught up waits for a comparison with each reachable voter.
	witnessTime = 2 * time.Second
	// absenceTime is how long a voter must have been unreachable before its objection no longer counts.
	absenceTime = 5 * time.Second
	// maxClientDelay limits how long the clients of a suspect wait for a verdict.
	maxClientDelay = 10 * time.Second
)

// StartConfig holds the settings for a member that starts.
type StartConfig struct {
	// SuspectFile is the path of a marker file that exists while the database is suspect, so that this
	// survives a restart. The file is empty unless the database has diverged.
	SuspectFile string
	// Diverged is called if this member was restored or rolled back, and a majority of the voters agrees
	// on other data. It must stop the member.
	Diverged func(Divergence)
}

// A verifier applies the rules of package core/datacheck to a member that starts.
type verifier struct {
	cfg Config
	// replayTo is the index up to which the member must replay its log, or zero if its database already
	// contained all committed entries.
	replayTo uint64
	// restoredRevision is the revision of a suspect database when it was opened, and otherwise zero.
	restoredRevision int64
	// divergedBefore is empty unless an earlier process exited because the database had diverged.
	divergedBefore Divergence
	suspect        atomic.Bool
	began          time.Time

	ready         chan struct{} // closed by awaitVerdict, after it has set the next three fields
	readyAt       time.Time
	readyIndex    uint64
	readyRevision int64
	verified      chan struct{}

	// The remaining fields are owned by run.
	replayedAt time.Time // when the member had replayed its own log, or zero
	hashes     map[fabric.MemberID]*hashSchedule
	seenAt     map[fabric.MemberID]time.Time // when each voter was last reachable
	hashing    sync.WaitGroup                // counts the comparisons that are running
}

func newVerifier(cfg Config, restored bool, replayTo uint64) *verifier {
	v := &verifier{
		cfg:      cfg,
		replayTo: replayTo,
		began:    time.Now(),
		ready:    make(chan struct{}),
		verified: make(chan struct{}),
		hashes:   map[fabric.MemberID]*hashSchedule{},
		seenAt:   map[fabric.MemberID]time.Time{},
	}

	marker, err := os.ReadFile(cfg.Start.SuspectFile)
	v.divergedBefore = Divergence(marker)
	if marked := err == nil; marked || restored {
		v.suspect.Store(true)
		v.restoredRevision = cfg.Server.DVRevision()
	}
	return v
}

// awaitVerdict implements Monitor.Ready, for a member that has applied the given index.
func (v *verifier) awaitVerdict(index uint64) bool {
	v.readyIndex = index
	v.readyAt = time.Now()
	v.readyRevision = v.cfg.Server.DVRevision()
	close(v.ready)

	if !v.suspect.Load() {
		return true
	}

	select {
	case <-v.verified:
	case <-time.After(maxClientDelay):
	case <-v.cfg.Server.StoppingNotify():
		return false
	}
	return true
}

// awaitsVerdict reports whether the database is suspect, and its peers must still wait for a snapshot. The time
// counts from the start, because the member may need those peers to become ready.
func (v *verifier) awaitsVerdict() bool {
	return v.suspect.Load() && time.Since(v.began) < maxClientDelay
}

// readyFor reports whether the member caught up at least d ago.
func (v *verifier) readyFor(d time.Duration) bool {
	return chans.IsClosed(v.ready) && time.Since(v.readyAt) >= d
}

// run applies the rules until the database is verified, the member must exit, or ctx is done.
func (v *verifier) run(ctx context.Context) {
	if v.cfg.Forced {
		v.accept()
		return
	}
	if v.suspect.Load() && v.divergedBefore == "" {
		v.cfg.Logger.Info("the database was restored from a backup, and will be compared with those of the peers")
		v.markSuspect("")
	}

	defer v.hashing.Wait()
	verifying, cancel := context.WithCancel(ctx)
	v.verify(verifying)
	cancel()
	v.hashing.Wait()

	// A difference that HashKV has found is followed until it ends. The member no longer exits.
	for chans.IsClosed(v.verified) && v.hashDifferingPeers(ctx) && chans.Await(ctx, time.After(lateInterval)) {
	}
}

// verify applies the rules until they reach a verdict or ctx is done.
func (v *verifier) verify(ctx context.Context) {
	for interval := startInterval; !chans.IsClosed(v.verified); {
		if exit := v.round(ctx); exit {
			// The marker is saved first, because Diverged ends the process.
			why := v.explainDivergence(ctx)
			v.markSuspect(why)
			v.cfg.Start.Diverged(why)
			return
		}

		if v.readyFor(maxClientDelay) {
			interval = lateInterval
		}
		if !chans.Await(ctx, time.After(interval)) {
			return
		}
	}
}

// round applies the rules once, and reports whether the member must exit.
func (v *verifier) round(ctx context.Context) (exit bool) {
	// Until this member has replayed its own log, the absence of a difference means nothing.
	if v.replayedAt.IsZero() {
		if !chans.IsClosed(v.ready) && v.cfg.Server.AppliedIndex() < v.replayTo {
			return false
		}
		v.replayedAt = time.Now()
	}

	// HashKV stalls the peer's database, so an ordinary start does without it.
	hashed := false
	if chans.IsClosed(v.ready) && v.suspect.Load() {
		hashed = v.hashSilentPeers(ctx)
	}

	state := v.cfg.Transport.DataCheckState()
	start := v.describe(state)
	if start.Suspect || v.cfg.Transport.RolledBack() {
		agree := func(a, b fabric.MemberID) bool { return v.peersAgree(ctx, a, b) }
		if state.Diverged || (hashed && datacheck.Outvoted(start, agree)) {
			return ctx.Err() == nil
		}
	}

	if datacheck.Verified(start) && !state.Diverged {
		v.accept()
	}
	return false
}

// describe returns the facts that the rules need.
func (v *verifier) describe(state datacheck.State) datacheck.Start {
	start := datacheck.Start{
		Voter:   state.Voter,
		Suspect: v.suspect.Load(),
		Ready:   chans.IsClosed(v.ready),
		Leader:  fabric.MemberID(v.cfg.Server.Leader()),
	}

	for _, p := range state.Peers {
		if !p.Voter {
			continue
		}

		w := datacheck.Witness{Peer: p}
		if since := v.cfg.Transport.RespondingSince(types.ID(p.ID)); !since.IsZero() {
			v.seenAt[p.ID] = time.Now()
			w.Silent = min(time.Since(since), time.Since(v.replayedAt)) >= replyTime
			w.Awaited = !v.readyFor(witnessTime)
		}
		w.Reachable = time.Since(v.seenAt[p.ID]) < absenceTime

		// An agreement from before the member caught up says nothing about a snapshot that came since.
		if start.Ready && p.Publishes && p.Relation == datacheck.Equal && p.Index < v.readyIndex {
			w.Relation = datacheck.Unknown
		}
		start.Witnesses = append(start.Witnesses, w)
	}
	return start
}

// hashSilentPeers compares this member with the voters that publish no digests and are not known to be
// equal. It reports whether any comparison has ended since the last call.
func (v *verifier) hashSilentPeers(ctx context.Context) (hashed bool) {
	for _, w := range v.describe(v.cfg.Transport.DataCheckState()).Witnesses {
		if w.Silent && !w.Publishes && w.Relation != datacheck.Equal {
			hashed = v.pollHash(ctx, w.ID) || hashed
		}
	}
	return hashed
}

// hashDifferingPeers repeats the comparisons in which HashKV has found a difference. It returns false if
// there are none.
func (v *verifier) hashDifferingPeers(ctx context.Context) bool {
	peers := slices.DeleteFunc(v.cfg.Transport.DataCheckState().Peers, func(p datacheck.Peer) bool {
		return p.Publishes || p.Relation != datacheck.Different
	})
	for _, p := range peers {
		v.pollHash(ctx, p.ID)
	}
	return len(peers) > 0
}

func (v *verifier) markSuspect(reason Divergence) {
	if err := durable.Write(v.cfg.Start.SuspectFile, []byte(reason)); err != nil {
		v.cfg.Logger.Warn("failed to write the marker file for an unverified database; "+
			"a restart may skip the verification", zap.Error(err))
	}
}

func (v *verifier) accept() {
	// The digest of a damaged database is that of the records as they were written.
	if !v.cfg.Store.Damaged() {
		v.cfg.Logger.Info("verified that the database belongs to the cluster's log",
			zap.Duration("took", time.Since(v.began)))
	}

	wasSuspect := v.suspect.Swap(false)
	close(v.verified)
	if wasSuspect {
		_ = durable.Remove(v.cfg.Start.SuspectFile) // If this fails, the next process verifies the database again.
	}
}
