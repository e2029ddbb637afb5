package bootstrap

import (
	"bytes"
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
)

// Handler is told how a peer is connected, and asked what else is known of it. Its methods are
// called by several goroutines at once; Peer.Stop waits for them.
type Handler interface {
	// Met takes what a process of the peer says of itself, before the first frame that
	// comes from it or goes to it. It is called for one after the other.
	Met(Process)
	// Connected: there is a control stream, or it was proven, and what Peer.Agreed returns may
	// have changed. heard: it is a new one that this member dialled.
	Connected(heard bool)
	// Answers: somebody answers under one of the peer's present URLs, with this transport
	// or without it.
	Answers()
	// Failed is told of each dial that failed while no control stream was left. nobody: no
	// process is there, nor anything that is connected to this member.
	Failed(err error, nobody bool)
	// Died: the process that had answered has ended. It is told once.
	Died()
	// Link returns what views and fabrics know of the link with the peer.
	Link() Link
	// Relays returns whether the link with the peer works both ways, and the members that
	// reach it otherwise, best first.
	Relays() (direct bool, relays []fabric.MemberID)
}

// Process is what a process of a peer says of itself.
type Process struct {
	Incarnation uint64
	Features    Feature
	// Answered: it was reached under the peer's URL, by a relay or not. Anybody can dial
	// here in the peer's name.
	Answered bool
	// Newest is the peer's newest incarnation: this one, unless a newer process is connected
	// or has dialled here.
	Newest uint64
	// Disowned: somebody has dialled here as a newer process, which is not there. What is known
	// of that is not the peer's.
	Disowned bool
}

// Peer is how this member and another one are connected by control streams. All methods may be
// called concurrently.
type Peer struct {
	l       *Local
	id      types.ID
	h       Handler
	lg      *zap.Logger
	urls    urlPicker
	redial  chan struct{}  // the peer dialled: it has this transport now; or it has other URLs
	refused rate.Sometimes // log lines about its dials, which come ten times a second
	paused  atomic.Bool
	proving atomic.Bool
	doubt   doubt
	relay   relay

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	meeting sync.Mutex // held around Handler.Met

	mu       sync.Mutex // guards the fields below
	stopped  bool
	token    []byte      // what this member gives out when it dials the peer
	moving   bool        // Update has replaced token, and the peer has not received it yet
	theirs   issuedToken // what the peer gave to this member
	features Feature     // of the peer's newest hello
	newest   uint64      // incarnation that the peer told
	vouched  uint64      // newest one that answered under the peer's URL, or showed the token
	in, out  *controlStream
	dialErr  string
	dialling *dialling     // nil: none
	hungFor  time.Duration // what the last dials had that hung; 0: none did
}

// NewPeer returns a peer that is dialled from Start on.
func (l *Local) NewPeer(id types.ID, urls types.URLs, h Handler) *Peer {
	p := &Peer{
		l: l, id: id, h: h, lg: l.lg.With(zap.String("remote-peer-id", id.String())),
		redial: make(chan struct{}, 1), refused: rate.Sometimes{Interval: refuseLogEvery}, token: randomBytes(tokenLen),
	}
	p.relay.changed = make(chan struct{}, 1)
	p.urls.update(urls)
	p.ctx, p.cancel = context.WithCancel(l.ctx)
	return p
}

// Context ends with Stop.
func (p *Peer) Context() context.Context { return p.ctx }

// Start begins to dial the peer, and to take its dials.
func (p *Peer) Start() {
	p.l.mu.Lock()
	p.l.peers[p.id] = p
	p.l.mu.Unlock()
	p.wg.Go(p.dialLoop)
	if p.l.cfg.Relay != nil {
		p.wg.Go(p.relayLoop)
	}
}

// Stop ends what is being made for the peer, and the connections that this member keeps from
// it and to it, and waits for that. Its control streams end with its ports.
func (p *Peer) Stop() {
	p.l.mu.Lock()
	if p.l.peers[p.id] == p {
		delete(p.l.peers, p.id)
	}
	p.l.mu.Unlock()
	p.mu.Lock()
	p.stopped = true
	p.mu.Unlock()
	p.cancel()
	p.l.tunnels.cut(p.id)
	p.wg.Wait()
}

// enter is for others' goroutines that open something for the peer: Stop waits until they call
// wg.Done. Once it was stopped there is nothing to be opened.
func (p *Peer) enter() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.stopped {
		p.wg.Add(1)
	}
	return !p.stopped
}

