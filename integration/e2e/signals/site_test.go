//go:build long

package signals

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testcert"
)

// These are the indexes of the members. m1 leads when the fault begins, and only some faults have the learner m4.
const (
	m1 = iota
	m2
	m3
	m4

	voters = 3
	hosts  = 4
)

const (
	// memoryDir holds the members' data, so that the clusters do not wait for each other's syncs.
	memoryDir = "/dev/shm"
	// namedPeerPort is the port in the peer URLs that have host names.
	namedPeerPort = 2380
	// changeTimeout exceeds the time after which etcd gives up a request.
	changeTimeout = 10 * time.Second
)

// A setup lists what a fault needs beyond three plain voters.
type setup struct {
	peerTLS   bool
	hostNames bool // Peer URLs have names, which the site's hosts file resolves.
	learner   bool
	stockM3   bool // m3 runs stock etcd in both clusters.
	args      []string
	// With these, packets and syncs pass through the test's process, which costs time on a busy machine.
	shapedLinks bool
	gatedDisks  bool
}

// A network is a netns.Network, or a netns.Emulated if the setup has shaped links.
type network interface {
	Placement(member int, dir string) (cluster.Placement, error)
	Cut(context.Context, []netns.Link) error
	Run(ctx context.Context, member int, command string) error
	Close() error
}

// A site is a running cluster in network namespaces. Its clients use Unix sockets, which no fault affects.
type site struct {
	t      *testing.T
	binary string
	setup  setup
	dir    string

	network   network
	disks     [hosts]fault.SyncGate
	authority *testcert.Authority
	certs     []transport.TLSInfo

	cluster *cluster.Cluster
	members []*cluster.Member
	clients []*clientv3.Client
	ids     []uint64
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func name(member int) string {
	return fmt.Sprintf("m%d", member+1)
}

// newSite starts a healthy cluster.
func newSite(t *testing.T, binary string, setup setup) *site {
	dir, err := os.MkdirTemp(memoryDir, "signals")
	check(t, err)
	t.Cleanup(func() { check(t, os.RemoveAll(dir)) })

	s := &site{t: t, binary: binary, setup: setup, dir: dir, authority: testcert.NewAuthority("peers")}
	if setup.shapedLinks {
		s.network, err = netns.NewEmulated(t.Context(), hosts)
	} else {
		s.network, err = netns.New(t.Context(), hosts)
	}
	check(t, err)
	t.Cleanup(func() { check(t, s.network.Close()) })
	s.publishNames(voters)

	s.cluster, err = cluster.New(t.Context(), cluster.Config{
		Binary:    binary,
		Dir:       dir,
		Size:      voters,
		PeerTLS:   setup.peerTLS,
		Args:      setup.args,
		Placement: s.place,
	})
	check(t, err)
	t.Cleanup(s.cluster.Close)
	artifacts := t.ArtifactDir() // If a cleanup created it, it would be gone before the next site's cleanup.
	t.Cleanup(func() { s.saveLogs(artifacts) })

	if setup.learner {
		_, err := s.cluster.AddLearner(t.Context())
		check(t, err)
	}
	for _, m := range s.cluster.Members() {
		s.connect(m)
	}

	s.moveLeader()
	return s
}

func (s *site) place(i int, dir string) (cluster.Placement, error) {
	p, err := s.network.Placement(i, dir)
	if err != nil {
		return p, err
	}

	if s.setup.stockM3 && i == m3 {
		p.Binary = build(s.t, cluster.Etcd)
	}
	if s.setup.gatedDisks {
		p.Prepare = s.disks[i].Intercept
	}

	if s.setup.peerTLS {
		cert, err := s.authority.WriteFiles(filepath.Join(s.dir, "certs", name(i)), netns.Host(i))
		if err != nil {
			return p, err
		}
		s.certs = append(s.certs, cert)
		p.Args = append(p.Args,
			"--peer-cert-file="+cert.CertFile,
			"--peer-key-file="+cert.KeyFile,
			"--peer-trusted-ca-file="+cert.TrustedCAFile)
	}

	if s.setup.hostNames {
		const withHostsFile = `mount --bind "$0" /etc/hosts && exec "$@"`
		p.Command = append(p.Command, "unshare", "--mount", "sh", "-c", withHostsFile, s.hostsFile())

		var all []string
		for member := range voters {
			all = append(all, name(member)+"="+namedPeerURL(member))
		}
		p.Args = append(p.Args,
			fmt.Sprintf("--listen-peer-urls=http://%s:%d", netns.Host(i), namedPeerPort),
			"--initial-advertise-peer-urls="+namedPeerURL(i),
			"--initial-cluster="+strings.Join(all, ","))
	}
	return p, nil
}

func namedPeerURL(member int) string {
	return fmt.Sprintf("http://%s.test:%d", name(member), namedPeerPort)
}

func (s *site) hostsFile() string {
	return filepath.Join(s.dir, "hosts")
}

// publishNames makes the names of the first n members resolve, and no others. The namespaces reach no DNS server.
func (s *site) publishNames(n int) {
	text := "127.0.0.1 localhost\n"
	for i := range n {
		text += fmt.Sprintf("%s %s.test\n", netns.Host(i), name(i))
	}
	check(s.t, os.WriteFile(s.hostsFile(), []byte(text), 0o644))
}

// connect opens a client of m, and waits until m serves it.
func (s *site) connect(m *cluster.Member) {
	client, err := m.Client()
	check(s.t, err)
	s.t.Cleanup(func() { client.Close() })

	var resp *clientv3.GetResponse
	s.retry(m.Name+" serves clients", func(ctx context.Context) (err error) {
		resp, err = client.Get(ctx, "key", clientv3.WithSerializable())
		return err
	})

	s.members = append(s.members, m)
	s.clients = append(s.clients, client)
	s.ids = append(s.ids, resp.Header.MemberId)
}

// moveLeader makes m1 the leader. It uses the open connections, because new ones are slow on a busy machine.
func (s *site) moveLeader() {
	s.retry("m1 leads", func(ctx context.Context) error {
		maintenance := etcdserverpb.NewMaintenanceClient(s.clients[m1].ActiveConnection())
		status, err := maintenance.Status(ctx, &etcdserverpb.StatusRequest{})
		if err != nil {
			return err
		}

		leader := slices.Index(s.ids, status.Leader)
		if leader < 0 {
			return errors.New("m1 knows no leader")
		}
		if leader != m1 {
			_, err = s.clients[leader].MoveLeader(ctx, s.ids[m1])
		}
		return err
	})
}

// names returns a replacer of the members' IDs by their names.
func (s *site) names() *strings.Replacer {
	var pairs []string
	for i, id := range s.ids {
		pairs = append(pairs, strconv.FormatUint(id, 16), name(i))
	}
	return strings.NewReplacer(pairs...)
}

// retry repeats a request until it succeeds.
func (s *site) retry(what string, request func(context.Context) error) {
	s.t.Helper()
	poll.NoError(s.t, what+" with "+filepath.Base(s.binary), func() error {
		ctx, cancel := context.WithTimeout(s.t.Context(), changeTimeout)
		defer cancel()
		return request(ctx)
	})
}

// saveLogs copies the members' logs to dir if the test has failed.
func (s *site) saveLogs(dir string) {
	if !s.t.Failed() {
		return
	}

	for _, m := range s.members {
		log, err := os.ReadFile(m.LogPath())
		check(s.t, err)
		file := filepath.Base(s.binary) + "-" + m.Name + ".log"
		check(s.t, os.WriteFile(filepath.Join(dir, file), log, 0o644))
	}
}
