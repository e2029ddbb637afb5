//go:build long

package scheduled

import (
	"context"
	"errors"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// floodPort is the UDP port from which and to which the flood is sent.
	floodPort = 9
	// Each host offers floodBurst datagrams of floodDatagram bytes every floodInterval. They fill
	// their frames, and amount to about one and a half times lineRate.
	floodDatagram = 1472
	floodBurst    = 36
	floodInterval = 3 * time.Millisecond
	// floodBuffer is the size of a flood socket's send buffer, which Linux doubles. It keeps the
	// flood from overflowing the host's queue, so other traffic is delayed but not dropped.
	floodBuffer = 512 << 10
)

// A flood is unmarked UDP traffic from each host to the next, which saturates every link in both
// directions.
type flood struct {
	sockets [members]int
	// underruns counts how often a host had none of the flood's datagrams in its queue.
	underruns atomic.Int64
}

// startFlood starts a flood that lasts until the end of the test.
func startFlood(t *testing.T) *flood {
	f := new(flood)
	for i := range members {
		fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
		check(t, err)
		t.Cleanup(func() { unix.Close(fd) })

		// The emulated CPU is slow, so one call sends a whole burst, and nothing reads the socket.
		check(t, unix.SetsockoptInt(fd, unix.SOL_UDP, unix.UDP_SEGMENT, floodDatagram))
		check(t, unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, floodBuffer))
		check(t, unix.Bind(fd, floodAddress(i)))
		f.sockets[i] = fd
	}

	var sender sync.WaitGroup
	sender.Go(func() {
		if err := f.run(t.Context()); err != nil {
			t.Errorf("flood: %v", err)
		}
	})
	t.Cleanup(sender.Wait)
	return f
}

func floodAddress(i int) *unix.SockaddrInet4 {
	return &unix.SockaddrInet4{Addr: netip.MustParseAddr(address(i)).As4(), Port: floodPort}
}

func (f *flood) run(ctx context.Context) error {
	burst := make([]byte, floodBurst*floodDatagram)
	ticker := time.NewTicker(floodInterval)
	defer ticker.Stop()

	for ctx.Err() == nil {
		for i, fd := range f.sockets {
			queued, err := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
			if err != nil {
				return err
			}
			if queued == 0 {
				f.underruns.Add(1)
			}

			err = unix.Sendto(fd, burst, 0, floodAddress((i+1)%members))
			if err != nil && !errors.Is(err, unix.EAGAIN) {
				return err
			}
		}
		<-ticker.C
	}
	return nil
}
