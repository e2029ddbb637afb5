package raftdv

import (
	"context"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"
)

// longWait is what a client notices.
const longWait = 100 * time.Millisecond

// A writeGate delays writes until this member can handle them. See Transport.CatchUp.
type writeGate struct {
	*env
	driver     *driver
	membership *membership
	slowLog    rate.Sometimes // limits log messages about long waits
}

// CatchUp is to be called before raft's Propose, as etcd-dv does. It waits, and at most until ctx ends:
//
//   - after this process stood still, until the transport has read what others said meanwhile, 50 ms at most.
//     This member may have been replaced as leader without knowing it, and what it accepts now would be lost.
//   - after this process began, until the leader knows its log, a minute at most. A write that reaches this member
//     within a snapshot, and not as an entry of the log, is never answered. It needs Config.Members.
//     It then waits for up to half a second until a fabric reaches the leader.
//
// The log says when that took longer than longWait.
func (t *Transport) CatchUp(ctx context.Context) { t.writeGate.wait(ctx) }

// wait implements Transport.CatchUp.
func (w *writeGate) wait(ctx context.Context) {
	began := time.Now()
	defer func() {
		if took := time.Since(began); took >= longWait {
			w.slowLog.Do(func() {
				w.lg.Info("a write has waited until this member had caught up", w.idField(), zap.Duration("took", took))
			})
		}
	}()
	select {
	case <-w.driver.writable:
	default:
		w.membership.refreshSoon() // who votes alone waits for nobody
		select {
		case <-w.driver.writable:
		case <-ctx.Done():
		case <-w.ctx.Done():
		}
	}
	w.driver.waitAfterStall(ctx)
}

// waitAfterStall waits, once, until this member has heard what happened while it stood still. It
// reports whether ctx still lives.
func (d *driver) waitAfterStall(ctx context.Context) bool {
	d.mu.Lock()
	now := d.now()
	wait := d.engine.CaughtUp(now) - now.Mono
	d.mu.Unlock()
	if wait <= 0 {
		return ctx.Err() == nil
	}
	t := time.NewTimer(wait)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}
