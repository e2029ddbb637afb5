package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/slowdisk"
	"github.com/raftdv/dv/integration/rig/timeline"
)

const verifyTimeout = 2 * time.Minute

// ErrUnavailable is returned if this machine or user cannot inject the requested fault.
var ErrUnavailable = guard.ErrUnavailable

// A clusterSpec describes a cluster, in the same way for all systems. Only members is required.
type clusterSpec struct {
	members    int
	args       []string // additional arguments for the members
	valueSize  int      // minimum size in bytes of the values that loads write
	logDir     string   // subdirectory of Programs.Logs
	priorities []int    // of the first members of etcd-dv

	needs site.Equipment
	// rtt selects emulated links with this round-trip time.
	rtt time.Duration
	// distances replaces rtt between sites. It needs emulated links.
	distances timeline.Distances
	// mtu, if not 0, is the MTU of the emulated links.
	mtu int
	// splitHTTP sets --listen-client-http-urls.
	splitHTTP bool
	// disk selects emulated disks.
	disk *slowdisk.Model
	// countPackets makes the steady runner count the members' packets. It needs site.Links or rtt.
	countPackets bool
	// impairment is a fault of the network that begins before the members start.
	impairment timeline.Timeline

	// settleFor, if not 0, replaces the constant of that name.
	settleFor time.Duration
	// routesChange is set if faults may make members switch permanently to another fabric. The
	// cluster then counts as recovered regardless of its routes.
	routesChange bool

	// prepare is called when the new cluster is stable.
	prepare func(context.Context, *system) error
}

// A system is a running cluster of one of the servers that are compared.
type system struct {
	name        string
	spec        clusterSpec
	hasSidecars bool // the members are stock etcd with sidecars

	site    *site.Site
	cluster *cluster.Cluster // that of the site
	scene   *nemesis.Scene
	// inject is injectNow, unless a test replaces it.
	inject func(context.Context, timeline.Timeline) (*nemesis.Injection, error)
	// impairment is the injection of clusterSpec.impairment.
	impairment *nemesis.Injection
	ledger     *ledger.Ledger
	readyAt    time.Time // when all members first served clients

	// fabrics lists the fabrics that the cluster used after startup. After a fault, the cluster
	// counts as recovered only once it uses no others.
	fabrics []string
	// routeChanges is the number of changes that noteChanges has found so far.
	routeChanges int
	// leadership is what the members last agreed on.
	leadership
}

func (s *system) String() string { return s.name }

// openSystem starts a cluster of the named system, and waits until it is stable.
func openSystem(ctx context.Context, name string, p Programs, spec clusterSpec) (*system, error) {
	s := &system{name: name, spec: spec, hasSidecars: !isStock(name) && p.Sidecar != "", ledger: ledger.New(load.Prefix)}
	s.inject = s.injectNow
	cfg, err := s.describe(p)
	if err != nil {
		return nil, err
	}
	cfg.Prepare = func(at *site.Site) error { return s.prepareNetwork(ctx, at) }

	s.site, err = site.Open(ctx, cfg)
	if err != nil {
		_, _ = s.impairment.Heal() // The links are gone already.
		return nil, fmt.Errorf("start the %s cluster: %w", name, err)
	}
	s.cluster = s.site.Cluster
	s.readyAt = time.Now()

	if err := s.prepare(ctx); err != nil {
		return nil, errors.Join(err, s.close())
	}
	return s, nil
}

// describe returns the description of the system's site, and creates the directory for its logs.
func (s *system) describe(p Programs) (site.Config, error) {
	splitHTTP := s.spec.splitHTTP || s.name == stockSplit
	cfg := site.Config{
		Cluster:   cluster.Config{Size: s.spec.members, TLS: p.TLS, PeerTLS: p.PeerTLS, SplitHTTP: splitHTTP},
		TempDir:   p.dir(),
		Needs:     s.spec.needs,
		RTT:       s.spec.rtt,
		Distances: s.spec.distances,
		Disk:      s.spec.disk,
		Measured:  true,
	}
	cfg.Server, cfg.Other = p.servers(s.name, s.spec)
	if s.hasSidecars {
		cfg.Cluster.Sidecar = []string{p.Sidecar, "sidecar"}
	}
	if p.Logs == "" {
		return cfg, nil
	}

	logs := filepath.Join(p.Logs, s.spec.logDir)
	if err := os.MkdirAll(logs, 0o755); err != nil {
		return cfg, fmt.Errorf("create log directory: %w", err)
	}
	logs, err := os.MkdirTemp(logs, s.name+"-")
	cfg.Log = func(member string) string { return filepath.Join(logs, member+".log") }
	return cfg, err
}

