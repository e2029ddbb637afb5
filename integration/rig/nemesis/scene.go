package nemesis

import (
	"context"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/existing"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// hosts is what a scene needs to know of its cluster. Members are numbered as in a timeline.
type hosts interface {
	name(member int) string
	// member and client return nil while the host has no member. So does member in an existing cluster.
	member(member int) *cluster.Member
	client(member int) *clientv3.Client
	// incarnation returns a number that changes when the member's process ends.
	incarnation(member int) int
	// Cut cuts the given links and restores all others.
	Cut(ctx context.Context, links []netns.Link) error
}

// A Scene is a cluster and the faults that are in force there. It is safe for concurrent use.
type Scene struct {
	hosts
	size int
	// Only one of these is set.
	site    *site.Site
	control *existing.Control

	// closed is done once Close has been called, and injecting counts the goroutines of Inject.
	closed    context.Context
	close     context.CancelFunc
	injecting sync.WaitGroup

	linksMu sync.Mutex // guards onLinks, and serializes the changes of the links
	onLinks []linkFault

	downMu sync.Mutex
	down   []int // the number of faults that may have stopped each member
}

func newScene(h hosts, size int) *Scene {
	s := &Scene{hosts: h, size: size, down: make([]int, size)}
	s.closed, s.close = context.WithCancel(context.Background())
	return s
}

// NewScene returns the scene of a site. Its members need not exist yet for faults of the links.
func NewScene(at *site.Site) *Scene {
	s := newScene(siteHosts{at}, len(at.Hosts))
	s.site = at
	return s
}

// Close abandons the injections that have not been healed. It must be called before their site is closed.
func (s *Scene) Close() {
	s.close()
	s.injecting.Wait()
}

// Crashed returns the members that have exited although no fault may have stopped them.
func (s *Scene) Crashed() (members []*cluster.Member) {
	s.downMu.Lock()
	defer s.downMu.Unlock()

	for i := range s.size {
		if m := s.member(i); m != nil && m.Pid() == 0 && s.down[i] == 0 {
			members = append(members, m)
		}
	}
	return members
}

// Pid returns the process ID of a site's member, or 0 if it is not running.
func (s *Scene) Pid(member int) int { return s.incarnation(member) }

// countDown adds to the number of faults that may have stopped the members.
func (s *Scene) countDown(members []int, delta int) {
	s.downMu.Lock()
	defer s.downMu.Unlock()

	for _, m := range members {
		s.down[m] += delta
	}
}

// siteHosts implements hosts for a site.
type siteHosts struct{ *site.Site }

func (s siteHosts) member(member int) *cluster.Member  { return s.Hosts[member].Member() }
func (s siteHosts) client(member int) *clientv3.Client { return s.Hosts[member].Client() }

func (s siteHosts) name(member int) string {
	if m := s.member(member); m != nil {
		return m.Name
	}
	return timeline.MemberName(member)
}

func (s siteHosts) incarnation(member int) int {
	if m := s.member(member); m != nil {
		return m.Pid()
	}
	return 0
}
