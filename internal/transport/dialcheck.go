package transport

import (
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/base/timing"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/raftdv/status"
)

// Expired certificates, broken DNS and a closed firewall leave open connections intact, so the cluster works
// until a member restarts. rafthttp's prober reveals such faults, but runs only while rafthttp does. The dial
// check takes its place. Its result is only reported, and affects neither routes nor the member's health.
const (
	// dialCheckInterval is the time from a successful check to the next, and between repetitions of the warning.
	dialCheckInterval = 30 * time.Second
	// dialRecheckInterval applies otherwise, so that a fault is confirmed and its repair is noticed quickly. It
	// is also the least time between two checks, however often they are requested.
	dialRecheckInterval = 3 * time.Second
	// dialFailuresToReport is the number of checks in a row that must fail. A peer that is shutting down or a
	// certificate that is being replaced can fail fewer.
	dialFailuresToReport = 3
)

// A dialCheck holds the results of trying new connections to one peer.
type dialCheck struct {
	// fault is the cause that is being reported, or nil.
	fault atomic.Pointer[error]
	// concludedAt is when the latest check began that has succeeded or has reported a fault. Before the first
	// one, it is when the peer was added, which is no later than the dial of any open connection.
	concludedAt timing.Instant
	// requested is signaled by Transport.CheckConnections. Its capacity is 1.
	requested chan struct{}

	// The remaining fields are owned by checkDials.
	failures int       // since the last success
	warnedAt time.Time // zero if there has been no warning since the last success
}

// describe adds the result of the checks to the peer's status.
func (c *dialCheck) describe(s *status.Peer) {
	// checkDial sets the time after the fault, so the age never makes an old result look new.
	concludedAt, _ := c.concludedAt.Get()
	s.NewConnectionAge = new(float64(time.Since(concludedAt)) / float64(time.Millisecond))

	if fault := c.fault.Load(); fault != nil {
		s.NewConnectionError = (*fault).Error()
		s.OnlyAfterRestart = errors.Is(*fault, network.ErrTLSFiles)
	}
}

// CheckConnections makes the member try a new connection to each peer, at once or as soon as
// dialRecheckInterval has passed. It does not wait for the results, which State shows.
func (t *Transport) CheckConnections() {
	for _, p := range t.peers.all() {
		chans.Signal(p.dials.requested)
	}
}

// checkDials tries a new connection to the peer periodically and on request, until the peer is removed.
func (p *peer) checkDials() {
	wait := dialCheckInterval
	for {
		select {
		case <-time.After(wait):
		case <-p.dials.requested:
		case <-p.ctx.Done():
			return
		}

		wait = 0
		if p.checkDial() {
			wait = dialCheckInterval - dialRecheckInterval
		}
		if !chans.Await(p.ctx, time.After(dialRecheckInterval)) {
			return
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

	began := time.Now()
	err := p.links.TryDial(p.ctx)
	if err == nil {
		p.dialSucceeded()
	} else if p.ctx.Err() == nil && p.hasOpenConnection() {
		p.dialFailed(err)
	}

	if err == nil || p.dials.fault.Load() != nil {
		p.dials.concludedAt.Set(began)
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
			slog.String("remote-peer-id", p.member.String()))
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
		slog.String("remote-peer-id", p.member.String()),
		slog.String("impact", "a member that restarts may not return"),
		slog.Any("error", err))
}
