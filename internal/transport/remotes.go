package transport

import (
	"slices"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// A remote is a peer that the program has not added, but that has dialed a transport without a
// fallback. A member that missed a configuration change needs it to hear from a leader that the
// change added. Its ID and URL are only claims, so a remote
//
//  1. takes no part in relays or in the audit, and cannot report that this member was removed;
//  2. is dropped if it does not respond at its URL, or to make room for another peer; and
//  3. leaves no state behind, unless the program adds it with the URL that it announced.
//
// SECURITY.md compares this with rafthttp.

const (
	// maxRemotes limits the remotes of a transport.
	maxRemotes = 16
	// remoteTimeouts is the interval at which a remote must respond, in units of
	// Config.Network.ControlTimeout.
	remoteTimeouts = 5
	// maxRemoteInterval limits that interval, so that a long control timeout does not let a stranger
	// cause more dials.
	maxRemoteInterval = 5 * time.Second
)

// addRemote makes a remote of an unknown member. It does nothing if the URL is unusable, or if the
// program has recently removed the member.
func (t *Transport) addRemote(id types.ID, us []string) {
	if len(us) != 1 || id == 0 || id == t.ID {
		return
	}
	urls, err := types.NewURLs(us)
	if err != nil || urls[0].Scheme != t.URLs[0].Scheme {
		return
	}

	t.peers.mu.Lock()
	defer t.peers.mu.Unlock()
	if t.peers.stopped || t.peers.get(id) != nil || t.peers.removed.has(id) {
		return
	}

	t.trimRemotes(maxRemotes - 1)
	p := t.newPeer(id, urls)
	p.links.SetProvisional(true)
	t.peers.remotes = append(t.peers.remotes, p)
	t.addPeer(p)
	t.wg.Go(func() { t.expireRemote(p) })
}

// ForgetRemoval allows a member that was passed to RemovePeer to become a remote.
func (t *Transport) ForgetRemoval(id types.ID) {
	t.peers.mu.Lock()
	defer t.peers.mu.Unlock()
	t.peers.removed.drop(id)
}

// trimRemotes prepares for one more peer. It drops remotes until at most keep are left and they
// cannot overflow the link table, which would disable relays. Remotes that do not respond go first,
// and otherwise the oldest. The caller must hold peers.mu.
func (t *Transport) trimRemotes(keep int) {
	s := &t.peers
	crowded := func() bool { return len(s.remotes) > 0 && len(s.all()) >= reach.MaxLinkPeers }
	for len(s.remotes) > keep || crowded() {
		silent := slices.IndexFunc(s.remotes, func(p *peer) bool { return !p.responds() })
		t.dropRemote(s.remotes[max(silent, 0)])
	}
}

// expireRemote checks the remote p periodically, and drops it if it does not respond. It returns
// when p is no longer a remote.
func (t *Transport) expireRemote(p *peer) {
	interval := min(remoteTimeouts*t.cfg.Network.ControlTimeout, maxRemoteInterval)
	for p.links.Provisional() {
		if !chans.Await(p.ctx, time.After(interval)) {
			return
		}

		// The remote may have been promoted or dropped during the wait.
		t.peers.mu.Lock()
		if !t.peers.stopped && slices.Contains(t.peers.remotes, p) && !p.responds() {
			t.dropRemote(p)
		}
		t.peers.mu.Unlock()
	}
}

// dropRemote disconnects and forgets the remote p, which may dial again. The caller must hold
// peers.mu.
func (t *Transport) dropRemote(p *peer) {
	t.disconnect(p)
	t.driver.input(func(e *engine.Engine, _ endpoint.Instant) { e.ForgetPeer(p.member) })
}

// promoteRemote makes an ordinary peer of the remote p, and keeps its connections. The caller must
// hold peers.mu.
func (t *Transport) promoteRemote(p *peer) {
	t.peers.unlistRemote(p)
	t.audit.SetPeer(p.member, p.links.URLs())
	p.links.SetProvisional(false)
	t.driver.passFeatures(p) // The peer may take part in the audit now.
}