// prepareNetwork brings the network into the state in which the members start.
func (s *system) prepareNetwork(ctx context.Context, at *site.Site) (err error) {
	s.scene = nemesis.NewScene(at)
	if s.spec.mtu != 0 {
		err = at.Namespaces.SetMTU(ctx, s.spec.mtu)
	}
	if err == nil && s.spec.countPackets {
		err = at.Namespaces.NoSegments(ctx)
	}
	if err == nil && s.spec.impairment != nil {
		s.impairment, err = s.scene.Inject(ctx, s.spec.impairment, nemesis.Order(0, s.spec.members), 0)
	}
	return err
}

// prepare brings a new cluster into the state in which it is measured.
func (s *system) prepare(ctx context.Context) error {
	// An impaired network may make the members avoid the fabric that the flags prefer.
	check := s.cluster.AwaitChosenFabric
	if s.spec.impairment != nil {
		check = s.cluster.CheckChosenFabrics
	}
	if err := check(ctx); err != nil {
		return fmt.Errorf("start the %s cluster: %w", s.name, err)
	}

	fabrics := s.awaitFabrics(ctx)
	if !s.spec.routesChange {
		s.fabrics = fabrics
	}
	if _, err := s.settle(ctx); err != nil {
		return err
	}

	s.ledger.ValueSize = s.spec.valueSize
	if s.spec.prepare != nil {
		return s.spec.prepare(ctx, s)
	}
	return nil
}

func (s *system) close() error {
	s.scene.Close()
	return s.site.Close()
}

// client returns a client that uses only the given member.
func (s *system) client(m *cluster.Member) *clientv3.Client { return s.site.Hosts[s.index(m)].Client() }

// clients returns the client of each member.
func (s *system) clients() (all []*clientv3.Client) {
	for _, m := range s.cluster.Members() {
		all = append(all, s.client(m))
	}
	return all
}

// atAny returns the client of a member, so that consecutive values of i are spread over all members.
func (s *system) atAny(i int) *clientv3.Client {
	members := s.cluster.Members()
	return s.client(members[i%len(members)])
}

// others returns all members except the given one.
func (s *system) others(but *cluster.Member) []*cluster.Member {
	return slices.DeleteFunc(s.cluster.Members(), func(m *cluster.Member) bool { return m == but })
}

func (s *system) followers() []*cluster.Member { return s.others(s.leader) }

// index returns the index of a member's host.
func (s *system) index(m *cluster.Member) int {
	return slices.IndexFunc(s.site.Hosts, func(h *site.Host) bool { return h.Member() == m })
}

// injectNow plays a timeline until it is healed.
func (s *system) injectNow(ctx context.Context, steps timeline.Timeline) (*nemesis.Injection, error) {
	return s.scene.Inject(ctx, steps, nemesis.Order(s.index(s.leader), s.spec.members), s.term)
}

func (s *system) kvs(members []*cluster.Member) (kvs []clientv3.KV) {
	for _, m := range members {
		kvs = append(kvs, s.client(m))
	}
	return kvs
}

// writers returns a load of n writers, which are spread over the given members.
func (s *system) writers(n int, timeout time.Duration, through ...*cluster.Member) load.Closed {
	return load.Writers(n, s.kvs(through), timeout, s.ledger)
}

// connections holds the connection of each client of a load.
type connections []*clientv3.Client

// connect returns n clients, each of which has its own connection to each of the members.
func (s *system) connect(n int, members ...*cluster.Member) (all connections, err error) {
	for range n {
		cli, err := s.cluster.Client(members...)
		if err != nil {
			all.close()
			return nil, err
		}
		all = append(all, cli)
	}
	return all, nil
}

func (all connections) close() {
	for _, cli := range all {
		cli.Close()
	}
}

// writers returns a load with one writer on each connection.
func (all connections) writers(l *ledger.Ledger) load.Closed {
	var kvs []clientv3.KV
	for _, cli := range all {
		kvs = append(kvs, cli)
	}
	return load.Writers(len(kvs), kvs, requestTimeout, l)
}

// verify reads all acknowledged writes back from every member.
func (s *system) verify(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()

	for _, m := range s.cluster.Members() {
		if err := s.ledger.Verify(ctx, s.client(m)); err != nil {
			return fmt.Errorf("%s cluster: read back the acknowledged writes from %s: %w", s.name, m.Name, err)
		}
	}
	return nil
}
