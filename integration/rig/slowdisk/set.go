package slowdisk

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// maxDisks bounds the disks of a Set.
	maxDisks = 64
	// retryEvery is the interval at which Reboot checks whether processes have exited and devices are unused.
	retryEvery = 2 * time.Millisecond
	// rebootTimeout bounds each of these waits.
	rebootTimeout = 20 * time.Second
)

// unmountScript unmounts a disk when its input is closed. The unmount is lazy, because a process that was just killed
// may still have files open. If there is a second argument, it is the cache setting of a loop device, which the kernel
// would otherwise keep for the device's next user.
const unmountScript = `echo ready; cat >/dev/null; [ -z "$1" ] || echo write back >"$1"; umount --lazy "$0" 2>/dev/null || ! mountpoint -q "$0"`

// A Set is a group of disks that have the same model and lose power together. It is safe for concurrent use. Its disks
// are unmounted even if this process is killed.
type Set struct {
	model  Model
	server *serverProcess // nil unless the kind is Block

	mu    sync.Mutex
	disks []*Disk
}

// A Disk is a mounted file system that belongs to a Set. It is safe for concurrent use.
type Disk struct {
	dir   string
	guard *guard.Guard

	// A Sync disk has these fields.
	gate  *fault.SyncGate
	delay atomic.Int64

	// A Block disk has this field.
	device *device
}

// New returns a Set without disks. The caller must close it. The errors of New and Add wrap [guard.ErrUnavailable] if
// this machine or user cannot create such disks.
func New(m Model) (*Set, error) {
	if !m.valid() {
		return nil, invalidModel(m.String())
	}
	programs := []string{"umount", "mountpoint"}
	if m.Kind == Block {
		programs = append(programs, "mkfs.ext4")
	}
	err := guard.RequireRoot("emulating a disk", programs...)
	s := &Set{model: m}
	if err == nil && m.Kind == Block {
		s.server, err = startServer()
	}
	if err != nil {
		return nil, err
	}
	return s, nil
}

// Place returns a function for [cluster.Config.Placement] that gives each member a new disk as its data directory. The
// member's log is stored elsewhere. The rest of the placement comes from next, which may be nil.
func (s *Set) Place(next func(int, string) (cluster.Placement, error)) func(int, string) (cluster.Placement, error) {
	return func(i int, dir string) (p cluster.Placement, err error) {
		if next != nil {
			if p, err = next(i, dir); err != nil {
				return p, err
			}
		}
		// If a port was taken, cluster.New starts again from the first member.
		if err := s.truncate(i); err != nil {
			return p, err
		}
		d, err := s.Add(filepath.Join(dir, "data"))
		if err != nil {
			return p, err
		}
		if first := p.Prepare; first != nil {
			p.Prepare = func() error { return errors.Join(first(), d.Prepare()) }
		} else {
			p.Prepare = d.Prepare
		}
		return p, nil
	}
}

// Add creates an empty disk and mounts it at dir, which is created if necessary.
func (s *Set) Add(dir string) (*Disk, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	d := &Disk{dir: dir}
	if err := d.open(s.server); err != nil {
		return nil, fmt.Errorf("create a %s disk at %s: %w", s.model, dir, errors.Join(err, d.close()))
	}
	d.SetDelay(s.model.Delay)
	s.disks = append(s.disks, d)
	return d, nil
}

// Disk returns the disk with the given zero-based index, in the order of creation. After Place, that is the order of the
// cluster's members.
func (s *Set) Disk(i int) *Disk {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.disks[i]
}

// CutPower stops all Block disks at the same instant. No write that has not completed by then is ever stored. Processes
// keep running, but those that wait for a write block until Reboot kills them. After ten seconds, writes fail.
func (s *Set) CutPower() error {
	if s.server == nil {
		return fmt.Errorf("cut power: a %s disk cannot lose power: use a block disk", s.model)
	}
	return s.server.set(powerSetting, powerCut)
}

