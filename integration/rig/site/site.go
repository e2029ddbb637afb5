package site

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"sync"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/slowdisk"
)

// unmountScript unmounts the members' disks in a site's directory when its input is closed.
const unmountScript = `echo ready; cat >/dev/null; umount --lazy "$0"/*/data 2>/dev/null; true`

// A Site is a running cluster and its equipment. Its methods are safe for concurrent use, except SetLoss and Close.
type Site struct {
	*cluster.Cluster
	// Config is the site's description, with all the equipment that it implies.
	Config Config
	// Hosts starts with those of m1, m2 and so on.
	Hosts []*Host

	// These fields are nil unless the description asks for them. Namespaces comes with every kind of network.
	Namespaces *netns.Hosts
	Bridge     *netns.Network
	Emulated   *netns.Emulated
	SlowDisks  *slowdisk.Set

	loss    float64
	tempDir string
	closers []io.Closer

	changing sync.Mutex // serializes the changes of members, and guards joining
	joining  *Host      // the host of the member that is being added
}

// Open builds a site and returns when all its members serve clients. The error wraps [guard.ErrUnavailable] if this
// machine or user cannot provide the equipment. The caller must close the site, unless Open fails.
func Open(ctx context.Context, cfg Config) (*Site, error) {
	if cfg.RTT > 0 || len(cfg.Distances) > 0 {
		cfg.Needs |= EmulatedLinks
	}
	if cfg.Needs.Has(EmulatedLinks) {
		cfg.Needs |= Links
	}

	s := &Site{Config: cfg}
	if err := s.open(ctx); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *Site) open(ctx context.Context) (err error) {
	cfg := s.Config.Cluster
	if cfg.Dir == "" {
		s.tempDir, err = os.MkdirTemp(s.Config.TempDir, "raftdv-site-")
		if err != nil {
			return err
		}
		cfg.Dir = s.tempDir
	}

	for i := range cfg.Size + s.Config.SpareHosts {
		if err := s.addHost(i); err != nil {
			return err
		}
	}
	if err := errors.Join(s.openNetwork(ctx), s.openDisks(cfg.Dir)); err != nil {
		return err
	}
	if s.Config.Prepare != nil {
		if err := s.Config.Prepare(s); err != nil {
			return err
		}
	}

	cfg.Binary = s.Config.Server.Path
	cfg.Placement = s.place
	if s.SlowDisks != nil {
		cfg.Placement = s.SlowDisks.Place(s.place)
	}
	if s.Namespaces != nil && !s.usesSockets() {
		cfg.Dial = s.dial
	}
	s.Cluster, err = cluster.New(ctx, cfg)
	if err != nil {
		return err
	}

	for i, m := range s.Members() {
		if err := s.Hosts[i].connect(ctx, m); err != nil {
			return err
		}
	}
	return nil
}

// openDisks prepares what the disks of all members share.
func (s *Site) openDisks(dir string) (err error) {
	switch {
	case s.Config.Disk != nil:
		s.SlowDisks, err = slowdisk.New(*s.Config.Disk)
		return s.keep(s.SlowDisks, err)
	case s.Config.Needs.Has(FreezableDisks):
		return fault.ProbeFreezableDisk(dir)
	case s.Config.Needs.Has(MemoryDisks):
		return s.keep(guard.New("sh", "-c", unmountScript, dir))
	}
	return nil
}

// keep arranges for Close to close a piece of equipment, unless err says that it was not created. It returns err.
func (s *Site) keep(c io.Closer, err error) error {
	if err == nil {
		s.closers = append(s.closers, c)
	}
	return err
}

// Add starts a new voter on a host that has no member, and waits until it serves clients.
func (s *Site) Add(ctx context.Context, h *Host) error { return s.join(ctx, h, s.Cluster.Add) }

// AddLearner is like Add, but the member is a learner.
func (s *Site) AddLearner(ctx context.Context, h *Host) error {
	return s.join(ctx, h, s.Cluster.AddLearner)
}

func (s *Site) join(ctx context.Context, h *Host, add func(context.Context) (*cluster.Member, error)) error {
	s.changing.Lock()
	defer s.changing.Unlock()

	s.joining = h
	m, err := add(ctx)
	if m == nil {
		return err
	}
	return cmp.Or(err, h.connect(ctx, m))
}

// Remove removes the member of a host from the cluster, stops it and discards its data.
func (s *Site) Remove(ctx context.Context, h *Host) error {
	s.changing.Lock()
	defer s.changing.Unlock()

	if err := s.Leave(ctx, h.Member()); err != nil {
		return err
	}
	return h.vacate()
}

// Replace removes the member of a host, and adds a new one there.
func (s *Site) Replace(ctx context.Context, h *Host) error {
	if err := s.Remove(ctx, h); err != nil {
		return err
	}
	return s.Add(ctx, h)
}

// Close kills the members and removes the equipment, whatever faults are in force.
func (s *Site) Close() error {
	var errs []error
	for _, h := range s.Hosts {
		errs = append(errs, h.vacate())
	}
	if s.Cluster != nil {
		s.Cluster.Close()
	}

	for _, c := range slices.Backward(s.closers) {
		errs = append(errs, c.Close())
	}
	return errors.Join(append(errs, os.RemoveAll(s.tempDir))...)
}
