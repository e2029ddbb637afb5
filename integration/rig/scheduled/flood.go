package scheduled

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/rig/netns"
)

const (
	// FloodPort is the UDP port from which and to which a flood is sent.
	FloodPort = 9
	// FillTime is how long a flood needs to fill the queues.
	FillTime = 500 * time.Millisecond

	// Each host offers floodBurst datagrams of floodDatagram bytes every floodInterval. They fill
	// their frames, and amount to about one and a half times Rate.
	floodDatagram = 1472
	floodBurst    = 36
	floodInterval = 3 * time.Millisecond
	// floodBuffer is the size of a flood socket's send buffer, which Linux doubles. It keeps the
	// flood from overflowing the host's queue, so other traffic is delayed but not dropped.
	floodBuffer = 512 << 10
)

// A Flood is unmarked UDP traffic from each member's host to the next, which saturates their links in
// both directions.
type Flood struct {
	sockets   []int
	underruns atomic.Int64

	cancel context.CancelFunc
	result chan error
}

// StartFlood starts a flood that lasts until ctx is done. The caller must call Stop exactly once.
func (n *Network) StartFlood(ctx context.Context) (*Flood, error) {
	f := &Flood{result: make(chan error, 1)}
	for i := range n.Schedule.Members {
		if err := f.openSocket(n.Path(i), i); err != nil {
			return nil, errors.Join(fmt.Errorf("start a flood from host %d: %w", i+1, err), f.closeSockets())
		}
	}

	ctx, f.cancel = context.WithCancel(ctx)
	go func() { f.result <- f.run(ctx) }()
	return f, nil
}

func (f *Flood) openSocket(namespace string, host int) error {
	fd, err := netns.Inside(namespace, func() (int, error) {
		return unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	})
	if err != nil {
		return err
	}
	f.sockets = append(f.sockets, fd)

	// The emulated CPU is slow, so one call sends a whole burst, and nothing reads the socket.
	return errors.Join(
		unix.SetsockoptInt(fd, unix.SOL_UDP, unix.UDP_SEGMENT, floodDatagram),
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, floodBuffer),
		unix.Bind(fd, floodAddress(host)),
	)
}

func floodAddress(host int) *unix.SockaddrInet4 {
	return &unix.SockaddrInet4{Addr: netip.MustParseAddr(Address(host)).As4(), Port: FloodPort}
}

func (f *Flood) run(ctx context.Context) error {
	burst := make([]byte, floodBurst*floodDatagram)
	ticker := time.NewTicker(floodInterval)
	defer ticker.Stop()

	for ctx.Err() == nil {
		for i, fd := range f.sockets {
			queued, err := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
			if err != nil {
				return fmt.Errorf("flood from host %d: %w", i+1, err)
			}
			if queued == 0 {
				f.underruns.Add(1)
			}

			err = unix.Sendto(fd, burst, 0, floodAddress((i+1)%len(f.sockets)))
			if err != nil && !errors.Is(err, unix.EAGAIN) {
				return fmt.Errorf("flood from host %d: %w", i+1, err)
			}
		}
		<-ticker.C
	}
	return nil
}

// Underruns returns how often a host has had none of the flood's datagrams in its queue. The links are
// saturated while the result does not change.
func (f *Flood) Underruns() int64 { return f.underruns.Load() }

// Stop ends the flood, and returns the error that has ended it earlier, if any. The queues take up to
// FillTime to drain.
func (f *Flood) Stop() error {
	f.cancel()
	return errors.Join(<-f.result, f.closeSockets())
}

func (f *Flood) closeSockets() error {
	var errs []error
	for _, fd := range f.sockets {
		errs = append(errs, unix.Close(fd))
	}
	return errors.Join(errs...)
}

// BitsToMembers returns how many bits the switch has put on the wire to each member's host.
func (n *Network) BitsToMembers() ([]int64, error) {
	table, err := netns.Inside(n.SwitchPath(), func() ([]byte, error) {
		return os.ReadFile("/proc/thread-self/net/dev")
	})
	if err != nil {
		return nil, err
	}

	// Each line has a device's name, eight counters for reception, and then the bytes and packets sent.
	const bytesField, packetsField = 9, 10
	counters := map[string][]string{}
	for line := range strings.Lines(string(table)) {
		if fields := strings.Fields(line); len(fields) > packetsField {
			counters[fields[0]] = fields
		}
	}

	bits := make([]int64, n.Schedule.Members)
	for i := range bits {
		fields, ok := counters[Port(i)+":"]
		if !ok {
			return nil, fmt.Errorf("the switch has no counters for %s", Port(i))
		}

		bytes, bytesErr := strconv.ParseInt(fields[bytesField], 10, 64)
		packets, packetsErr := strconv.ParseInt(fields[packetsField], 10, 64)
		if err := errors.Join(bytesErr, packetsErr); err != nil {
			return nil, err
		}
		bits[i] = 8 * (bytes + packets*uncountedBytes)
	}
	return bits, nil
}
