package transport

import (
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/raftdv/status"
)

// Expired certificates, broken DNS and a closed firewall leave open connections intact, so the cluster works
// until a member restarts. rafthttp's prober reveals such faults, but runs only while rafthttp does. The dial
// check takes its place. Its result is only reported, and affects neither routes nor the member's health.
const (
	// dialCheckInterval is the time from a successful check to the next, and between repetitions of the warning.
	dialCheckInterval = 30 * time.Second
	// dialRecheckInterval applies otherwise, so that a fault is confirmed and its repair is noticed quickly.
	dialRecheckInterval = 3 * time.Second
	// dialFailuresToReport is the number of checks in a row that must fail. A peer that is shutting down or a
	// certificate that is being replaced can fail fewer.
	dialFailuresToReport = 3
)

// A dialCheck holds the results of trying new connections to one peer.
type dialCheck struct {
	// fault is the cause that is being reported, or nil.
	fault atomic.Pointer[error]

	// The remaining fields are owned by checkDials.
	failures int       // since the last success
	warnedAt time.Time // zero if there has been no warning since the last success
}

// describe adds the fault, if there is one, to the peer's status.
func (c *dialCheck) describe(s *status.Peer) {
	if fault := c.fault.Load(); fault != nil {
		s.NewConnectionError = (*fault).Error()
		s.OnlyAfterRestart = errors.Is(*fault, network.ErrTLSFiles)
	}
}

// checkDials tries a new connection to the peer periodically, until the peer is removed.
func (p *peer) checkDials() {
	timer := time.NewTimer(dialCheckInterval)
	defer timer.Stop()

	for chans.Await(p.ctx, timer.C) {
		timer.Reset(dialRecheckInterval)
		if p.checkDial() {
			timer.Reset(dialCheckInterval)
		}
	}
}

// checkDial performs one check, and reports whether it has succeeded.
func (p *peer) checkDial() bool {
	// A peer that is down, or whose link is cut, is reported as such. The count of failures is kept, so that
	// the first check after a brief interruption restores the report.
	if !p.hasOpenConnection() {
		p.reportDialFault(nil)
		return false
	}

	err := p.links.TryDial(p.ctx)
	if err == nil {
		p.dialSucceeded()
	} else if p.ctx.Err() == nil && p.hasOpenConnection() {
		p.dialFailed(err)
	}
	return err == nil
}

// hasOpenConnection reports whether the peer responds on a connection that does not lead through a relay. A
// pause of a few seconds does not change the result.
func (p *peer) hasOpenConnection() bool { return !p.activeSince().IsZero() }

// reportDialFault shows a cause in the status and the metrics, or withdraws it if it is nil.
func (p *peer) reportDialFault(cause *error) {
	p.dials.fault.Store(cause)
	p.metrics.NewConnectionsFailing(cause != nil)
}

func (p *peer) dialSucceeded() {
	c := &p.dials
	if !c.warnedAt.IsZero() {
		p.env.lg.Info("new connections to peer succeed again", p.env.idField(),
			slog.String("remote-peer-id", p.id.String()))
	}

	p.reportDialFault(nil)
	c.failures = 0
	c.warnedAt = time.Time{}
}

func (p *peer) dialFailed(err error) {
	c := &p.dials
	c.failures++
	if c.failures < dialFailuresToReport {
		return
	}

	p.reportDialFault(&err)
	if time.Since(c.warnedAt) < dialCheckInterval {
		return
	}

	// The message is that of rafthttp's prober, because operators search for it.
	c.warnedAt = time.Now()
	p.env.lg.Warn("prober detected unhealthy status", p.env.idField(),
		slog.String("remote-peer-id", p.id.String()),
		slog.String("impact", "a member that restarts may not return"),
		slog.Any("error", err))
}
