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
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/slowdisk"
	"github.com/raftdv/dv/integration/rig/timeline"
)

const verifyTimeout = 2 * time.Minute

// A clusterSpec describes a cluster, in the same way for all systems. Only members is required.
type clusterSpec struct {
	members   int
	args      []string // additional arguments for the members
	valueSize int      // minimum size in bytes of the values that loads write
	logDir    string   // subdirectory of Programs.Logs

	// needs may include nemesis.FreezableDisks and anything in trialEquipment.
	needs nemesis.Equipment
	// rtt selects emulated links with this round-trip time.
	rtt time.Duration
	// distances replaces rtt between sites. It needs emulated links.
	distances timeline.Distances
	// mtu, if not 0, is the MTU of the emulated links.
	mtu int
	// localClients makes clients connect over TCP from their member's namespace, instead of over a Unix
	// socket, so that they can use TLS. It needs emulated links.
	localClients bool
	// ethernetMTU runs all members in one namespace, whose loopback device has an MTU of 1500 bytes. The
	// usual 64 KiB would spare UDP most of its cost. It excludes rtt and links in needs.
	ethernetMTU bool
	// splitHTTP sets --listen-client-http-urls.
	splitHTTP bool
	// disk selects emulated disks.
	disk *slowdisk.Model
	// cpuPercent limits each member to a share of one CPU, once the cluster is stable.
	cpuPercent int
	// countPackets makes the steady runner count the members' packets. It needs nemesis.Links or rtt.
	countPackets bool
	// impairment is a fault of the network that begins before the members start.
	impairment *nemesis.Fault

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
	dir         string
	logs        string // directory to copy the members' logs to
	hasSidecars bool   // the members are stock etcd with sidecars

	env     environment
	cluster *cluster.Cluster
	clients map[*cluster.Member]*clientv3.Client
	ledger  *ledger.Ledger
	readyAt time.Time // when all members first served clients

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
	s := &system{
		name:    name,
		spec:    spec,
		clients: map[*cluster.Member]*clientv3.Client{},
		ledger:  ledger.New(load.Prefix),
	}

	err := s.start(ctx, p)
	if err == nil {
		err = s.prepare(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, s.close())
	}
	return s, nil
}

// start creates the environment, the members and their clients.
func (s *system) start(ctx context.Context, p Programs) (err error) {
	if err := s.env.open(ctx, s.spec, p.dir()); err != nil {
		return err
	}

	if p.Logs != "" {
		// Create the directory now, so that an error does not waste a whole measurement.
		s.logs = filepath.Join(p.Logs, s.spec.logDir)
		if err := os.MkdirAll(s.logs, 0o755); err != nil {
			return fmt.Errorf("create log directory: %w", err)
		}
	}
	s.dir, err = os.MkdirTemp(p.dir(), "raftdv-bench-")
	if err != nil {
		return fmt.Errorf("create data directory: %w", err)
	}

	cfg := p.command(s.name, s.spec.args)
	cfg.Size = s.spec.members
	cfg.Dir = s.dir
	cfg.PeerTLS = p.PeerTLS
	cfg.SplitHTTP = s.spec.splitHTTP
	switch {
	case s.spec.ethernetMTU:
		cfg.Placement = s.env.place
		cfg.Dial = s.env.dialLoopback
	case s.spec.localClients:
		cfg.Placement = s.env.placeWithoutSocket
		cfg.Dial = s.env.dialLocally
	case !p.TLS: // The other placements give clients a Unix socket, which has no TLS.
		cfg.Placement = s.env.place
	}
	s.hasSidecars = cfg.Sidecar != nil

	s.cluster, err = cluster.New(ctx, cfg)
	if err != nil {
		return fmt.Errorf("start the %s cluster: %w", s.name, err)
	}
	s.readyAt = time.Now()

	for _, m := range s.cluster.Members() {
		if err := s.addClient(m); err != nil {
			return err
		}
	}
	return nil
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

	for i, m := range s.cluster.Members() {
		err := s.env.limits.apply(i, m.Pid())
		if err == nil && s.hasSidecars {
			err = s.env.limits.apply(i, m.SidecarPid())
		}
		if err != nil {
			return err
		}
	}

	s.ledger.ValueSize = s.spec.valueSize
	if s.spec.prepare != nil {
		return s.spec.prepare(ctx, s)
	}
	return nil
}

func (s *system) addClient(m *cluster.Member) error {
	cli, err := m.Client()
	if err != nil {
		return err
	}
	s.clients[m] = cli
	return nil
}

// close stops the members and then tears down their environment. It may be called on a partially
// initialized system.
func (s *system) close() error {
	for _, c := range s.clients {
		c.Close()
	}

	// A process that is blocked on a frozen disk cannot exit.
	err := s.env.thaw()
	if s.cluster != nil {
		err = errors.Join(err, s.keepLogs())
		s.cluster.Close()
	}

	err = errors.Join(err, s.env.close())
	if s.dir != "" {
		err = errors.Join(err, os.RemoveAll(s.dir))
	}
	return err
}

// keepLogs copies the members' logs to the log directory, if there is one.
func (s *system) keepLogs() error {
	if s.logs == "" {
		return nil
	}
	dir, err := os.MkdirTemp(s.logs, s.name+"-")
	if err != nil {
		return fmt.Errorf("create log directory: %w", err)
	}

	for _, m := range s.cluster.Members() {
		text, err := os.ReadFile(m.LogPath())
		if err != nil {
			return fmt.Errorf("copy log of %s: %w", m.Name, err)
		}
		observed, _ := os.ReadFile(m.SidecarLogPath()) // the log is missing if the member has no sidecar
		if err := os.WriteFile(filepath.Join(dir, m.Name+".log"), append(text, observed...), 0o644); err != nil {
			return fmt.Errorf("copy log of %s: %w", m.Name, err)
		}
	}
	return nil
}

// others returns all members except the given one.
func (s *system) others(but *cluster.Member) []*cluster.Member {
	return slices.DeleteFunc(s.cluster.Members(), func(m *cluster.Member) bool { return m == but })
}

func (s *system) followers() []*cluster.Member { return s.others(s.leader) }

// index returns the position of a member in the cluster and in its environment.
func (s *system) index(m *cluster.Member) int {
	return slices.Index(s.cluster.Members(), m)
}

// scene describes the system for a fault, which expects the leader to be the first host.
func (s *system) scene() *nemesis.Scene {
	var hosts []nemesis.Host
	for _, m := range slices.Insert(s.followers(), 0, s.leader) {
		hosts = append(hosts, nemesis.Host{Index: s.index(m), Member: m})
	}

	scene := s.env.scene(hosts)
	scene.Cluster = s.cluster
	return scene
}

func (s *system) kvs(members []*cluster.Member) (kvs []clientv3.KV) {
	for _, m := range members {
		kvs = append(kvs, s.clients[m])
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
		if err := s.ledger.Verify(ctx, s.clients[m]); err != nil {
			return fmt.Errorf("%s cluster: read back the acknowledged writes from %s: %w", s.name, m.Name, err)
		}
	}
	return nil
}
