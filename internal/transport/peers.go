package transport

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/transport/peerhttp"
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
	s.replace(func(list []*peer) []*peer {
		return slices.DeleteFunc(list, func(o *peer) bool { return o == p })
	})
}

// unlistRemote removes p from remotes, if it is there. The caller must hold mu.
func (s *peerSet) unlistRemote(p *peer) {
	s.remotes = slices.DeleteFunc(s.remotes, func(o *peer) bool { return o == p })
}

// AddPeer adds a peer with the given URLs, unless it already exists. It panics if a
// URL is invalid or the transport has been stopped.
func (t *Transport) AddPeer(id types.ID, us []string) {
	t.peers.mu.Lock()
	defer t.peers.mu.Unlock()
	if t.peers.stopped {
		panic("transport stopped")
	}

	p := t.peers.get(id)
	if p != nil && !p.links.Provisional() && !p.awaitsURLs {
		return
	}
	urls, err := types.NewURLs(us)
	if err != nil {
		panic(fmt.Sprintf("invalid peer URLs %q: %v", us, err))
	}

	if p != nil {
		p.awaitsURLs = false
		sameURLs := slices.Equal(p.links.URLs(), urls.StringSlice())
		isRemote := p.links.Provisional() // It has dialed before the program added it; see remotes.go.

		// Whoever is at another URL must not keep its connections.
		switch {
		case sameURLs && isRemote:
			t.promoteRemote(p)
			return
		case sameURLs:
			return
		case isRemote:
			t.dropRemote(p)
		default:
			t.removePeer(id)
		}
	}

	t.trimRemotes(maxRemotes)
	p = t.newPeer(id, urls)
	t.audit.SetPeer(p.member, us)
	t.addPeer(p)
}

// addPeer adds and starts a new peer. The caller must hold peers.mu.
func (t *Transport) addPeer(p *peer) {
	t.peers.removed.drop(p.id)

	// The engine must know the peer before its links can report anything.
	t.driver.input(func(e *engine.Engine, now endpoint.Instant) { e.AddPeer(now, p.member, p.links.Restored()) })
	t.peers.add(p)
	t.startPeer(p)
	t.membership.refreshSoon()
}

// newPeer returns a peer that has not started to dial.
func (t *Transport) newPeer(id types.ID, urls types.URLs) *peer {
	p := &peer{
		env:       &t.env,
		ports:     &t.ports,
		id:        id,
		member:    fabric.MemberID(id),
		proposals: make(chan *raftpb.Message, t.cfg.ProposalQueue),
		inboxes:   make([]inbox, len(t.ports.list)),
	}

	p.links = t.links.NewPeer(p.member, urls, t.newControlHandler(p))
	p.ctx, p.cancel = context.WithCancel(p.links.Context())
	p.metrics = t.metrics.AddPeer(p.member, p.links.Wire)
	p.requests = peerhttp.NewLink(p.ctx, peerhttp.Config{
		Peer:    p.member,
		Logger:  t.lg,
		Handler: p.acceptNotices(&t.requests),
		Sent:    p.metrics.RequestSent,
	})
	p.fallback = t.fallback.NewLink(FallbackPeer{
		ID:      id,
		Context: p.ctx,
		Links:   p.links,
		Metrics: p.metrics,
		peer:    p,
	})

	// No fabric reaches the peer until its handshake is complete.
	p.route.Store(noPort)
	p.noFabricSince.Set(time.Now())
	p.oneWayAt.Set(time.Now())
	p.dials.concludedAt.Set(time.Now())
	p.dials.requested = make(chan struct{}, 1)
	return p
}

func (t *Transport) startPeer(p *peer) {
	p.metrics.Route(p.routeName())
	p.links.Start()
	t.wg.Go(p.checkDials)

	// This goroutine calls raft, which may wait for a lock that the caller of RemovePeer holds.
	// Therefore only Stop waits for it, and RemovePeer does not.
	t.wg.Go(func() { t.stepper.runProposals(p) })
}

// AddRemote adds a member that is not a peer yet but can help this member to catch up. Unless the
// fallback takes that member, it becomes a peer with the restrictions that remotes.go describes.
func (t *Transport) AddRemote(id types.ID, us []string) {
	if !t.fallback.AddRemote(id, us) {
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
		t.peers.removed.remember(id)
		t.disconnect(p)
		t.audit.SetPeer(p.member, nil)
	}
}

// disconnect reverses addPeer. The caller must hold peers.mu.
func (t *Transport) disconnect(p *peer) {
	// Unlist the peer first, so that the receivers drop what still arrives from it.
	t.peers.remove(p)
	t.peers.unlistRemote(p)

	p.links.Remove()
	p.stop()

	t.driver.input(func(e *engine.Engine, now endpoint.Instant) {
		e.RemovePeer(now, p.member)
		for id := range t.rollbacks.byMember {
			remembered := t.peers.get(types.ID(id)) != nil || t.peers.removed.has(types.ID(id))
			if !remembered && id != t.self() {
				delete(t.rollbacks.byMember, id)
			}
		}
	})
	t.membership.refreshSoon()
}

// RemoveAllPeers prepares for the members of a snapshot, each of which the caller must then pass to
// AddPeer. It removes only the peers for which Raft.IsIDRemoved is true. The others keep
// their connections unless their URLs have changed, because no new connection may be possible.
func (t *Transport) RemoveAllPeers() {
	t.peers.mu.Lock()
	defer t.peers.mu.Unlock()
	for _, p := range t.peers.all() {
		if t.raft.IsIDRemoved(uint64(p.id)) {
			t.removePeer(p.id)
		} else {
			p.awaitsURLs = true
		}
	}
	t.membership.refreshSoon()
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
		panic(fmt.Sprintf("invalid peer URLs %q: %v", us, err))
	}

	t.audit.SetPeer(p.member, us)
	p.fallback.SetURLs(urls.StringSlice())
	p.links.SetURLs(urls)
}

// maxRemovedPeers limits how many removed peers are remembered.
const maxRemovedPeers = 64

// removedPeers lists the recently removed peers, oldest first. They must not return as remotes.
type removedPeers []types.ID

func (r *removedPeers) remember(id types.ID) {
	r.drop(id)
	if len(*r) == maxRemovedPeers {
		*r = slices.Delete(*r, 0, 1)
	}
	*r = append(*r, id)
}

func (r *removedPeers) has(id types.ID) bool { return slices.Contains(*r, id) }

func (r *removedPeers) drop(id types.ID) {
	*r = slices.DeleteFunc(*r, func(removed types.ID) bool { return removed == id })
}
