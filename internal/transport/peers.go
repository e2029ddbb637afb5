package transport

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/transport/bootstrap"
	"github.com/raftdv/dv/internal/transport/peerhttp"
	"github.com/raftdv/dv/ordered"
)

// A peerSet holds the transport's peers. Readers need no lock, because writers replace the whole
// list.
type peerSet struct {
	list    atomic.Pointer[[]*peer] // sorted by id
	mu      sync.Mutex              // serializes changes to list and guards the fields below
	removed removedPeers
	remotes []*peer // oldest first; see remotes.go
	stopped bool    // set by Stop
}

func (s *peerSet) all() []*peer {
	if list := s.list.Load(); list != nil {
		return *list
	}
	return nil
}

// get returns the peer with the given ID, or nil.
func (s *peerSet) get(id types.ID) *peer {
	for _, p := range s.all() { // Clusters are small, so a linear search is fast.
		if p.id == id {
			return p
		}
	}
	return nil
}

// replace applies change to a copy of the list and publishes the result. The caller must hold mu.
func (s *peerSet) replace(change func([]*peer) []*peer) {
	list := change(slices.Clone(s.all()))
	s.list.Store(&list)
}

func (s *peerSet) add(p *peer) {
	s.replace(func(list []*peer) []*peer {
		i, _ := slices.BinarySearchFunc(list, p.id, func(o *peer, id types.ID) int { return cmp.Compare(o.id, id) })
		return slices.Insert(list, i, p)
	})
}

func (s *peerSet) remove(p *peer) {
	s.replace(func(list []*peer) []*peer { return slices.DeleteFunc(list, func(o *peer) bool { return o == p }) })
}

// unlistRemote removes p from remotes, if it is there. The caller must hold mu.
func (s *peerSet) unlistRemote(p *peer) {
	s.remotes = slices.DeleteFunc(s.remotes, func(o *peer) bool { return o == p })
}

// AddPeer adds a peer with the given URLs, unless it already exists. Like rafthttp, it panics if a
// URL is invalid or the transport has been stopped.
func (t *Transport) AddPeer(id types.ID, us []string) {
	t.peers.mu.Lock()
	defer t.peers.mu.Unlock()
	if t.peers.stopped {
		panic("transport stopped")
	}
	p := t.peers.get(id)
	if p != nil && !p.control.IsRemote() {
		return
	}
	urls, err := types.NewURLs(us)
	if err != nil {
		t.lg.Panic("invalid peer URLs", zap.Strings("urls", us), zap.Error(err))
	}
	if p != nil {
		if slices.Equal(p.control.URLs(), urls.StringSlice()) {
			t.promoteRemote(p)
			return
		}
		t.dropRemote(p) // Whoever is at the other URL must not keep its connections.
	}
	t.trimRemotes(maxRemotes)
	if !t.cfg.RequireFabric {
		t.inner.AddPeer(id, us)
	}
	p = t.newPeer(id, urls)
	t.audit.SetPeer(p.member, us)
	t.addPeer(p)
}

// addPeer adds and starts a new peer. The caller must hold peers.mu.
func (t *Transport) addPeer(p *peer) {
	same := t.peers.removed.restore(p)
	t.driver.input(func(m *engine.Engine, now ordered.Instant) { m.AddPeer(now, p.member, same) })
	t.peers.add(p)
	for _, r := range t.ports.list {
		r.addPeer(p.member)
	}
	t.startPeer(p)
	t.membership.refreshSoon()
}

// newPeer returns a peer that has not started to dial.
func (t *Transport) newPeer(id types.ID, urls types.URLs) *peer {
	p := &peer{
		env:        &t.env,
		ports:      &t.ports,
		inner:      t.inner,
		id:         id,
		member:     fabric.MemberID(id),
		proposals:  make(chan *raftpb.Message, t.cfg.ProposalQueue),
		inboxes:    make([]inbox, len(t.ports.list)),
		downReason: make([]error, len(t.ports.list)),
	}
	p.control = t.local.NewPeer(id, urls, t.newControlHandler(p))
	p.ctx = p.control.Context()
	p.metrics = t.metrics.AddPeer(p.member, func() int { return p.control.State().Wire }, t.cfg.RequireFabric)
	p.requests = peerhttp.NewLink(p.ctx, peerhttp.Config{
		Peer:    p.member,
		Logger:  t.lg,
		Handler: &t.requests,
		Sent:    p.metrics.RequestSent,
	})
	p.route.Store(t.ports.lastResort())
	p.rafthttp.noFabricSince.Set(time.Now())
	return p
}