// Reboot cuts the power if it is still on, kills the given processes, and mounts the disks again with only the data that
// they had stored. The processes must include all that use the disks. A process ID of zero is ignored.
func (s *Set) Reboot(ctx context.Context, pids ...int) error {
	if err := s.CutPower(); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var killed []unix.PollFd
	for _, pid := range pids {
		if pid == 0 {
			continue
		}
		fd, err := unix.PidfdOpen(pid, 0)
		if err == nil {
			defer unix.Close(fd)
			killed = append(killed, unix.PollFd{Fd: int32(fd), Events: unix.POLLIN})
			err = unix.PidfdSendSignal(fd, unix.SIGKILL, nil, 0)
		}
		if err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("kill process %d: %w", pid, err)
		}
	}
	// A process cannot exit while it waits for a write. Now that it cannot act on the result, the write may return.
	if err := s.server.set(powerSetting, powerDiscard); err != nil {
		return err
	}
	if err := retryWhileBusy(ctx, func() error { return exited(killed) }); err != nil {
		return fmt.Errorf("wait for the killed processes to exit: %w", err)
	}
	if err := task.Each(s.disks, func(d *Disk) error { return d.device.unmount(ctx, d.dir) }); err != nil {
		return err
	}
	if err := s.server.set(powerSetting, powerOn); err != nil {
		return err
	}
	return task.Each(s.disks, func(d *Disk) error { return d.device.mount(d.dir) })
}

// exited returns EBUSY unless the processes of all the descriptors have exited.
func exited(pidfds []unix.PollFd) error {
	if n, _ := unix.Poll(pidfds, 0); n < len(pidfds) {
		return unix.EBUSY
	}
	return nil
}

func retryWhileBusy(ctx context.Context, try func() error) error {
	ctx, cancel := context.WithTimeout(ctx, rebootTimeout)
	defer cancel()
	for {
		err := try()
		if !errors.Is(err, unix.EBUSY) {
			return err
		}
		if !task.Sleep(ctx, retryEvery) {
			return fmt.Errorf("%w: %w", context.Cause(ctx), err)
		}
	}
}

// truncate destroys all but the first n disks.
func (s *Set) truncate(n int) (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n = min(n, len(s.disks))
	for _, d := range s.disks[n:] {
		err = errors.Join(err, d.close())
	}
	s.disks = s.disks[:n]
	return err
}

// Close destroys the disks and leaves their empty mount points behind. The processes that use the disks should have
// exited. Close must be called only once.
func (s *Set) Close() error {
	if s.server == nil {
		return s.truncate(0)
	}
	return errors.Join(s.server.set(powerSetting, powerDiscard), s.truncate(0), s.server.close())
}

// open mounts a Block disk if there is a server, and a Sync disk otherwise.
func (d *Disk) open(server *serverProcess) (err error) {
	if server == nil {
		if d.guard, err = guard.New("sh", "-c", unmountScript, d.dir); err != nil {
			return err
		}
		d.gate = &fault.SyncGate{Latency: func() time.Duration { return vary(time.Duration(d.delay.Load())) }}
		_, err = fault.NewMemoryDisk(d.dir)
		return err
	}
	if d.device, err = server.newDevice(); err != nil {
		return err
	}
	if d.guard, err = guard.New("sh", "-c", unmountScript, d.dir, d.device.cacheSetting()); err != nil {
		return err
	}
	return d.device.format(d.dir)
}

func (d *Disk) close() (err error) {
	if d.guard != nil {
		err = d.guard.Close()
	}
	if d.device != nil {
		err = errors.Join(err, d.device.loop.Close())
	}
	return err
}

// Dir returns the directory at which the disk is mounted.
func (d *Disk) Dir() string { return d.dir }

// SetDelay replaces [Model.Delay] for the syncs or writes that begin from now on.
func (d *Disk) SetDelay(delay time.Duration) {
	if d.device == nil {
		d.delay.Store(int64(delay))
		return
	}
	// The call fails only if the server has exited, and then every write to the disk fails too.
	_ = d.device.server.set(d.device.node, int64(delay))
}

// Prepare must be called as described at [cluster.Placement.Prepare] before each process that uses the disk is started.
// Place arranges that. A Sync disk delays all syncs of these processes, whichever file they are for, and no others.
func (d *Disk) Prepare() error {
	if d.gate == nil {
		return nil
	}
	return d.gate.InterceptSyncs()
}