// Go runs f unless the peer was stopped, and reports whether it does. Stop waits for it.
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

// Pause ends the connections that this member keeps from the peer and to it, and has none made
// while it is on.
func (p *Peer) Pause(on bool) {
	p.paused.Store(on)
	if on {
		p.l.tunnels.cut(p.id)
	}
}

// Update gives the peer other URLs. Whatever was agreed over a former one goes on until the peer
// answers under one of the new ones, and is then made anew there: a peer that gets URLs of TLS
// instead of clear, for example, is mostly restarted after that.
//
// If the peer loses a URL, the token is replaced at once. Whoever has that address now, or could
// read the traffic to it, can no longer prove to be the peer.
func (p *Peer) Update(urls types.URLs) {
	kept := urls.StringSlice()
	p.mu.Lock()
	if slices.ContainsFunc(p.urls.all(), func(u string) bool { return !slices.Contains(kept, u) }) {
		p.token, p.moving, p.vouched = randomBytes(tokenLen), true, 0
	}
	p.urls.update(urls)
	if p.dialling != nil { // it must not carry the new token to a former URL
		p.dialling.cancel(errMoved)
	}
	p.mu.Unlock()
	p.LinkChanged()
	signal(p.redial)
}

// URLs are those that the peer has now.
func (p *Peer) URLs() []string { return p.urls.all() }

// LinkChanged: Handler.Link would say something else than before.
func (p *Peer) LinkChanged() { signal(p.relay.changed) }

// signal wakes whoever waits for c, which holds one.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Tokens are what a member and a peer gave to each other. They outlive a Peer that is stopped
// and made anew.
type Tokens struct {
	urls   []string
	ours   []byte
	theirs issuedToken
	moving bool
}

// Tokens returns what Restore takes.
func (p *Peer) Tokens() Tokens {
	p.mu.Lock()
	defer p.mu.Unlock()
	return Tokens{p.urls.all(), p.token, p.theirs, p.moving}
}

// Restore gives the peer, which was not started yet, the tokens that it had, if it has the URLs
// that it had: a token shows that somebody was reached there.
func (p *Peer) Restore(was Tokens) bool {
	if !slices.Equal(was.urls, p.urls.all()) {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.token, p.theirs, p.moving = was.ours, was.theirs, was.moving
	return true
}

// Vouch returns what shows the peer that something is from this member, nil while it has
// given this member no token. purpose tells one use from others.
func (p *Peer) Vouch(purpose string) []byte {
	p.mu.Lock()
	t := p.theirs
	p.mu.Unlock()
	if t.token == nil {
		return nil
	}
	return proof(t.token, uint64(p.l.cfg.ID), uint64(p.id), p.l.cfg.Incarnation, t.incarnation, []byte(purpose))
}

// Vouched returns what Vouch gives the process that answered this member last, nil if it has
// no FeatureVouches.
func (p *Peer) Vouched(purpose string) []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.in == nil || p.in.theirs.Features&FeatureVouches == 0 {
		return nil
	}
	return proof(p.in.token, uint64(p.id), uint64(p.l.cfg.ID), p.in.theirs.Incarnation, p.l.cfg.Incarnation, []byte(purpose))
}

// met takes what the peer says of itself. answered: it was reached under its URL.
func (p *Peer) met(h *hello, answered bool) {
	p.meeting.Lock()
	defer p.meeting.Unlock()
	p.mu.Lock()
	m := Process{Incarnation: h.Incarnation, Features: h.Features, Answered: answered}
	p.features, p.newest = h.Features, max(p.newest, h.Incarnation)
	if answered {
		m.Disowned = p.disown(h.Incarnation)
	}
	m.Newest = p.newest
	p.mu.Unlock()
	p.h.Met(m)
}

// disown forgets a newer process of the peer than the one that has just answered under its
// URL, unless that is still connected and has shown that it was reached there: whoever dials can say a number, by way
// of others as well, and the token that it gave may be that of a former peer. And a process that said too high a
// number of itself ends. mu is held.
func (p *Peer) disown(answered uint64) bool {
	if max(p.newest, p.theirs.incarnation) <= answered || p.vouched > answered && p.isConnected(p.vouched) {
		return false
	}
	p.newest, p.vouched = answered, min(p.vouched, answered)
	if p.theirs.incarnation > answered {
		p.theirs = issuedToken{}
	}
	return true
}

