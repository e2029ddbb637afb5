package bootstrap

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
)

// A Handler receives the connection events of a peer and reports the state of the link to it. Its
// methods are called concurrently, and Peer.Stop waits for them to return.
type Handler interface {
	// Handshake reports the identity and features that a process of the peer announced, before any
	// frame is exchanged on the new connection. Calls to Handshake are serialized.
	Handshake(Process)
	// Connected reports that a control stream was established or authenticated, so the result of
	// Peer.Agreed may have changed. dialed is true for a new stream that this member dialed.
	Connected(dialed bool)
	// Responded reports that a server responded at one of the peer's current URLs, with or without
	// a compatible mesh.
	Responded()
	// Failed reports a dial that failed while no control stream to the peer's URL was open.
	// noProcess is true if no process serves that URL and the peer is not connected in any other
	// way.
	Failed(err error, noProcess bool)
	// Died reports that the process that last responded has exited. It is called once per process.
	Died()
	// Link returns the router's current assessment of whether the peer is reachable directly or
	// needs a relay.
	Link() Link
	// Relays reports whether the direct link to the peer works in both directions, and lists the
	// members that can relay to the peer, best first.
	Relays() (direct bool, relays []fabric.MemberID)
}

// A Process describes one incarnation of a peer, as it announced itself in a handshake.
type Process struct {
	Incarnation uint64
	// Features is zero unless Proven is true.
	Features uint64
	// Proven is true if the process has answered, or has proved in its dial that it owns the peer's URL.
	// Otherwise Incarnation only tells who claims to receive this member's frames.
	Proven bool
	// Answered is true if the process responded at the peer's URL, directly or through a relay.
	// Otherwise it dialed this member, which any client can do in the peer's name.
	Answered bool
	// Newest is the peer's newest incarnation. It equals Incarnation unless a newer process is
	// connected or has dialed this member.
	Newest uint64
	// Disowned is true if an earlier dialer with a higher incarnation turned out to be an impostor
	// or to have exited. The handler must discard any state from that dialer.
	Disowned bool
}

// A Peer manages the control streams between this member and one other member. It is safe for
// concurrent use.
type Peer struct {
	l              *Local
	id             fabric.MemberID
	h              Handler
	lg             *slog.Logger
	urls           urlPicker
	redial         chan struct{} // signaled when the peer dials this member, its URLs change, or its stream is silent
	connected      chan struct{} // signaled when a direct control stream is established
	refused        refusalLog
	paused         atomic.Bool
	provisional    atomic.Bool
	authenticating atomic.Bool
	probe          livenessProbe
	relay          relay
	standby        *standby // nil with Config.Dial, whose connections may not depend on DNS or certificates

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	// attachMu serializes the attachment and authentication of streams, and thus the calls of
	// Handler.Handshake. It is acquired before mu and relay.mu.
	attachMu sync.Mutex

	mu      sync.Mutex // guards the fields below
	stopped bool

	token  []byte      // sent to the peer's URL; the peer authenticates its dials with it
	moving bool        // the peer's URLs have changed, and the peer has not yet received the new token
	theirs issuedToken // received from the peer; this member authenticates its dials with it

	greeted  bool   // the peer has sent a hello, and has not since responded without a mesh
	newest   uint64 // highest incarnation that the peer has announced
	verified uint64 // highest incarnation that responded at the peer's URL or authenticated its dial

	in  *controlStream // dialed by this member; carries the peer's frames
	out *controlStream // dialed by the peer; carries this member's frames

	dialErr string
	pending *pendingDial  // nil if no dial is pending
	hungFor time.Duration // the timeout after which the last unanswered dial was canceled, or 0
}

