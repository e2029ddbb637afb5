package datacheck

import (
	"context"
	"math"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/etcd/peek"
)

// A Divergence says why a member exits because of its data. It is the content of StartConfig.SuspectFile.
type Divergence string

const (
	// Outvoted means that a majority of the voters agrees on other data, for whatever reason.
	Outvoted Divergence = "a majority of the voters agrees on other data"
	// RestoredAlone means that this member was restored from a backup, and a majority of the voters has started
	// without any data.
	RestoredAlone Divergence = "a majority of the voters has started empty"
)

// explainTimeout limits the questions to the peers that precede an exit.
const explainTimeout = 2 * time.Second

// explainDivergence returns RestoredAlone only if that is evident, because its remedy would destroy the data of a
// cluster into which one member was restored by mistake.
func (v *verifier) explainDivergence(ctx context.Context) Divergence {
	// The database has changed since the first exit.
	if v.divergedBefore != "" {
		return v.divergedBefore
	}

	// Peers that remember an earlier log of this member were there before the restore. Stock etcd remembers none.
	if v.restoredRevision <= 1 || v.cfg.Transport.RolledBack() {
		return Outvoted
	}

	ctx, cancel := context.WithTimeout(ctx, explainTimeout)
	defer cancel()

	voters := 1
	empty := 0
	for _, p := range v.cfg.Transport.DataCheckState().Peers {
		if !p.Voter {
			continue
		}
		voters++
		if p.Publishes && v.hasStartedEmpty(ctx, p.ID) {
			empty++
		}
	}
	if empty > voters/2 {
		return RestoredAlone
	}
	return Outvoted
}

// hasStartedEmpty reports whether a peer has fewer revisions than this member's backup, and none that the log does
// not account for.
func (v *verifier) hasStartedEmpty(ctx context.Context, peer fabric.MemberID) bool {
	resp, err := v.peerHash(ctx, peer, currentRevision)
	if err != nil {
		return false
	}

	revision := resp.GetHeader().GetRevision()
	return revision < v.restoredRevision && revision <= v.revisionOfLog()
}

// revisionOfLog returns the revision that an empty store reaches if each write in the log changes it.
func (v *verifier) revisionOfLog() int64 {
	revision := int64(1)
	log := v.cfg.Server.DVLog()
	first, _ := log.FirstIndex() // The log is in memory, and returns no errors for its bounds.
	last, _ := log.LastIndex()

	// The log panics beyond its end. A compaction meanwhile only lowers the result.
	if first > last {
		return revision
	}
	entries, _ := log.Entries(first, last+1, math.MaxUint64)
	for _, e := range entries {
		if peek.WritesKeys(e) {
			revision++
		}
	}
	return revision
}
