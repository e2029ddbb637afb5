//go:build long

package scheduled

import (
	"encoding/binary"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/scheduled"
)

const (
	// captureBuffer is the size in bytes of a capture socket's buffer, which must hold all traffic
	// of one host.
	captureBuffer = 128 << 20

	// These are offsets in an IPv4 packet without options.
	protocolOffset   = 9
	sourcePortOffset = 20
	// pcpShift is the position of the priority code point in a VLAN tag.
	pcpShift = 13
)

// A frame is an IPv4 packet that a host has sent to the switch.
type frame struct {
	at         time.Duration // when it left the host, on taprio's clock
	size       int           // in bytes, without the Ethernet header
	pcp        int           // the priority in its VLAN tag
	protocol   byte
	sourcePort uint16
}

func (f frame) isFlood() bool {
	return f.protocol == unix.IPPROTO_UDP && f.sourcePort == scheduled.FloodPort
}

func (f frame) isUnmarkedTCP() bool { return f.protocol == unix.IPPROTO_TCP && f.pcp == 0 }

// A capture holds a packet socket for each host, which records what the switch receives from it.
type capture [members]int

// startCapture starts a capture. The caller must call stop.
func startCapture(t *testing.T, n *scheduled.Network) (c capture) {
	t.Helper()
	for i := range c {
		device, err := netns.Inside(n.SwitchPath(), func() (*net.Interface, error) {
			return net.InterfaceByName(scheduled.Port(i))
		})
		check(t, err)
		fd, err := netns.Inside(n.SwitchPath(), func() (int, error) {
			return unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		})
		check(t, err)

		check(t, unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, captureBuffer))
		check(t, unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1))
		check(t, unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_AUXDATA, 1))
		check(t, unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1))
		check(t, unix.Bind(fd, &unix.SockaddrLinklayer{Ifindex: device.Index, Protocol: networkOrder(unix.ETH_P_ALL)}))
		c[i] = fd
	}
	return c
}

func networkOrder(v uint16) uint16 {
	return binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, v))
}

// stop ends the capture, and returns the frames of each host.
func (c capture) stop(t *testing.T) (frames [members][]frame) {
	t.Helper()
	var counts [members]uint32
	for i, fd := range c {
		stats, err := unix.GetsockoptTpacketStats(fd, unix.SOL_PACKET, unix.PACKET_STATISTICS)
		check(t, err)
		if stats.Drops > 0 {
			t.Fatalf("the capture of host %d lost %d packets", i+1, stats.Drops)
		}
		counts[i] = stats.Packets
	}

	for i, fd := range c {
		frames[i] = readFrames(t, fd, counts[i])
		check(t, unix.Close(fd))
	}
	return frames
}

// readFrames reads count packets from a capture socket, and returns those that are IPv4.
func readFrames(t *testing.T, fd int, count uint32) (frames []frame) {
	var clock unix.Timex
	_, err := unix.Adjtimex(&clock)
	check(t, err)
	taiOffset := time.Duration(clock.Tai) * time.Second

	// Linux returns the timestamp first, and then the auxiliary data.
	var control struct {
		_     unix.Cmsghdr
		Stamp unix.Timespec
		_     unix.Cmsghdr
		Aux   unix.TpacketAuxdata
	}
	encoded := make([]byte, binary.Size(control))
	header := make([]byte, sourcePortOffset+2)

	for range count {
		_, _, _, from, err := unix.Recvmsg(fd, header, encoded, unix.MSG_DONTWAIT)
		check(t, err)
		if from.(*unix.SockaddrLinklayer).Protocol != networkOrder(unix.ETH_P_IP) {
			continue
		}

		_, err = binary.Decode(encoded, binary.NativeEndian, &control)
		check(t, err)
		frames = append(frames, frame{
			at:         time.Duration(control.Stamp.Nano()) + taiOffset,
			size:       int(control.Aux.Len),
			pcp:        int(control.Aux.Vlan_tci >> pcpShift),
			protocol:   header[protocolOffset],
			sourcePort: binary.BigEndian.Uint16(header[sourcePortOffset:]),
		})
	}
	return frames
}
