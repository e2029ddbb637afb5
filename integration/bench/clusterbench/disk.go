package clusterbench

import (
	"context"
	"errors"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/nemesis"
)

// disks is a test environment in which each member stores its data on its own file system, which
// can be frozen to simulate a stalled disk. The members' logs are stored elsewhere.
type disks struct {
	all []*fault.FreezableDisk
}

func newDisks(dir string) (*disks, error) {
	if err := fault.ProbeFreezableDisk(dir); err != nil {
		return nil, err
	}
	return &disks{}, nil
}

func (l *disks) place(_ int, dir string) (cluster.Placement, error) {
	d, err := fault.NewFreezableDisk(context.Background(), filepath.Join(dir, "data"))
	if err != nil {
		return cluster.Placement{}, err
	}
	l.all = append(l.all, d)
	return cluster.Placement{}, nil
}

func (l *disks) equip(s *nemesis.Scene) {
	for i, h := range s.Hosts {
		s.Hosts[i].FreezableDisk = l.all[h.Index]
	}
}

// release thaws all disks that are frozen.
func (l *disks) release() (err error) {
	for _, d := range l.all {
		if e := d.Thaw(); !errors.Is(e, unix.EINVAL) {
			err = errors.Join(err, e)
		}
	}
	return err
}

func (l *disks) close() (err error) {
	for _, d := range l.all {
		err = errors.Join(err, d.Close())
	}
	l.all = nil
	return err
}
