package site

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/guard"
)

// connectTimeout bounds the wait for a new member's first response.
const connectTimeout = time.Minute

// ErrNoMember is the error of a request to a host whose member has been removed.
var ErrNoMember = errors.New("the host has no member")

// A Host runs one member at a time. Its methods are safe for concurrent use.
type Host struct {
	// Index is the host's position in Site.Hosts and in the network.
	Index int

	// These fields are nil unless the site has that equipment. Each new member gets a new disk.
	Syncs         *fault.SyncGate
	CPU           *fault.CPUGroup
	MemoryDisk    *fault.MemoryDisk
	FreezableDisk *fault.FreezableDisk

	disk io.Closer // one of the two disks, or nil

	mu     sync.Mutex // guards the following fields
	member *cluster.Member
	client *clientv3.Client
	id     uint64
}

// Current returns the host's member and a client that uses only this member. Both are nil while there is none. The
// client is closed when the member is removed.
func (h *Host) Current() (*cluster.Member, *clientv3.Client) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.member, h.client
}

// Member returns the first result of Current.
func (h *Host) Member() *cluster.Member {
	m, _ := h.Current()
	return m
}

// Client returns the second result of Current.
func (h *Host) Client() *clientv3.Client {
	_, client := h.Current()
	return client
}

// ID returns the ID of the host's latest member.
func (h *Host) ID() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.id
}

// Status asks the only member of a client for its status. Unlike the client's own method, it opens no connection.
// The client is nil if its host has no member.
func Status(ctx context.Context, client *clientv3.Client, opts ...grpc.CallOption) (*etcdserverpb.StatusResponse, error) {
	if client == nil {
		return nil, ErrNoMember
	}
	maintenance := etcdserverpb.NewMaintenanceClient(client.ActiveConnection())
	status, err := maintenance.Status(ctx, new(etcdserverpb.StatusRequest), opts...)
	return status, rpctypes.Error(err)
}

// Reconnect replaces the host's client, so that it has the cluster's latest token.
func (h *Host) Reconnect(ctx context.Context) error {
	h.Client().Close()
	return h.connect(ctx, h.Member())
}

// connect makes m the host's member, and waits until it responds.
func (h *Host) connect(ctx context.Context, m *cluster.Member) error {
	client, err := m.Client()
	if err != nil {
		return err
	}
	h.set(m, client)

	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	status, err := Status(ctx, client, grpc.WaitForReady(true))
	if err != nil {
		return fmt.Errorf("get the ID of %s: %w", m.Name, err)
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	h.id = status.Header.MemberId
	return nil
}

func (h *Host) set(m *cluster.Member, client *clientv3.Client) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.member = m
	h.client = client
}

// vacate kills the host's member, if it has one, and discards its disk.
func (h *Host) vacate() error {
	if m, client := h.Current(); m != nil {
		h.set(nil, nil)
		client.Close()

		// A process that waits for a frozen disk cannot exit. The error means that the disk was not frozen.
		if h.FreezableDisk != nil {
			_ = h.FreezableDisk.Thaw()
		}
		m.Kill()
	}

	disk := h.disk
	if disk == nil {
		return nil
	}
	h.disk = nil
	return disk.Close()
}

func (s *Site) addHost(i int) (err error) {
	h := &Host{Index: i}
	s.Hosts = append(s.Hosts, h)

	if s.Config.Needs.Has(SyncGates) {
		if err := guard.RequireRoot("delaying syncs"); err != nil {
			return err
		}
		h.Syncs = new(fault.SyncGate)
	}
	if s.Config.Needs.Has(CPUGroups) {
		h.CPU, err = fault.NewCPUGroup()
		return s.keep(h.CPU, err)
	}
	return nil
}

// place puts the n-th member of the cluster, whose directory is dir, on its host.
func (s *Site) place(n int, dir string) (cluster.Placement, error) {
	h := s.joining
	if h == nil {
		h = s.Hosts[n]
	}

	// The host still has a disk if the cluster is starting over with other ports.
	p, err := s.placeInNetwork(h, dir)
	if err := errors.Join(err, h.vacate(), s.mount(h, filepath.Join(dir, "data")), s.linkLogs(dir)); err != nil {
		return p, err
	}

	p.BinaryArgs = map[string][]string{}
	for _, server := range []Server{s.Config.Other, s.Config.Server} {
		p.BinaryArgs[server.Path] = server.argsOf(h.Index)
	}
	if h.CPU != nil {
		p.Command = slices.Concat(h.CPU.Command(), p.Command)
	}

	switch {
	case h.Syncs == nil:
	case s.Config.Measured && h.MemoryDisk == nil:
		p.Prepare = h.Syncs.InterceptSyncs
	default:
		p.Prepare = h.Syncs.Intercept
	}

	if s.Config.Adjust != nil {
		err = s.Config.Adjust(h.Index, &p)
	}
	return p, err
}

// mount gives a host a new disk at dir, if the site has disks.
func (s *Site) mount(h *Host, dir string) (err error) {
	var disk io.Closer
	switch {
	case s.Config.Needs.Has(FreezableDisks):
		h.FreezableDisk, err = fault.NewFreezableDisk(context.Background(), dir)
		disk = h.FreezableDisk
	case s.Config.Needs.Has(MemoryDisks):
		h.MemoryDisk, err = fault.NewMemoryDisk(dir)
		disk = h.MemoryDisk
	}

	if err == nil {
		h.disk = disk
	}
	return err
}

// linkLogs redirects the logs in a member's directory to the file that Config.Log names.
func (s *Site) linkLogs(dir string) error {
	if s.Config.Log == nil {
		return nil
	}
	file, err := filepath.Abs(s.Config.Log(filepath.Base(dir)))
	if err != nil {
		return err
	}

	m := cluster.Member{Dir: dir}
	return errors.Join(
		os.MkdirAll(dir, 0o755),
		os.MkdirAll(filepath.Dir(file), 0o755),
		os.Symlink(file, m.LogPath()),
		os.Symlink(file, m.SidecarLogPath()),
	)
}
