package engine

import (
	"cmp"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/network/reach"
)

// peer holds what all features know of another member. What only one feature knows is kept by that
// feature, in a perPeer.
type peer struct {
	id            fabric.MemberID
	incarnation   uint64 // newest known incarnation, or 0 before the first handshake
	features      Features
	featuresKnown bool   // a handshake has taken place, so features is valid
	featuresOf    uint64 // the incarnation that features describes
	unproven      bool   // another incarnation has dialed since, without a proof
	absent        bool   // no process has answered at the URL since the last handshake
	paused        bool
	barred        bool // strict mode keeps the peer from leading; see entryVerifier
	// usesFallback means that the peer's last message came through Config.Fallback. That is the first sign
	// that no fabric connects the two, seconds before the control stream times out.
	usesFallback bool
	// oneWay means, with Config.Fallback, that the peer's last message on a fabric arrived while there was no
	// route back. That lasts for as long as the peer cannot dial this member.
	oneWay bool
	// routeWait belongs to Proposals, which needs it for every message that arrives.
	routeWait routeWait

	bulk    bulkLink
	reach   *reach.Peer     // owned by the router
	reader  *wire.RowReader // holds the acks in the peer's newest row
	heardAt time.Duration   // when a frame last counted as a sign of life
}

func (p *peer) route() int { return p.reach.Route() }

func (p *peer) hasRoute() bool { return p.route() != reach.None }

// needsFallback reports whether the peer runs, but probably only Config.Fallback reaches it. A missing route
// alone does not show that: it is the state during every failover, when proposals must remain retryable.
func (p *peer) needsFallback() bool { return p.usesFallback || (p.oneWay && !p.hasRoute()) }

// canSend reports whether frames and rows can be sent to the peer.
func (p *peer) canSend() bool { return !p.paused && p.hasRoute() }

// peerSet holds the current and the removed peers.
type peerSet struct {
	all []*peer // sorted by ID

	// former lists the removed peers that are still remembered, oldest first. After applying a
	// snapshot, a member may remove its peers and add them again, although they have not restarted.
	former []fabric.MemberID
}

// get returns the peer with the given ID, or nil.
func (s *peerSet) get(id fabric.MemberID) *peer {
	for _, p := range s.all { // A linear search is fastest for a few peers.
		if p.id == id {
			return p
		}
	}
	return nil
}

func (s *peerSet) ids() (ids []fabric.MemberID) {
	for _, p := range s.all {
		ids = append(ids, p.id)
	}
	return ids
}

func (s *peerSet) add(p *peer) {
	i, _ := slices.BinarySearchFunc(s.all, p, func(a, b *peer) int { return cmp.Compare(a.id, b.id) })
	s.all = slices.Insert(s.all, i, p)
	s.former = without(s.former, p.id)
}

func (s *peerSet) remove(p *peer) {
	s.all = without(s.all, p)
	s.former = append(s.former, p.id)
}

func (s *peerSet) isFormer(id fabric.MemberID) bool { return slices.Contains(s.former, id) }

// isBarred reports whether strict mode keeps a member from leading. The arbiter, the link table and the
// endpoint receive no signs of life from such a member, and treat it as dead.
func (s *peerSet) isBarred(id fabric.MemberID) bool {
	p := s.get(id)
	return p != nil && p.barred
}

// perPeer holds one feature's state for each peer. A peer's state starts as the zero value.
type perPeer[T any] struct {
	ids    []fabric.MemberID
	states []*T // parallel to ids
}

// of returns the state of a peer, and creates it if necessary. id must belong to a current or former
// peer, because nothing else would remove the state again.
func (s *perPeer[T]) of(id fabric.MemberID) *T {
	if i := slices.Index(s.ids, id); i >= 0 {
		return s.states[i]
	}

	state := new(T)
	s.ids = append(s.ids, id)
	s.states = append(s.states, state)
	return state
}

func (s *perPeer[T]) remove(id fabric.MemberID) {
	if i := slices.Index(s.ids, id); i >= 0 {
		s.ids = slices.Delete(s.ids, i, i+1)
		s.states = slices.Delete(s.states, i, i+1)
	}
}

// without removes the given values from s, in place.
func without[T comparable](s []T, values ...T) []T {
	return slices.DeleteFunc(s, func(v T) bool { return slices.Contains(values, v) })
}
