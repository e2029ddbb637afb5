package ordered

import (
	"errors"
	"log/slog"
	"maps"
	"sync"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/base/chans"
)

var errOwnPort = errors.New("ordered: the group runs on a port from Attach: change the peers of that port")

// A peerSet is a set of members that is safe for concurrent use, also in the port's callbacks.
type peerSet struct{ ids sync.Map }

func (s *peerSet) add(id fabric.MemberID)    { s.ids.Store(id, nil) }
func (s *peerSet) remove(id fabric.MemberID) { s.ids.Delete(id) }

func (s *peerSet) contains(id fabric.MemberID) bool {
	_, ok := s.ids.Load(id)
	return ok
}

// A peerTable connects a mesh to the peers that the application names, and to those that the service learns of.
// It is safe for concurrent use.
type peerTable struct {
	self fabric.MemberID
	port *mesh.Port // nil if the group does not run on a mesh
	log  *slog.Logger

	mu    sync.Mutex                   // guards the fields below, and is held during calls to the port
	urls  map[fabric.MemberID][]string // the URLs that the port tries
	named map[fabric.MemberID]string   // the URLs that the application has given

	visited peerSet // the members that are peers only for a visit; changed with mu held

	// The port's callbacks may run the service, and must not change the peers. They queue what it learns.
	queueMu sync.Mutex
	queue   map[fabric.MemberID]peerURL
	wake    chan struct{} // capacity 1
}

func newPeerTable(self fabric.MemberID, port fabric.Port, cfg *mesh.Config) *peerTable {
	t := &peerTable{
		self:  self,
		log:   cfg.Logger,
		urls:  map[fabric.MemberID][]string{},
		named: map[fabric.MemberID]string{},
		queue: map[fabric.MemberID]peerURL{},
		wake:  make(chan struct{}, 1),
	}
	t.port, _ = port.(*mesh.Port)
	for id, url := range cfg.Peers {
		t.urls[id] = []string{url}
	}
	maps.Copy(t.named, cfg.Peers)
	return t
}

// urlsOf returns the known URLs of a member. The caller must not modify them.
func (t *peerTable) urlsOf(id fabric.MemberID) []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.urls[id]
}

// add connects to a peer. isNamed says that the URL takes precedence over those of voters that the service learns.
func (t *peerTable) add(id fabric.MemberID, url string, isNamed bool) error {
	if t.port == nil {
		return errOwnPort
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.port.AddPeer(id, url); err != nil {
		return err
	}
	t.urls[id] = []string{url}
	t.visited.remove(id)
	if isNamed {
		t.named[id] = url
	}
	return nil
}

func (t *peerTable) remove(id fabric.MemberID) error {
	if t.port == nil {
		return errOwnPort
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.port.RemovePeer(id)
	delete(t.urls, id)
	delete(t.named, id)
	return nil
}

// submit queues a URL that the service has learned. It does not block.
func (t *peerTable) submit(p peerURL) {
	if t.port == nil || p.member == t.self {
		return
	}

	t.queueMu.Lock()
	t.queue[p.member] = p
	t.queueMu.Unlock()

	chans.Signal(t.wake)
}

// run connects to the queued peers until stop is closed.
func (t *peerTable) run(stop <-chan struct{}) {
	for chans.AwaitUnless(stop, t.wake) {
		t.queueMu.Lock()
		queued := maps.Clone(t.queue)
		clear(t.queue)
		t.queueMu.Unlock()

		for _, p := range queued {
			t.connect(p)
		}
	}
}

func (t *peerTable) connect(p peerURL) {
	t.mu.Lock()
	defer t.mu.Unlock()

	// The application knows better where a voter is now, but a newcomer may have the ID of a former one.
	named := t.named[p.member]
	prefersNamed := named != "" && named != p.url && !p.isNewcomer
	if prefersNamed && !p.isFromAddVoter {
		return
	}

	// The application's settings may also be older than the call of AddVoter that has moved the voter.
	urls := []string{p.url}
	if prefersNamed {
		urls = []string{named, p.url}
	}

	err := t.port.AddPeer(p.member, urls[0], urls[1:]...)
	if err == nil {
		t.urls[p.member] = urls
		t.visited.remove(p.member)
	} else if !prefersNamed && !errors.Is(err, fabric.ErrClosed) {
		t.log.Warn("cannot use the URL of a voter; give another in Network.Peers", "member", p.member, "error", err)
	}
}
