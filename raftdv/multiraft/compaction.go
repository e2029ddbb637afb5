package multiraft

import (
	"log/slog"
	"time"

	core "github.com/raftdv/dv/internal/core/multiraft"
	"github.com/raftdv/dv/internal/core/retention"
)

// defaultMaxCatchUpBytes is the default of Config.MaxCatchUpBytes.
const defaultMaxCatchUpBytes = 64 << 20

// Compactable returns the index up to which the program should compact a group's log, if it wants to compact it up
// to index, which it must have applied. The result is lower than index while a follower needs the entries in between:
// because it is behind, or is receiving or installing a snapshot that they follow. Without those entries, a follower
// whose snapshot takes longer than the interval between two compactions would get one snapshot after another.
//
// Call Compactable before each compaction, once the storage can provide a snapshot that covers index.
// Config.MaxCatchUpBytes and Config.CatchUpTimeout limit what is kept for a follower. The result is index unless the
// host has a running replica that leads the group.
//
// Compactable reads each entry that it keeps once, on the caller's goroutine.
func (h *Host) Compactable(id GroupID, index uint64) uint64 {
	var compaction core.Compaction
	err := h.do(func(c *core.Core, now time.Duration) (err error) {
		compaction, err = c.Compaction(now, core.ID(id), index)
		return err
	})
	if err != nil {
		return index // The replica sends no entries.
	}

	limits := retention.Limits{Bytes: h.cfg.MaxCatchUpBytes, Silence: h.cfg.CatchUpTimeout}
	index, abandoned := compaction.Meter.Compactable(compaction.Log, compaction.Needs, index, limits)
	for _, err := range abandoned {
		h.failureLog.Warn("a follower will need another snapshot", slog.Uint64("group", uint64(id)), slog.Any("error", err))
	}
	return index
}
