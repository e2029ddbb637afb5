package raftdv

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/engine"
)

// checksPerTimeout is how often within the control timeout the streams are
// looked at; maxWatch is the longest pause, after which a peer that has come
// back is used again.
const (
	checksPerTimeout = 4
	maxCheckInterval = 250 * time.Millisecond
)

// maxSilenceBeforeStall bounds how old a sign of life may be that a late loop accepts again.
const maxSilenceBeforeStall = 10 * time.Second

// A monitor periodically checks every peer's control stream for silence. Its goroutine, run, also
// drives the other periodic work: sampling the ports and updating the routes of HTTP requests.
type monitor struct {
	*env
	ports    *portSet
	peers    *peerSet
	requests *requestRouter
	router   *router
}

// run looks at the control streams: silence shuts udp, shm and verbs, longer
// silence ends the peer's activity. It also keeps the routes of HTTP requests current.
func (mo *monitor) run() {
	tick := time.NewTicker(min(mo.cfg.ControlTimeout/checksPerTimeout, maxCheckInterval))
	defer tick.Stop()
	for last := time.Now(); ; {
		select {
		case <-tick.C:
		case <-mo.requests.rerouted:
			mo.requests.updateRoutes()
			continue
		case <-mo.ctx.Done():
			return
		}
		now := time.Now()
		if now.Sub(last) > mo.cfg.ControlTimeout/2 {
			mo.lastStall.Set(now)
		}
		last = now
		for _, p := range mo.peers.all() {
			mo.check(p)
		}
		mo.router.samplePorts()
		mo.requests.updateRoutes()
		mo.metrics.Sample(time.Now())
	}
}

func (mo *monitor) check(p *peer) {
	heard := mo.ports.stream().stream.LastKeepAlive(p.member)
	if p.control.Relayed() {
		p.activate()
	} else {
		p.deactivateIfSilent(heard)
		if !heard.IsZero() && time.Since(heard) < p.control.Timeout() && p.control.Dialled() {
			p.activate()
		}
	}
	mo.router.gate(p, heard)
	p.control.Prove()
	p.retrySessions()
}

// heardWithin reports whether the control stream was heard within a
// timeout. If this member itself ran late, it may have had no chance to hear:
// the timeout then begins anew, and nobody is suspected.
func (p *peer) heardWithin(heard time.Time, timeout time.Duration) bool {
	if heard.IsZero() {
		return false
	}
	if late, ok := p.env.lastStall.Get(); ok && heard.Before(late) && late.Sub(heard) < maxSilenceBeforeStall {
		heard = late
	}
	return time.Since(heard) < timeout
}

// connected reports whether something comes on the control stream that this member dialled to
// the peer.
func (p *peer) connected() bool {
	return p.control.Dialled() && p.heardWithin(p.ports.stream().stream.LastKeepAlive(p.member), p.control.Timeout())
}

func (p *peer) activeSince() time.Time {
	p.mu.Lock()
	since := p.activeFrom
	p.mu.Unlock()
	if !since.IsZero() || p.env.cfg.RequireFabric {
		return since
	}
	return p.inner.ActiveSince(p.id)
}

// activate keeps the time since which the peer was heard over rafthttp, if it
// was: changing the fabric is no interruption.
func (p *peer) activate() {
	since := time.Now()
	if over := p.inner.ActiveSince(p.id); !over.IsZero() && over.Before(since) {
		since = over
	}
	p.mu.Lock()
	news := p.activeFrom.IsZero() && p.ctx.Err() == nil
	if news {
		p.activeFrom = since
		p.metrics.Active(true)
	}
	p.mu.Unlock()
	if news {
		p.publish(Event{Activity: &ActivityEvent{Active: true}})
	}
}

func (p *peer) deactivate(why error) {
	p.mu.Lock()
	was := p.activeFrom
	p.activeFrom = time.Time{}
	p.mu.Unlock()
	if !was.IsZero() {
		p.metrics.Active(false)
		p.publish(Event{Activity: &ActivityEvent{Reason: errorText(why)}})
		p.env.lg.Info("peer's transport is not heard any more", zap.String("remote-peer-id", p.id.String()),
			zap.Duration("was-heard-for", time.Since(was)), zap.Error(why))
	}
}

// deactivateIfSilent ends the peer's activity when its stream has been quiet for longer
// than rafthttp would wait for its own.
func (p *peer) deactivateIfSilent(heard time.Time) {
	if !heard.IsZero() && time.Since(heard) > rafthttp.ConnReadTimeout {
		p.deactivate(errors.New("nothing heard for " + rafthttp.ConnReadTimeout.String()))
	}
}

// contacts returns the times at which the ports last had contact with each peer.
func (s *peerSet) contacts() (all []engine.Sign) {
	for _, p := range s.all() {
		all = append(all, p.contact())
	}
	return all
}

// contact are what ports know of peers.
func (p *peer) contact() engine.Sign {
	since := func(at time.Time) time.Duration {
		if at.IsZero() {
			return 0
		}
		return max(at.Sub(p.env.started), 1)
	}
	s := engine.Sign{Peer: p.member, Route: int(p.route.Load())}
	for i, port := range p.ports.list {
		life, ok := port.port.(fabric.ContactReporter)
		if !ok {
			continue
		}
		s.Heard = max(s.Heard, since(life.LastHeard(p.member)))
		if i == s.Route {
			s.Owes = since(life.AckPendingSince(p.member))
		}
		if port.name == FabricRelay {
			continue
		}
		acked := since(life.LastAck(p.member))
		if s.Acked = max(s.Acked, acked); i != s.Route {
			s.AckedElse = max(s.AckedElse, acked)
		}
	}
	return s
}

// ActiveSince is the time since which the peer's transport loop has been
// heard without a break, zero if it is not heard now. A delivery ack does not
// count: it comes from the fabric.
func (t *Transport) ActiveSince(id types.ID) time.Time {
	p := t.peers.get(id)
	if p == nil {
		return time.Time{}
	}
	return p.activeSince()
}

// ActivePeers is the number of peers that are heard now.
func (t *Transport) ActivePeers() int {
	n := 0
	for _, p := range t.peers.all() {
		if !p.activeSince().IsZero() {
			n++
		}
	}
	return n
}

// silencePollInterval is how often Silent looks at the peers.
const silencePollInterval = 20 * time.Millisecond

// SilentPeers returns the peers that are inactive, or that are not heard within Config.ControlTimeout from
// now. It returns as soon as it has heard all others, or when ctx is done. A stock peer is judged by
// ActiveSince alone.
//
// A hung leader is replaced long before its connections time out and ActiveSince changes. A program
// that retries a configuration change should therefore use Silent to check that it keeps a quorum.
func (t *Transport) SilentPeers(ctx context.Context) (silent []types.ID) {
	ctx, cancel := context.WithTimeout(ctx, t.cfg.ControlTimeout)
	defer cancel()
	began := time.Since(t.started)
	tick := time.NewTicker(silencePollInterval)
	defer tick.Stop()
	for {
		silent = silent[:0]
		certain := true
		for _, s := range t.peers.contacts() {
			switch p := t.peers.get(types.ID(s.Peer)); {
			case p == nil:
			case p.activeSince().IsZero():
				silent = append(silent, p.id)
			case s.Heard < began && !p.isStock():
				silent, certain = append(silent, p.id), false
			}
		}
		if certain {
			return silent
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return silent
		}
	}
}
