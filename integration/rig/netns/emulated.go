package netns

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/rig/guard"
)

const (
	// maxPacket is the maximum size of an IPv4 packet.
	maxPacket = 1<<16 - 1
	// maxUnread is the length of each device's transmit queue. It is large so that a busy machine
	// does not cause packet loss.
	maxUnread = 1 << 13
)

// Emulated is a network whose links are impaired according to their Shapes. This process forwards
// the packets, so the kernel needs no netem queueing discipline.
type Emulated struct {
	Hosts
	ports   []*os.File         // TUN device of each member
	indexes map[netip.Addr]int // member index by address
	transit *transit
	done    chan struct{}
	wg      sync.WaitGroup

	mu      sync.Mutex
	lines   map[Link]*line
	cuts    []Link
	packets int
}

// NewEmulated creates a network with unimpaired links. It returns guard.ErrUnavailable if this
// machine does not support it.
func NewEmulated(ctx context.Context, members int) (*Emulated, error) {
	if err := checkPrerequisites(); err != nil {
		return nil, err
	}
	e := &Emulated{done: make(chan struct{}), indexes: map[netip.Addr]int{}, lines: map[Link]*line{}}
	e.transit = newTransit(func(to int, p packet) {
		_, _ = e.ports[to].Write(p) // the packet is dropped if the device is full or closed
	})
	if err := e.open(ctx, members); err != nil {
		return nil, fmt.Errorf("create emulated network: %w", errors.Join(err, e.Close()))
	}
	return e, nil
}

func (e *Emulated) open(ctx context.Context, members int) error {
	for i := range members {
		if _, err := e.add(); err != nil {
			return err
		}
		f, err := openTUN(e.Path(i), device)
		if err != nil {
			return fmt.Errorf("network emulation is %w: create TUN device for member %d: %w", guard.ErrUnavailable, i, err)
		}
		e.ports = append(e.ports, f)
		if err := e.Run(ctx, i, fmt.Sprintf("ip link set %s txqueuelen %d", device, maxUnread)); err != nil {
			return err
		}
		if err := e.connect(ctx, i); err != nil {
			return err
		}
		e.indexes[netip.MustParseAddr(Host(i))] = i
		for j := range i {
			for _, k := range Both(i, j) {
				e.lines[k] = &line{rng: rand.New(rand.NewPCG(uint64(k.From), uint64(k.To)))}
			}
		}
	}
	for i := range e.ports {
		e.wg.Go(func() { e.read(i) })
	}
	e.wg.Go(func() { e.transit.run(e.done) })
	return nil
}

// Links returns all links, in no particular order.
func (e *Emulated) Links() []Link {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Collect(maps.Keys(e.lines))
}

// Set applies the impairments in s to the given links, or to all links if none are given.
func (e *Emulated) Set(s Shape, links ...Link) {
	e.mu.Lock()
	defer e.mu.Unlock()
	now := time.Now()
	if len(links) == 0 {
		for _, l := range e.lines {
			l.set(s, now)
		}
	}
	for _, k := range links {
		e.lines[k].set(s, now)
	}
}

// Packets returns the number of packets that members have sent to each other.
func (e *Emulated) Packets() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.packets
}

// Cut cuts the given links and restores all others, which keep their Shapes. It takes effect at once
// and never fails.
func (e *Emulated) Cut(_ context.Context, links []Link) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.cuts = slices.Clone(links)
	return nil
}

// SetMTU sets the MTU of the given members' devices, or of all if none are given.
func (h *Hosts) SetMTU(ctx context.Context, mtu int, members ...int) error {
	for i := range h.members {
		if len(members) > 0 && !slices.Contains(members, i) {
			continue
		}
		if err := h.Run(ctx, i, fmt.Sprintf("ip link set %s mtu %d", device, mtu)); err != nil {
			return err
		}
	}
	return nil
}

func (e *Emulated) read(from int) {
	buf := make([]byte, maxPacket)
	for {
		n, err := e.ports[from].Read(buf)
		if err != nil {
			return // the file was closed or the device was removed
		}
		if p := packet(buf[:n]); p.valid() {
			e.forward(from, p, time.Now())
		}
	}
}

// forward applies the link's impairments, such as delay and loss, to p and schedules its delivery.
// It does not retain p.
func (e *Emulated) forward(from int, p packet, now time.Time) {
	to, ok := e.indexes[p.target()]
	if !ok || to == from {
		return // the kernel also sends multicast packets, which are ignored
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.packets++
	if slices.Contains(e.cuts, Link{from, to}) {
		return
	}

	l := e.lines[Link{from, to}]
	if l.MTU > 0 && len(p) > l.MTU {
		e.transit.send(from, p.tooBig(l.MTU), now)
		return
	}
	at, copies := l.pass(p, now)
	if copies == 0 {
		return
	}
	p = append(packet(nil), p...)
	for range copies {
		e.transit.send(to, p, at)
	}
}

// Close stops forwarding and removes the namespaces.
func (e *Emulated) Close() (err error) {
	close(e.done)
	for _, f := range e.ports {
		err = errors.Join(err, f.Close())
	}
	e.wg.Wait()
	return errors.Join(err, closeAll(e.members))
}

// openTUN creates a TUN device in a network namespace and returns the file for reading and writing
// its packets.
func openTUN(namespace, device string) (*os.File, error) {
	return Inside(namespace, func() (*os.File, error) { return tunHere(device) })
}

func tunHere(device string) (*os.File, error) {
	const path = "/dev/net/tun"
	fd, err := unix.Open(path, unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	req, err := unix.NewIfreq(device)
	if err == nil {
		req.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
		err = os.NewSyscallError("ioctl TUNSETIFF", unix.IoctlIfreq(fd, unix.TUNSETIFF, req))
	}
	if err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), path), nil // the descriptor can be polled only after TUNSETIFF
}
