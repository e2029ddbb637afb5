//go:build long

package scheduled

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/udp"
	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/vm"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/ordered"
)

const (
	// window is the length of one transmission time slot. Member i sends in the i-th slot of each
	// taprio cycle.
	window = time.Millisecond
	cycle  = members * window
	// priority is the socket priority that taprio maps to traffic class 1.
	priority = 3
	// taprio configures the time-aware scheduler. Traffic class 1 may be sent only in the first
	// time slot of each cycle. Class 0 may be sent at any time, so a third of it falls into that
	// slot by chance.
	taprio = "qdisc replace dev host%d root taprio num_tc 2 map 0 0 0 1 0 0 0 0 0 0 0 0 0 0 0 0 queues 1@0 1@1 " +
		"base-time %d sched-entry S 03 %d sched-entry S 01 %d clockid CLOCK_TAI"

	messages = 600
	// Bounds on the fraction of datagrams that leave within their sender's time slot, with the
	// socket priority set (marked) and without it (unmarked).
	minMarked, maxUnmarked = 0.99, 0.5

	// guestEnv is set inside the virtual machine. guestLimit bounds the machine's lifetime.
	guestEnv   = "RAFTDV_SCHEDULED_GUEST"
	guestLimit = 10 * time.Minute
	// captureBuffer is the size in bytes of the capture socket's buffer, which must hold all
	// traffic of one member.
	captureBuffer = 64 << 20
)

// Datagrams that are marked with the socket priority must leave within their sender's taprio time
// slot. Datagrams without the priority are the negative control.
func TestPrioritizedDatagramsLeaveInTheirTaprioTimeSlot(t *testing.T) {
	if os.Getenv(guestEnv) == "" {
		runInGuest(t)
		return
	}
	for i := range members {
		args := fmt.Sprintf(taprio, i+1, time.Duration(i)*window, window, cycle-window)
		t.Log("tc", args)
		if out, err := exec.Command("tc", strings.Fields(args)...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	if share := shareInside(t, priority); share < minMarked {
		t.Errorf("the fraction of prioritized datagrams that left in their sender's time slot is %.4f, want at least %v", share, minMarked)
	}
	if share := shareInside(t, 0); share >= maxUnmarked {
		t.Errorf("the fraction of ordinary datagrams that left in their sender's time slot is %.4f, want under %v", share, maxUnmarked)
	}
}

// runInGuest reruns the test in a virtual machine whose clock does not depend on the host's load.
func runInGuest(t *testing.T) {
	self, err := os.Executable()
	check(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), guestLimit)
	defer cancel()
	var said strings.Builder
	status, err := vm.Run(ctx, vm.Config{
		Program: self, Args: []string{"-test.v", "-test.run=^" + t.Name() + "$"}, Env: []string{guestEnv + "=1"},
		Hosts: members, Counted: true, Stdout: &said, Stderr: t.Output(),
	})
	if errors.Is(err, guard.ErrUnavailable) {
		testenv.SkipOrFail(t, err.Error(), testenv.Debian()...)
	}
	t.Log("in the virtual machine:\n" + said.String())
	if err != nil || status != 0 {
		t.Fatalf("exit status %d: %v", status, err)
	}
}

// shareInside sends messages from each member in turn, and returns the fraction of all datagrams
// that left within their sender's time slot.
func shareInside(t *testing.T, priority int) float64 {
	var captures [members]int
	for i := range captures {
		captures[i] = capture(t, fmt.Sprintf("port%d", i+1))
		defer unix.Close(captures[i])
	}
	g := open(t, ordered.EndpointConfig{}, func(i int, cfg udp.Config, h fabric.Handler) (*udp.Port, error) {
		cfg.Listen, cfg.Priority = fmt.Sprintf("10.8.0.%d:0", i+1), priority
		return udp.New(cfg, h)
	})
	for n := range messages {
		g.send(n % members)
	}
	g.close()
	var inside, all int
	for i, fd := range captures {
		left := departures(t, fd)
		if len(left) < messages {
			t.Fatalf("member %d: the packet capture contains only %d datagrams", i+1, len(left))
		}
		all += len(left)
		for _, at := range left {
			if int(at%cycle/window) == i {
				inside++
			}
		}
	}
	share := float64(inside) / float64(all)
	t.Logf("priority %d: %d of %d datagrams left in their member's window: %.2f %%", priority, inside, all, 100*share)
	return share
}

// capture returns a packet socket that records the traffic on a bridge port with kernel timestamps.
func capture(t *testing.T, device string) int {
	end, err := net.InterfaceByName(device)
	check(t, err)
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	check(t, err)
	check(t, unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, captureBuffer))
	check(t, unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1))
	check(t, unix.Bind(fd, &unix.SockaddrLinklayer{Ifindex: end.Index, Protocol: networkOrder(unix.ETH_P_ALL)}))
	return fd
}

func networkOrder(v uint16) uint16 {
	return binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, v))
}

// departures returns the times, on taprio's clock, at which the captured UDP datagrams left the
// member.
func departures(t *testing.T, capture int) (all []time.Duration) {
	const protocol = 9 // offset of the protocol field in an IPv4 header
	stats, err := unix.GetsockoptTpacketStats(capture, unix.SOL_PACKET, unix.PACKET_STATISTICS)
	check(t, err)
	if stats.Drops > 0 {
		t.Fatalf("the capture lost %d packets", stats.Drops)
	}
	var clock unix.Timex
	_, err = unix.Adjtimex(&clock)
	check(t, err)
	var stamp unix.Timespec
	header, control := make([]byte, protocol+1), make([]byte, unix.CmsgSpace(binary.Size(stamp)))
	for range stats.Packets {
		_, _, _, from, err := unix.Recvmsg(capture, header, control, unix.MSG_DONTWAIT)
		check(t, err)
		link := from.(*unix.SockaddrLinklayer)
		if link.Pkttype == unix.PACKET_OUTGOING || link.Protocol != networkOrder(unix.ETH_P_IP) || header[protocol] != unix.IPPROTO_UDP {
			continue
		}
		_, err = binary.Decode(control[unix.CmsgLen(0):], binary.NativeEndian, &stamp)
		check(t, err)
		all = append(all, time.Duration(stamp.Nano())+time.Duration(clock.Tai)*time.Second)
	}
	return all
}