// NewPeer returns a new peer. The peer is not dialed until Start is called.
func (l *Local) NewPeer(id fabric.MemberID, urls URLs, h Handler) *Peer {
	p := &Peer{
		l:         l,
		id:        id,
		h:         h,
		lg:        l.lg.With(slog.String("remote-peer-id", id.String())),
		redial:    make(chan struct{}, 1),
		connected: make(chan struct{}, 1),
		token:     randomBytes(tokenLen),
	}
	if l.cfg.Dial == nil {
		p.standby = newStandby(l.dialer)
	}
	p.relay.changed = make(chan struct{}, 1)
	p.urls.update(urls)
	p.ctx, p.cancel = context.WithCancel(l.ctx)
	return p
}

// Context returns a context that is canceled by Stop.
func (p *Peer) Context() context.Context { return p.ctx }

// Start starts dialing the peer and accepting its connections.
func (p *Peer) Start() {
	p.l.mu.Lock()
	p.l.peers[p.id] = p
	p.l.mu.Unlock()

	p.wg.Go(p.dialLoop)
	if p.standby != nil {
		p.wg.Go(p.standbyLoop)
	}
	if p.l.cfg.Relay != nil {
		p.wg.Go(p.relayLoop)
	}
	if p.l.cfg.Bulk != nil {
		p.wg.Go(p.bulkLoop)
	}
}

// Stop cancels pending dials, closes the connections that this member relays from or to the peer,
// and waits for the peer's goroutines. Established control streams close when their ports are
// closed.
func (p *Peer) Stop() {
	p.l.mu.Lock()
	if p.l.peers[p.id] == p {
		delete(p.l.peers, p.id)
	}
	p.l.mu.Unlock()

	// From here on, enter adds nothing to the wait group.
	p.mu.Lock()
	p.stopped = true
	p.mu.Unlock()

	p.cancel()
	p.l.relayConns.cut(p.id)
	p.wg.Wait()
}

// enter registers the calling goroutine with p.wg, so that Stop waits until it calls p.wg.Done. If
// the peer is already stopped, enter returns false, and the caller must not open anything.
func (p *Peer) enter() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.stopped {
		p.wg.Add(1)
	}
	return !p.stopped
}

// Go runs f in a goroutine that Stop waits for. If the peer is already stopped, Go returns false
// without running f.
func (p *Peer) Go(f func()) bool {
	if !p.enter() {
		return false
	}

	go func() {
		defer p.wg.Done()
		f()
	}()
	return true
}

// Pause disables or re-enables relaying for the peer. Pausing closes the connections that this
// member relays from or to the peer, and prevents new ones.
func (p *Peer) Pause(on bool) {
	p.paused.Store(on)
	if on {
		p.l.relayConns.cut(p.id)
	}
}

// SetProvisional records whether the peer is known only from its own dial. Such a peer cannot
// request relay connections, and is not believed if it reports that this member was removed.
func (p *Peer) SetProvisional(on bool) { p.provisional.Store(on) }

// Provisional returns the value last passed to SetProvisional, or false.
func (p *Peer) Provisional() bool { return p.provisional.Load() }

// Update replaces the peer's URLs. Connections and keys from a former URL remain in use until the
// peer responds at a new URL, because an operator usually restarts the peer only afterwards, for
// example when enabling TLS.
//
// If a URL is removed, the token is replaced immediately, so that the new owner of that address, or
// an eavesdropper on its traffic, cannot authenticate as the peer.
func (p *Peer) Update(urls URLs) {
	kept := urls.Strings()
	removed := func(u string) bool { return !slices.Contains(kept, u) }

	p.mu.Lock()
	if slices.ContainsFunc(p.urls.all(), removed) {
		p.token = randomBytes(tokenLen)
		p.moving = true
		p.verified = 0
	}
	p.urls.update(urls)
	if p.pending != nil { // the pending dial must not send the new token to a former URL
		p.pending.cancel(errMoved)
	}
	p.mu.Unlock()

	p.LinkChanged()
	chans.Signal(p.redial)
}

// URLs returns the peer's current URLs.
func (p *Peer) URLs() []string { return p.urls.all() }

// LinkChanged notifies the peer that the result of Handler.Link has changed.
func (p *Peer) LinkChanged() { chans.Signal(p.relay.changed) }

