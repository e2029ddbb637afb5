package raftdv

import (
	"log/slog"
	"sync"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/retention"
)

// Compactable returns the index up to which the program should compact its log, if it wants to compact it up to
// index, which it must have applied. The result is lower than index while a follower needs the entries in between:
// because it is behind, or is receiving or installing a snapshot that they follow. Without those entries, a follower
// whose snapshot takes longer than the interval between two compactions would get one snapshot after another.
//
// Call Compactable before each compaction, once the storage can provide a snapshot that covers index:
//
//	err := storage.Compact(node.Compactable(index)) // raft.ErrCompacted means that nothing can be discarded yet.
//
// Config.MaxCatchUpBytes and Config.CatchUpTimeout limit what is kept for a follower. Only the leader knows what
// the followers need, so any other member returns index.
//
// Compactable reads raft.Config.Storage, so the caller must hold no lock that the storage needs. It may be called
// from the Ready loop, and reads each entry that it keeps once.
func (n *Node) Compactable(index uint64) uint64 {
	first, err := n.storage.FirstIndex()
	if err != nil {
		return index // Raft could not send the entries either.
	}

	c := &n.snapshots.catchUps
	status := n.raft.Status()
	needs := c.needs(&status, first-1, index)

	limits := retention.Limits{Bytes: n.cfg.MaxCatchUpBytes, Silence: n.cfg.CatchUpTimeout}
	index, abandoned := c.meter.Compactable(n.storage, needs, index, limits)
	for _, err := range abandoned {
		n.logger.Warn("a follower will need another snapshot",
			slog.String("local-member-id", fabric.MemberID(n.cluster.self).String()), slog.Any("error", err))
	}
	return index
}

// catchUps tracks what the followers need of the log. The zero value is ready to use. It is safe for concurrent use.
type catchUps struct {
	meter retention.Meter

	mu        sync.Mutex // guards the fields below
	followers retention.Followers
	origin    time.Time // of the clock of followers
}

func (c *catchUps) needs(s *raft.Status, compacted, index uint64) []retention.Need {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.origin.IsZero() {
		c.origin = time.Now()
	}
	return c.followers.Needs(time.Since(c.origin), s, compacted, index)
}

func (c *catchUps) beginTransfer(to uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.followers.BeginTransfer(to)
}

func (c *catchUps) opened(to, index uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.followers.Opened(to, index)
}

func (c *catchUps) endTransfer(to uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.followers.EndTransfer(to)
}
