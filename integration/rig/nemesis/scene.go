package nemesis

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/existing"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/site"
)

// A Scene describes a cluster at the moment at which a fault begins. Fields that the fault does not
// use may be left zero.
type Scene struct {
	Site *site.Site // nil in an ExistingScene
	// Hosts lists the leader's host, and then those of the followers in the order in which faults
	// target them.
	Hosts []Host
	Links Cutter
	// LoadGenerator is a command that passes its additional arguments, a kind of load and the
	// endpoints, to [GenerateLoad].
	LoadGenerator []string

	// Duration is how long the caller lets the fault last. Faults with several steps derive their
	// pace from it and from Seed.
	Duration time.Duration
	Seed     uint64

	equipment site.Equipment
	control   *existing.Control // set only by ExistingScene
}

// NewScene describes a site. The scene's hosts are those with the given indexes, or else all in their order.
func NewScene(s *site.Site, order ...int) *Scene {
	scene := &Scene{Site: s, Links: s, equipment: s.Config.Needs}
	for i, h := range s.Hosts {
		if order != nil {
			h = s.Hosts[order[i]]
		}
		scene.Hosts = append(scene.Hosts, Host{Host: h, Member: h.Member()})
	}
	return scene
}

// A Host is a member and its equipment.
type Host struct {
	*site.Host
	Member *cluster.Member

	existing *existing.Member // takes the place of Member in an ExistingScene
}

func (h Host) name() string {
	if h.existing != nil {
		return h.existing.Name
	}
	return h.Member.Name
}

// connect returns a client of the host's member, and a function that releases it.
func (h Host) connect() (client *clientv3.Client, release func(), err error) {
	if h.existing != nil {
		return h.existing.Client, func() {}, nil
	}
	client, err = h.Member.Client()
	return client, func() { client.Close() }, err
}

// A Cutter is a network whose links can be cut.
type Cutter interface {
	// Cut cuts the given links and restores all others.
	Cut(ctx context.Context, links []netns.Link) error
}

// randomDurations returns a source of durations from shortest up to longest, which Seed determines.
func (s *Scene) randomDurations(shortest, longest time.Duration) func() time.Duration {
	rng := rand.New(rand.NewPCG(s.Seed, 1))
	return func() time.Duration { return shortest + time.Duration(rng.Int64N(int64(longest-shortest))) }
}

// A selector picks the victims of a fault from Scene.Hosts.
type selector func([]Host) []Host

func leader(hosts []Host) []Host   { return hosts[:1] }
func follower(hosts []Host) []Host { return hosts[1:2] }
func majority(hosts []Host) []Host { return hosts[:len(hosts)/2+1] }
func everyone(hosts []Host) []Host { return hosts }

func indexes(hosts []Host) (all []int) {
	for _, h := range hosts {
		all = append(all, h.Index)
	}
	return all
}

func members(hosts []Host) (all []*cluster.Member) {
	for _, h := range hosts {
		all = append(all, h.Member)
	}
	return all
}

func names(hosts []Host) string {
	var all []string
	for _, h := range hosts {
		all = append(all, h.name())
	}
	return strings.Join(all, ", ")
}

// each calls do for every host and joins the errors.
func each(hosts []Host, do func(Host) error) (err error) {
	for _, h := range hosts {
		err = errors.Join(err, do(h))
	}
	return err
}