// Tokens holds the authentication secrets that a member and a peer have exchanged, so that they can
// be carried over when a Peer is stopped and recreated.
type Tokens struct {
	urls   []string
	ours   []byte
	theirs issuedToken
	moving bool
}

// Tokens returns the current tokens, for use with Restore.
func (p *Peer) Tokens() Tokens {
	p.mu.Lock()
	defer p.mu.Unlock()
	return Tokens{urls: p.urls.all(), ours: p.token, theirs: p.theirs, moving: p.moving}
}

// Restore installs previously saved tokens, and must be called before Start. It returns false and
// does nothing if the peer's URLs have changed, because a token only proves ownership of the URLs
// that it was sent to.
func (p *Peer) Restore(was Tokens) bool {
	if !slices.Equal(was.urls, p.urls.all()) {
		return false
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.token = was.ours
	p.theirs = was.theirs
	p.moving = was.moving
	return true
}

// Proof returns a value that proves to the peer that a request comes from this member, or nil if
// the peer has not issued a token yet. Different purposes yield different proofs.
func (p *Peer) Proof(purpose string) []byte {
	p.mu.Lock()
	t := p.theirs
	p.mu.Unlock()

	if t.token == nil {
		return nil
	}
	return proof(t.token, uint64(p.l.cfg.ID), uint64(p.id), p.l.cfg.Incarnation, t.incarnation, []byte(purpose))
}

// ExpectedProof returns the value that an authentic request from the peer carries, that is, what
// Proof returns in the peer process that last responded to a dial. It returns nil if there is no
// such process.
func (p *Peer) ExpectedProof(purpose string) []byte {
	p.mu.Lock()
	defer p.mu.Unlock()

	s := p.in
	if s == nil {
		return nil
	}
	return proof(s.token, uint64(p.id), uint64(p.l.cfg.ID), s.theirs.Incarnation, p.l.cfg.Incarnation, []byte(purpose))
}

// recordHello records the peer's handshake message on s and passes it to the handler. answered is true
// if the message is a response from the peer's URL, and false if it came with an incoming dial.
// p.attachMu must be held.
func (p *Peer) recordHello(s *controlStream, answered bool) {
	h := s.theirs
	m := Process{Incarnation: h.Incarnation, Answered: answered}

	p.mu.Lock()
	// The delayed dial of a process that has been replaced still has a valid proof.
	m.Proven = answered || (s.authenticated && h.Incarnation >= p.verified)
	if m.Proven {
		m.Features = h.Features
	}

	p.greeted = true
	p.newest = max(p.newest, h.Incarnation)
	if answered {
		m.Disowned = p.disown(h.Incarnation)
	}
	m.Newest = p.newest
	p.mu.Unlock()

	p.h.Handshake(m)
}

// disown discards any incarnation higher than the one that just responded at the peer's URL, and
// reports whether it did. A higher incarnation is kept only if it is authenticated and still
// connected. This is necessary because a dialer can claim any incarnation, even through a relay,
// and because a process that really had too high an incarnation may have exited. The token of a
// discarded incarnation is dropped too. p.mu must be held.
func (p *Peer) disown(answered uint64) bool {
	if max(p.newest, p.theirs.incarnation) <= answered {
		return false
	}
	if p.verified > answered && p.isConnected(p.verified) {
		return false
	}

	p.newest = answered
	p.verified = min(p.verified, answered)
	if p.theirs.incarnation > answered {
		p.theirs = issuedToken{}
	}
	return true
}

// isConnected reports whether the given incarnation has an open, authenticated stream. p.mu must be
// held.
func (p *Peer) isConnected(incarnation uint64) bool {
	dialed := p.in.isOpen() && p.in.theirs.Incarnation == incarnation
	accepted := p.out.isOpen() && p.out.authenticated && p.out.theirs.Incarnation == incarnation
	return dialed || accepted
}

// attachInbound installs a control stream that this member dialed, on which the peer's frames
// arrive.
func (p *Peer) attachInbound(s *controlStream) error {
	// The handler must know the process before its first frame arrives.
	p.attachMu.Lock()
	p.recordHello(s, true)
	if err := s.receive(p.l.cfg.Stream); err != nil {
		p.attachMu.Unlock()
		return err
	}

	p.mu.Lock()
	moved := p.moving && bytes.Equal(s.token, p.token)
	if moved {
		p.moving = false
	}
	p.in = s
	p.dialErr = ""
	p.verified = max(p.verified, s.theirs.Incarnation)
	p.mu.Unlock()
	p.attachMu.Unlock()

	if moved {
		// Close the relayed connections, because they were authorized with the old token or lead to
		// a former URL.
		p.l.relayConns.cut(p.id)
	}

	chans.Signal(p.connected)
	p.h.Connected(true)
	p.lg.Info("established control stream with peer", slog.Uint64("remote-incarnation", s.theirs.Incarnation),
		slog.Int("wire-version", s.theirs.wireVersion()), slog.Bool("tls", s.encrypted))
	return nil
}

var errOvertaken = errors.New("the peer has meanwhile connected in another way")

// needsProof reports whether a dial in the name of the given incarnation must be refused unless it has a
// proof. Anybody can dial in the peer's name, and must not displace the peer itself.
func (p *Peer) needsProof(incarnation uint64) bool {
	// Only the next answer from the peer's URL corrects a false incarnation, and there may be none for as
	// long as a stream from that URL stays open.
	contradicts := func(s *controlStream) bool { return s.isOpen() && s.theirs.Incarnation != incarnation }

	// A silent stream may be left over from a host that has lost its power.
	direct, relayed := p.inbound()
	answersDirectly := contradicts(direct) && !p.isSilent(direct)
	answersByRelay := contradicts(relayed) && !p.relayIsSilent(relayed)
	return p.authenticated() || answersDirectly || answersByRelay
}

// inbound returns the streams that this member has dialed. Either may be nil.
func (p *Peer) inbound() (direct, relayed *controlStream) {
	p.relay.mu.Lock()
	relayed = p.relay.stream
	p.relay.mu.Unlock()

	p.mu.Lock()
	defer p.mu.Unlock()
	return p.in, relayed
}

// acceptDial records the hello of a stream that the peer has dialed, or closes that stream and returns an
// error. p.attachMu must be held.
func (p *Peer) acceptDial(s *controlStream) error {
	if !s.authenticated {
		// The dial has passed this check before, but the dialer can delay its handshake for seconds.
		if p.needsProof(s.theirs.Incarnation) {
			s.conn.Close()
			return errOvertaken
		}

		// If a silent stream recovered, no new answer would correct a false incarnation.
		direct, relayed := p.inbound()
		for _, in := range []*controlStream{direct, relayed} {
			if in.isOpen() && in.theirs.Incarnation < s.theirs.Incarnation {
				in.conn.Close()
			}
		}
	}

	p.recordHello(s, false)
	return nil
}

// attachOutbound installs a control stream that the peer dialed, on which this member sends frames.
func (p *Peer) attachOutbound(s *controlStream, buffered []byte) error {
	// The peer is evidently running, so this member's own dial should not wait any longer.
	p.limitDial()
	chans.Signal(p.redial)

	if err := p.replaceOutbound(s, buffered); err != nil {
		return err
	}

	chans.Signal(p.connected)
	p.h.Connected(false)
	p.Authenticate()
	return nil
}

// replaceOutbound gives s to the stream port and records it, in one step. After concurrent dials, the
// session keys could otherwise derive from a stream that the port has closed. It closes s on error.
func (p *Peer) replaceOutbound(s *controlStream, buffered []byte) error {
	p.attachMu.Lock()
	defer p.attachMu.Unlock()

	if err := p.acceptDial(s); err != nil {
		return err
	}
	if err := s.send(p.l.cfg.Stream, buffered); err != nil {
		return err
	}
	p.setOutbound(s)
	return nil
}

// setOutbound makes s the stream on which this member sends frames. It also stores the
// authentication token that came with s. That token may have been ignored at first because of an
// impostor with a higher incarnation, which has since been discarded.
func (p *Peer) setOutbound(s *controlStream) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.out = s
	if s.authenticated {
		p.verified = max(p.verified, s.theirs.Incarnation)
	}
	p.takeToken(s.theirs)
}

