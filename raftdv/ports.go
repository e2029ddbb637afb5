package raftdv

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/stream"
	"github.com/raftdv/dv/internal/timing"
	"github.com/raftdv/dv/raftdv/internal/bootstrap"
	"github.com/raftdv/dv/raftdv/internal/metrics"
	"github.com/raftdv/dv/raftdv/internal/session"
)

// streamQueueFrames bounds the frames of one lane to one peer that wait for
// their ack; raft has up to 512 MsgApps under way, with many small ones after
// each other.
const streamQueueFrames = 1 << 16

// streamQueueBytes bounds the log entries among them: more would only be old when it leaves
// over a slow link.
const streamQueueBytes = 8 << 20

// rowInterval is how long members that a row says nothing to may wait for it:
// acks concern their leader alone, who gets them at once.
const rowInterval = time.Second

// relayAddress is what people are told of where relays are.
const relayAddress = "by members that reach both"

// fabricPort is this member's attachment to one fabric, by which it reaches all peers that have it too.
type fabricPort struct {
	recv    *receiver
	name    string
	index   int
	port    fabric.Port
	caps    fabric.Capabilities
	str     *stream.Port
	session session.Port
	err     error // why it could not be opened; then port is nil
	addr    string
}

func (r *fabricPort) addPeer(id fabric.MemberID) {
	if r.str != nil {
		r.str.AddPeer(id)
	}
}

func (r *fabricPort) removePeer(id fabric.MemberID) {
	switch {
	case r.str != nil:
		r.str.RemovePeer(id)
	case r.session != nil:
		r.session.Disconnect(id)
	}
}

// openPorts opens the configured fabrics. The stream is opened even if it is
// not listed, and must be there: its connections are the control streams of all
// others.
func (t *Transport) openPorts() error {
	names := slices.Clone(t.cfg.Fabrics)
	if !slices.Contains(names, FabricStream) {
		names = append(names, FabricStream)
	}
	if !t.cfg.NoRelays {
		names = append(names, FabricRelay)
	}
	usable := 0
	for i, name := range names {
		r := &fabricPort{name: name, index: i}
		r.err = t.openPort(r)
		t.ports = append(t.ports, r)
		if r.err != nil && (name == FabricStream || name == FabricRelay) {
			return r.err
		}
		if r.err != nil {
			t.lg.Warn("fabric cannot be used", zap.String("local-member-id", t.ID.String()), zap.String("fabric", name), zap.Error(r.err))
			continue
		}
		r.caps = r.port.Capabilities()
		if slices.Contains(t.cfg.Fabrics, name) {
			usable++
		}
		t.lg.Info("opened fabric", zap.String("local-member-id", t.ID.String()), zap.String("fabric", name), zap.String("address", r.addr))
	}
	if usable == 0 && t.cfg.RequireFabric {
		return fmt.Errorf("no fabric of %v can be used and rafthttp is not allowed: mend one, or allow the fall-back", t.cfg.Fabrics)
	}
	return nil
}

func (t *Transport) openPort(r *fabricPort) error {
	r.recv = &receiver{t: t, port: r}
	if r.name == FabricStream || r.name == FabricRelay {
		detached := t.streamEnded
		if r.name == FabricRelay {
			detached = t.relayEnded
		}
		str, err := t.openStream(r.recv, detached)
		if err == nil {
			r.str, r.port = str, str
			if r.name == FabricRelay {
				r.addr = relayAddress
			}
		}
		return err
	}
	s, err := t.openSessionPort(r.name, r.recv)
	if err == nil {
		r.session, r.port, r.addr = s, s, s.Address()
	}
	return err
}

func (t *Transport) openStream(h fabric.Handler, detached func(fabric.MemberID, stream.Direction, error)) (*stream.Port, error) {
	var queues [fabric.Lanes]stream.Queue
	for l := range queues {
		queues[l].Frames = streamQueueFrames
	}
	queues[fabric.LaneAppend].Bytes = streamQueueBytes
	return stream.New(stream.Config{
		Queues: queues, RowInterval: rowInterval,
		Self: t.member(), Incarnation: t.incarnation, TicketTimeout: t.cfg.AckTimeout,
		KeepAlive: bootstrap.KeepAlive(t.cfg.ControlTimeout), Detached: detached,
	}, h)
}

// streamEnded says why a control stream ended that this member dialled; the end
// of the others shows as a change of route.
func (t *Transport) streamEnded(id fabric.MemberID, d stream.Direction, why error) {
	if d == stream.Receiving && t.ctx.Err() == nil {
		if p := t.peer(types.ID(id)); p != nil {
			p.control.Ended(why)
		}
		t.lg.Info("lost control stream with peer", zap.String("local-member-id", t.ID.String()),
			zap.String("remote-peer-id", types.ID(id).String()), zap.Error(why))
	}
}

// relayEnded: a control stream by relays came to its end.
func (t *Transport) relayEnded(id fabric.MemberID, _ stream.Direction, why error) {
	if p := t.peer(types.ID(id)); p != nil && t.ctx.Err() == nil {
		p.control.LinkChanged()
		t.lg.Info("control stream by a relay ended", zap.String("local-member-id", t.ID.String()),
			zap.String("remote-peer-id", p.id.String()), zap.Error(why))
	}
}

