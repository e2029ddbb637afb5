package retention

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/raftdv/dv/internal/dev/sweep"
)

// entrySize is what each entry of a leader's log counts.
const entrySize = 1000

// A countingLog counts the entries that are read from it.
type countingLog struct {
	*raft.MemoryStorage
	read int
}

func (l *countingLog) Entries(lo, hi, maxSize uint64) ([]*raftpb.Entry, error) {
	entries, err := l.MemoryStorage.Entries(lo, hi, maxSize)
	l.read += len(entries)
	return entries, err
}

// A leader is member 1. Its log has 2,000 entries, and is compacted up to 100. It keeps 500 entries for its followers.
type leader struct {
	Followers
	t         *testing.T
	meter     Meter
	log       countingLog
	status    raft.Status
	now       time.Duration
	abandoned []error // of the last compaction
}

func newLeader(t *testing.T) *leader {
	l := &leader{t: t, log: countingLog{MemoryStorage: raft.NewMemoryStorage()}}
	l.status.ID = 1
	l.status.Progress = map[uint64]tracker.Progress{1: {Match: 100}}

	data := make([]byte, entrySize-entryOverhead)
	for i := range uint64(2000) {
		_ = l.log.Append([]*raftpb.Entry{{Index: new(i + 1), Data: data}})
	}
	_ = l.log.Compact(100)
	return l
}

func (l *leader) acknowledge(id, index uint64) {
	l.status.Progress[id] = tracker.Progress{Match: index}
}

// compact compacts the log as far towards index as the followers allow, and returns how far that is.
func (l *leader) compact(index uint64) (got uint64) {
	first, _ := l.log.FirstIndex()
	needs := l.Needs(l.now, &l.status, first-1, index)
	got, l.abandoned = l.meter.Compactable(&l.log, needs, index, Limits{Bytes: 500 * entrySize, Silence: time.Minute})
	_ = l.log.Compact(got)
	return got
}

func (l *leader) wantCompaction(index, want uint64) {
	l.t.Helper()
	if got := l.compact(index); got != want {
		l.t.Fatalf("at %v, a compaction up to %d ends at %d, want %d", l.now, index, got, want)
	}
}

func (l *leader) wantAbandoned(text string) {
	l.t.Helper()
	if len(l.abandoned) != 1 || !strings.Contains(l.abandoned[0].Error(), text) {
		l.t.Fatalf("the errors are %v, want one that contains %q", l.abandoned, text)
	}
}

// send passes a snapshot to member 2, whose log is empty.
func (l *leader) send(index uint64) {
	l.acknowledge(2, 0)
	l.BeginTransfer(2)
	l.Opened(2, index)
	l.EndTransfer(2)
}

func TestEntriesAreKeptFromTheOpeningOfASnapshotUntilTheyAreAcknowledged(t *testing.T) {
	l := newLeader(t)
	l.acknowledge(2, 0)
	l.wantCompaction(110, 110)

	l.BeginTransfer(2)
	l.wantCompaction(130, 110)
	l.Opened(2, 120)
	l.wantCompaction(140, 120)
	l.now += time.Hour
	l.wantCompaction(150, 120)
	l.now += time.Hour
	l.EndTransfer(2)
	l.wantCompaction(160, 120)

	l.acknowledge(2, 155)
	l.wantCompaction(170, 155)
	l.acknowledge(2, 190)
	l.wantCompaction(180, 180)
}

func TestSnapshotThatCouldNotBeOpenedKeepsNothing(t *testing.T) {
	l := newLeader(t)
	l.acknowledge(2, 0)
	l.BeginTransfer(2)
	l.EndTransfer(2)
	l.wantCompaction(110, 110)
}

func TestSilentFollowerIsAbandoned(t *testing.T) {
	l := newLeader(t)
	l.send(120)
	l.wantCompaction(130, 120)
	l.now += time.Minute - 1
	l.wantCompaction(140, 120)
	l.now++
	l.wantCompaction(150, 150)
	l.wantAbandoned("CatchUpTimeout")
}

func TestSilenceEndsWithAnAcknowledgementAndExcludesIdleTime(t *testing.T) {
	l := newLeader(t)
	l.acknowledge(2, 110)
	l.wantCompaction(110, 110)
	l.now += time.Hour
	l.wantCompaction(200, 110)

	l.now += time.Hour
	l.acknowledge(2, 111)
	l.wantCompaction(200, 111)
}

func TestFollowerThatIsTooFarBehindIsAbandonedAlone(t *testing.T) {
	l := newLeader(t)
	l.send(120)
	l.acknowledge(3, 300)
	l.wantCompaction(620, 120)
	l.wantCompaction(621, 300)
	l.wantAbandoned("MaxCatchUpBytes")
}

func TestNothingIsKeptForAFormerFollower(t *testing.T) {
	l := newLeader(t)
	l.send(120)
	l.status.Progress = nil
	l.wantCompaction(130, 130)
	if len(l.byID) > 0 {
		t.Errorf("%d followers are remembered, want none", len(l.byID))
	}
}

func TestRandomFollowerIsServedWithinTheLimitAndEachEntryIsReadOnce(t *testing.T) {
	for seed := range sweep.Size[uint64](5, 500) {
		r := rand.New(rand.NewPCG(seed, 0))
		l := newLeader(t)
		match := uint64(100)
		for index := match; index <= 2000; index += r.Uint64N(20) {
			match = min(match+r.Uint64N(12), index)
			l.acknowledge(2, match)

			got := l.compact(index)
			behind := index - match
			keptTooMuch := behind > 500 && got != index
			keptTooLittle := behind < 495 && got != match
			if keptTooMuch || keptTooLittle {
				t.Fatalf("seed %d: with a follower at %d, a compaction up to %d ends at %d", seed, match, index, got)
			}
			match = got // An abandoned follower gets a snapshot.
		}

		if l.log.read > 1900 || len(l.meter.pages) > 2*pagesPerLimit {
			t.Fatalf("seed %d: %d of 1900 entries were read, into %d pages", seed, l.log.read, len(l.meter.pages))
		}
	}
}