// keepToken stores the authentication token from an incoming dial. It must be called before the
// response is sent, because from then on the dialer expects this member to authenticate with that
// token.
func (p *Peer) keepToken(theirs *hello) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.takeToken(theirs)
}

// takeToken stores the token of a hello, unless a newer process has issued one. p.mu must be held.
func (p *Peer) takeToken(theirs *hello) {
	if len(theirs.Token) == tokenLen && theirs.Incarnation >= p.theirs.incarnation {
		p.theirs = issuedToken{token: theirs.Token, incarnation: theirs.Incarnation}
	}
}

// dropToken discards the token after the peer has rejected a proof. An impostor may have delivered it, and
// every further dial would fail too. The token of the peer's authenticated stream, if any, takes its place.
func (p *Peer) dropToken() {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.theirs = issuedToken{}
	if p.out.isOpen() && p.out.authenticated {
		p.takeToken(p.out.theirs)
	}
}

// Dialed reports whether the control stream that this member dialed is open.
func (p *Peer) Dialed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.in.isOpen()
}

// Ended records why the control stream that this member dialed has ended. The stream port calls it
// before it closes the stream's done channel.
func (p *Peer) Ended(why error) {
	if isClosed(why) {
		p.probe.closed.Store(true)
	}
}

// authenticated reports whether this member's frames go to a process that has proved that it owns
// the peer's URL.
func (p *Peer) authenticated() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.out.isOpen() && p.out.authenticated
}

