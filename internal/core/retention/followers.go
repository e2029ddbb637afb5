package retention

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
)

// Followers tracks the snapshots that a member sends, and how long each follower has held back compaction. The zero
// value is ready to use. It is not safe for concurrent use.
type Followers struct {
	byID map[uint64]*follower
}

type follower struct {
	transfers int    // the snapshots that are being opened or sent
	opening   bool   // the index of the newest one is not known yet
	snapshot  uint64 // the index of the last one that was opened, or 0

	// While waiting is set, the follower has needed the entries after waitsAt since waitsSince.
	waiting    bool
	waitsAt    uint64
	waitsSince time.Duration
}

// A Need says that a follower needs the entries after Index.
type Need struct {
	Follower uint64
	Index    uint64
	// Silence is how long the follower has held back compaction without acknowledging an entry. The duration of a
	// transfer does not count.
	Silence time.Duration
	// AfterSnapshot means that Index is that of a snapshot which the follower has not acknowledged yet.
	AfterSnapshot bool
}

func (fs *Followers) get(id uint64) *follower {
	if fs.byID == nil {
		fs.byID = map[uint64]*follower{}
	}
	if fs.byID[id] == nil {
		fs.byID[id] = new(follower)
	}
	return fs.byID[id]
}

// BeginTransfer records that a snapshot is about to be opened for a follower. EndTransfer must follow.
func (fs *Followers) BeginTransfer(id uint64) {
	f := fs.get(id)
	f.transfers++
	f.opening = true
}

// Opened records the index of a transfer's snapshot.
func (fs *Followers) Opened(id, index uint64) {
	f := fs.get(id)
	f.opening = false
	f.snapshot = index
}

// EndTransfer records the end of a transfer. Its result does not matter, because a follower may install a snapshot
// whose confirmation was lost.
func (fs *Followers) EndTransfer(id uint64) {
	f := fs.get(id)
	f.transfers--
	f.opening = f.opening && f.transfers > 0
	f.waiting = false
}

// Needs returns the needs that conflict with a compaction up to index, lowest first. The log is already compacted up
// to compacted. There are none unless s is the status of a leader.
func (fs *Followers) Needs(now time.Duration, s *raft.Status, compacted, index uint64) []Need {
	maps.DeleteFunc(fs.byID, func(id uint64, f *follower) bool {
		_, isFollower := s.Progress[id]
		return !isFollower && f.transfers == 0
	})

	var needs []Need
	for id, progress := range s.Progress {
		if id == s.ID {
			continue
		}

		f := fs.get(id)
		need, ok := f.need(progress.Match, compacted)
		if !ok || need.Index >= index {
			f.waiting = false
			continue
		}

		need.Follower = id
		need.Silence = f.wait(now, need.Index)
		needs = append(needs, need)
	}

	slices.SortFunc(needs, func(a, b Need) int {
		return cmp.Or(cmp.Compare(a.Index, b.Index), cmp.Compare(a.Follower, b.Follower))
	})
	return needs
}

// need returns what the follower needs if it has acknowledged the entries up to match. It returns false if the
// follower can only continue from a snapshot that has yet to be opened, and that will cover any compaction.
func (f *follower) need(match, compacted uint64) (_ Need, ok bool) {
	switch {
	case match >= compacted:
		return Need{Index: match}, true
	case f.opening:
		// The storage may have chosen its snapshot already, and that may be as old as the log.
		return Need{Index: compacted}, true
	case f.snapshot >= compacted:
		return Need{Index: f.snapshot, AfterSnapshot: true}, true
	}
	return Need{}, false
}

// wait records that the follower needs the entries after index, and returns its silence.
func (f *follower) wait(now time.Duration, index uint64) time.Duration {
	if !f.waiting || f.waitsAt != index || f.transfers > 0 {
		f.waiting = true
		f.waitsAt = index
		f.waitsSince = now
	}
	return now - f.waitsSince
}