func (t *Transport) startPeer(p *peer) {
	p.metrics.Route(p.routeName())
	p.control.Start()
	// This goroutine calls raft, which may wait for a lock that the caller of RemovePeer holds.
	// Therefore only Stop waits for it, and RemovePeer does not.
	t.wg.Go(func() { t.stepper.runProposals(p) })
}

// AddRemote adds a member that is not a peer yet but can help this member to catch up. It is
// reached over the fallback only. Without a fallback, it becomes a peer with the restrictions that
// remotes.go describes. With Config.Frames it is ignored, because such a program adds every host
// itself.
func (t *Transport) AddRemote(id types.ID, us []string) {
	switch {
	case t.hasFallback:
		t.inner.AddRemote(id, us)
	case t.cfg.Frames == nil:
		t.addRemote(id, us)
	}
}

// RemovePeer removes a peer and drops the messages in flight to it.
func (t *Transport) RemovePeer(id types.ID) {
	t.peers.mu.Lock()
	defer t.peers.mu.Unlock()
	t.removePeer(id)
}

func (t *Transport) removePeer(id types.ID) {
	if p := t.peers.get(id); p != nil {
		t.disconnect(p)
		t.peers.removed.remember(p)
		t.audit.SetPeer(p.member, nil)
	}
	t.inner.RemovePeer(id)
}

// disconnect reverses addPeer. The caller must hold peers.mu.
func (t *Transport) disconnect(p *peer) {
	t.peers.remove(p)
	t.peers.unlistRemote(p)
	p.stop() // Stop first, because the peer's goroutines may still open sessions.
	for _, r := range t.ports.list {
		r.removePeer(p.member)
	}
	t.driver.input(func(m *engine.Engine, now ordered.Instant) { m.RemovePeer(now, p.member) })
	t.membership.refreshSoon()
}

// RemoveAllPeers removes every peer.
func (t *Transport) RemoveAllPeers() {
	t.peers.mu.Lock()
	defer t.peers.mu.Unlock()
	for _, p := range t.peers.all() {
		t.removePeer(p.id)
	}
}

// UpdatePeer changes a peer's URLs. It ignores unknown peers, and panics if a URL is invalid.
func (t *Transport) UpdatePeer(id types.ID, us []string) {
	t.peers.mu.Lock()
	defer t.peers.mu.Unlock()
	p := t.peers.get(id)
	if p == nil {
		return
	}
	urls, err := types.NewURLs(us)
	if err != nil {
		t.lg.Panic("invalid peer URLs", zap.Strings("urls", us), zap.Error(err))
	}
	t.audit.SetPeer(p.member, us)
	t.inner.UpdatePeer(id, us)
	p.updateURLs(urls)
}

// maxRemovedPeers limits how many removed peers are remembered.
const maxRemovedPeers = 64

// removedPeers remembers the authentication tokens of recently removed peers. After applying a
// snapshot, etcd removes all peers and adds them again. With new tokens, the member would reject
// each peer until both sides had redialed, and would mistake partitioned peers for peers that have
// not started.
type removedPeers struct {
	list []removedPeer // oldest first
}

type removedPeer struct {
	id     types.ID
	tokens bootstrap.Tokens
}

// remember saves the authentication tokens of p, which has just been removed.
func (f *removedPeers) remember(p *peer) {
	f.drop(p.id)
	if len(f.list) == maxRemovedPeers {
		f.list = slices.Delete(f.list, 0, 1)
	}
	f.list = append(f.list, removedPeer{p.id, p.control.Tokens()})
}

// restore gives a re-added peer the authentication tokens that remember saved, if any. It reports
// whether p had been removed and has the same URLs as before.
func (f *removedPeers) restore(p *peer) (same bool) {
	for _, was := range f.list {
		if was.id == p.id {
			same = p.control.Restore(was.tokens)
		}
	}
	f.drop(p.id)
	return same
}

func (f *removedPeers) has(id types.ID) bool {
	return slices.ContainsFunc(f.list, func(was removedPeer) bool { return was.id == id })
}

func (f *removedPeers) drop(id types.ID) {
	f.list = slices.DeleteFunc(f.list, func(was removedPeer) bool { return was.id == id })
}
