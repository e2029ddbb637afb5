package multiraft

import (
	"context"
	"log/slog"
)

// Stop stops all replicas, closes the connections, the listener and the Ready channel, unlocks
// Config.Dir, and waits for the host's goroutines to exit. The host does not use any storage afterwards.
// Stop may be called more than once.
func (h *Host) Stop() {
	h.cancel(ErrStopped)
	<-h.stopped
}

// Done returns a channel that is closed when the host has stopped, because Stop was called or because it
// has failed. No batch follows.
func (h *Host) Done() <-chan struct{} { return h.stopped }

// Err returns nil while the host runs, and ErrStopped after Stop. If the host has failed, it returns the
// reason: a failure of the listener, or a wrong call of Advance. A failure is also written to
// Config.Network.Logger, or to slog.Default if there is none, and the other methods return it in place of
// ErrStopped. The failure of one replica does not stop the host; see Ready.Err.
func (h *Host) Err() error { return context.Cause(h.ctx) }

// fail stops the host with err. It also logs err, because the program may not watch Done.
func (h *Host) fail(err error) {
	if h.ctx.Err() == nil {
		h.failureLog.Error("the host stops", slog.Any("error", err))
		h.cancel(err)
	}
}

// supervise waits until the host is to stop, and then releases its resources.
func (h *Host) supervise() {
	defer close(h.stopped)
	<-h.ctx.Done()

	h.peersMu.Lock()
	defer h.peersMu.Unlock()
	if h.collector != nil {
		h.cfg.Registerer.Unregister(h.collector)
	}

	// The loop uses the network until it exits.
	h.inbox.close()
	<-h.done
	h.snapshots.close()
	h.network.close()
	h.lock.Close()
}
