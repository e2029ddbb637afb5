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

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/netns"
	rig "github.com/raftdv/dv/integration/rig/site"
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

// A site is a running cluster in network namespaces. Its clients use Unix sockets, which no fault affects.
type site struct {
	t      *testing.T
	binary string
	setup  setup
	dir    string

	*rig.Site
	authority *testcert.Authority
	certs     []transport.TLSInfo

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
	dir, err := os.MkdirTemp(memoryDir, filepath.Base(binary))
	check(t, err)
	t.Cleanup(func() { check(t, os.RemoveAll(dir)) })

	s := &site{t: t, binary: binary, setup: setup, dir: dir, authority: testcert.NewAuthority("peers")}
	s.publishNames(voters)

	artifacts := t.ArtifactDir()
	cfg := rig.Config{
		Cluster:    cluster.Config{Dir: dir, Size: voters, PeerTLS: setup.peerTLS, Args: setup.args},
		Server:     rig.Server{Path: binary},
		Needs:      rig.Links,
		SpareHosts: hosts - voters,
		Log:        func(member string) string { return filepath.Join(artifacts, filepath.Base(dir)+"-"+member+".log") },
		Adjust:     s.adjust,
	}
	if setup.shapedLinks {
		cfg.Needs |= rig.EmulatedLinks
	}
	if setup.gatedDisks {
		cfg.Needs |= rig.SyncGates
	}
	s.Site, err = rig.Open(t.Context(), cfg)
	check(t, err)
	t.Cleanup(func() { check(t, s.Close()) })

	if setup.learner {
		check(t, s.AddLearner(t.Context(), s.Hosts[m4]))
	}
	for i, m := range s.Members() {
		s.members = append(s.members, m)
		s.clients = append(s.clients, s.Hosts[i].Client())
		s.ids = append(s.ids, s.Hosts[i].ID())
	}

	s.moveLeader()
	return s
}

func (s *site) adjust(i int, p *cluster.Placement) error {
	if s.setup.stockM3 && i == m3 {
		p.Binary = build(s.t, cluster.Etcd)
	}

	if s.setup.peerTLS {
		cert, err := s.authority.WriteFiles(filepath.Join(s.dir, "certs", name(i)), netns.Host(i))
		if err != nil {
			return err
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
	return nil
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

// moveLeader makes m1 the leader. It uses the open connections, because new ones are slow on a busy machine.
func (s *site) moveLeader() {
	s.retry("m1 leads", func(ctx context.Context) error {
		status, err := rig.Status(ctx, s.clients[m1])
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