func (t *Transport) closePorts() {
	for _, r := range t.ports {
		if r.port != nil {
			r.port.Close()
		}
	}
}

// stream is the port of the control streams. There always is one.
func (t *Transport) stream() *fabricPort {
	return t.ports[slices.IndexFunc(t.ports, func(r *fabricPort) bool { return r.name == FabricStream })]
}

// relayPort is nil without relays.
func (t *Transport) relayPort() *fabricPort {
	if r := t.ports[len(t.ports)-1]; r.name == FabricRelay && r.str != nil {
		return r
	}
	return nil
}

// setGates lets udp, shm and verbs be used only while the peer URLs answer, unless
// their addresses were given explicitly and are trusted.
func (t *Transport) setGates(id fabric.MemberID, answers bool) {
	for _, r := range t.ports {
		if r.session != nil {
			r.session.SetGate(id, answers || t.cfg.TrustFabric && r.session.Given())
		}
	}
}

func (t *Transport) openSessionPort(name string, h fabric.Handler) (session.Port, error) {
	cfg := session.Config{
		Self: t.member(), Incarnation: t.incarnation, TicketTimeout: t.cfg.AckTimeout, Spin: t.cfg.Spin, RowInterval: rowInterval, ShmDir: t.cfg.ShmDir,
		RDMA: t.cfg.RDMA, ListenUDP: t.cfg.ListenUDP, AdvertiseUDP: t.cfg.AdvertiseUDP, PeerListener: t.cfg.PeerListener, URLs: t.URLs, Lookup: t.cfg.lookup,
		UDPPriority: t.cfg.UDPPriority,
	}
	switch name {
	case FabricUDP:
		return session.OpenUDP(cfg, h)
	case FabricShm:
		return session.OpenShm(cfg, h)
	case FabricVerbs:
		return session.OpenVerbs(cfg, h)
	}
	return nil, fmt.Errorf("fabric %q is unknown: use any of %v", name, knownFabrics)
}

// offers are udp, shm and verbs that peers may use to reach this member.
func (t *Transport) offers() map[string]bootstrap.Offer {
	offers := map[string]bootstrap.Offer{}
	for _, r := range t.ports {
		if r.session != nil {
			offers[r.name] = r.session.Offer()
		}
	}
	return offers
}

// sessions is what the sessions of udp, shm and verbs with a peer are made of.
type sessions struct {
	mu   sync.Mutex // guards the fields below; a newer session must not be followed by an older one
	of   bootstrap.Agreed
	why  map[string]error // by fabric: why there is no session
	todo []*fabricPort    // those of why that are tried again

	again  timing.Instant
	wanted atomic.Bool  // connectSessions is going to look
	said   atomic.Value // string: see say
}

// wantSessions has connectSessions look. It does not wait: that may ask the name service, and who calls this has
// control streams to see to.
func (p *peer) wantSessions() {
	if p.sessions.wanted.CompareAndSwap(false, true) {
		p.control.Go(p.connectSessions)
	}
}

// connectSessions gives udp, shm and verbs their keys, when both control streams are there.
func (p *peer) connectSessions() {
	s := &p.sessions
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wanted.Store(false)
	agreed := p.control.Agreed()
	if agreed == (bootstrap.Agreed{}) {
		return
	}
	if agreed != s.of {
		s.of, s.todo, s.why = agreed, nil, map[string]error{}
		for _, r := range p.t.ports {
			if r.session != nil {
				s.todo = append(s.todo, r)
			}
		}
	}
	s.todo = slices.DeleteFunc(s.todo, func(r *fabricPort) bool {
		err := p.connectSession(r, agreed)
		if err != nil && errorText(s.why[r.name]) != err.Error() {
			p.noSession(r, err)
		}
		s.why[r.name] = err
		_, passing := errors.AsType[session.PassingError](err)
		return !passing
	})
	if len(s.todo) > 0 {
		s.again.Set(time.Now().Add(p.t.cfg.RetryInterval))
	}
	s.say(p.t.ports)
}

// say keeps for people why there is no session. It is called with mu held, which reason does not wait for: looking up
// a name takes its time.
func (s *sessions) say(ports []*fabricPort) {
	var faults []error
	for _, r := range ports {
		if err := s.why[r.name]; err != nil {
			faults = append(faults, fmt.Errorf("%s: %w", r.name, err))
		}
	}
	s.said.Store(errorText(errors.Join(faults...)))
}

func (s *sessions) reason() string {
	text, _ := s.said.Load().(string)
	return text
}

// retrySessions tries again what may have passed.
func (p *peer) retrySessions() {
	if p.sessions.again.Due(time.Now()) {
		p.wantSessions()
	}
}

func (p *peer) connectSession(r *fabricPort, agreed bootstrap.Agreed) error {
	s, err := agreed.Session(r.name)
	if err != nil {
		return err
	}
	return r.session.Connect(p.ctx, p.member, s)
}

// noSession tells why udp, shm or verbs is not used with a peer.
func (p *peer) noSession(r *fabricPort, why error) {
	say := p.t.lg.Warn
	if errors.Is(why, session.ErrElsewhere) {
		say = p.t.lg.Debug
	} else {
		p.metrics.Fallback(metrics.FallbackNoSession)
	}
	say("fabric cannot be used with this peer", zap.String("remote-peer-id", p.id.String()),
		zap.String("fabric", r.name), zap.Error(why))
}