// connectedOtherwise reports whether the peer is still connected in another way: through a
// connection that the peer dialed, or through a relay. A failed dial then does not mean that the
// peer died.
func (p *Peer) connectedOtherwise() bool {
	p.mu.Lock()
	here := p.out.isOpen()
	p.mu.Unlock()

	return here || p.Relayed()
}

// noteDialError records err and reports whether it differs from the previous error, so that an
// absent peer is logged only once.
func (p *Peer) noteDialError(err error) (changed bool) {
	reason := err.Error()
	if op, ok := errors.AsType[*net.OpError](err); ok {
		reason = op.Err.Error() // omit the local port, which differs for every dial
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	changed = p.dialErr != reason
	p.dialErr = reason
	return changed
}

// State describes the connection to a peer, for status reports.
type State struct {
	// Incarnation is the highest that the peer has announced.
	Incarnation uint64
	// Wire is the negotiated wire version, or 0 if the peer has not responded.
	Wire int
	// Authenticated is true if the receiver of this member's frames has proved that it owns the
	// peer's URL.
	Authenticated bool
	// TLS reports whether both control streams run over TLS.
	TLS bool
	// DialError explains why there is no control stream to the peer's URL. It is empty if there is
	// one.
	DialError string
	// Relay is the member that relays between the two, or 0. RelayError is the error of the last
	// attempt to connect through a relay.
	Relay      fabric.MemberID
	RelayError error
}

// State returns the current state of the connection to the peer.
func (p *Peer) State() (s State) {
	s.Authenticated = p.authenticated()

	p.relay.mu.Lock()
	if p.relay.stream.isOpen() {
		s.Relay = p.relay.stream.via
	}
	s.RelayError = p.relay.err
	p.relay.mu.Unlock()

	p.mu.Lock()
	defer p.mu.Unlock()
	s.Incarnation = p.newest
	s.DialError = p.dialErr
	if p.in != nil {
		s.Wire = p.in.theirs.wireVersion()
		s.TLS = p.in.encrypted && (p.out == nil || p.out.encrypted)
	}
	return s
}