// isConnected reports whether a process that has shown itself is connected; mu is held.
func (p *Peer) isConnected(incarnation uint64) bool {
	return p.in.isOpen() && p.in.theirs.Incarnation == incarnation || p.out.isOpen() && p.out.proven && p.out.theirs.Incarnation == incarnation
}

// hears takes a control stream that this member dialled: what the peer sends comes in on it.
func (p *Peer) hears(s *controlStream) error {
	p.met(s.theirs, true)
	if err := s.receive(p.l.cfg.Stream); err != nil {
		return err
	}
	p.mu.Lock()
	moved := p.moving && bytes.Equal(s.token, p.token)
	p.moving = p.moving && !moved
	p.in, p.dialErr = s, ""
	p.vouched = max(p.vouched, s.theirs.Incarnation)
	p.mu.Unlock()
	if moved {
		p.l.tunnels.cut(p.id) // they were granted for the former token, or lead to a former URL
	}
	p.h.Connected(true)
	p.lg.Info("established control stream with peer", zap.Uint64("remote-incarnation", s.theirs.Incarnation),
		zap.Int("wire-version", s.theirs.wireVersion()), zap.Bool("tls", s.sealed))
	return nil
}

// isHeard takes a control stream that the peer dialled.
func (p *Peer) isHeard(s *controlStream, buffered []byte) error {
	p.limitDial()
	signal(p.redial)
	p.met(s.theirs, false)
	if err := s.send(p.l.cfg.Stream, buffered); err != nil {
		return err
	}
	p.keep(s)
	p.h.Connected(false)
	p.Prove()
	return nil
}

// keep has a control stream that the peer dialled be the one in use. Its token may have been refused before, for that of
// somebody who said a higher incarnation, and was disowned since.
func (p *Peer) keep(s *controlStream) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.out = s
	if s.proven {
		p.vouched = max(p.vouched, s.theirs.Incarnation)
	}
	p.takeToken(s.theirs)
}

// keepToken takes the token that a dialler gives to this member. It expects proofs of it as soon as it is answered.
func (p *Peer) keepToken(theirs *hello) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.takeToken(theirs)
}

func (p *Peer) takeToken(theirs *hello) {
	if len(theirs.Token) == tokenLen && theirs.Incarnation >= p.theirs.incarnation {
		p.theirs = issuedToken{theirs.Token, theirs.Incarnation}
	}
}

// Dialled reports whether the connection that this member dialled lives.
func (p *Peer) Dialled() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.in.isOpen()
}

// Ended is told by the port of control streams why the one that this member dialled has ended,
// before that shows otherwise.
func (p *Peer) Ended(why error) {
	if isClosed(why) {
		p.doubt.closed.Store(true)
	}
}

// proven: our frames flow to somebody who showed the token.
func (p *Peer) proven() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.out.isOpen() && p.out.proven
}

// calls: the connection that the peer dialled lives, or others reach it: whatever refuses this
// member's dials, it is not the end of the peer's process.
func (p *Peer) calls() bool {
	p.mu.Lock()
	here := p.out.isOpen()
	p.mu.Unlock()
	return here || p.Relayed()
}

// noteDialError reports whether the reason is another one than before, so that
// a peer that stays away is logged once.
func (p *Peer) noteDialError(err error) (changed bool) {
	reason := err.Error()
	if op, ok := errors.AsType[*net.OpError](err); ok {
		reason = op.Err.Error() // without the local port, which changes
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	changed = p.dialErr != reason
	p.dialErr = reason
	return changed
}

// State is for people.
type State struct {
	// Wire is the version that both speak, 0 if the peer has not answered.
	Wire int
	// Proven: who receives this member's frames showed that it was reached under the peer's URL.
	Proven bool
	// TLS reports whether both control streams run over TLS.
	TLS bool
	// DialError is why there is no control stream to the peer's URL, "" if there is one.
	DialError string
	// Relay is who connects the two members, 0 if nobody does, and RelayError why the last relay
	// could not be had.
	Relay      types.ID
	RelayError error
}

// State returns how the peer is connected now.
func (p *Peer) State() (s State) {
	s.Proven = p.proven()
	p.relay.mu.Lock()
	if p.relay.stream.isOpen() {
		s.Relay = p.relay.stream.via
	}
	s.RelayError = p.relay.err
	p.relay.mu.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	s.DialError = p.dialErr
	if p.in != nil {
		s.Wire, s.TLS = p.in.theirs.wireVersion(), p.in.sealed && (p.out == nil || p.out.sealed)
	}
	return s
}

func (p *Peer) member() fabric.MemberID { return fabric.MemberID(p.id) }
