package vm

import (
	"fmt"
	"net"
	"net/netip"
)

const (
	// maxServers is the number of ports of a Switch.
	maxServers = 9
	// maxFrame bounds the size of an Ethernet frame, in bytes.
	maxFrame = 2048
	// switchBuffer is the receive buffer that a Switch asks for, in bytes.
	switchBuffer = 4 << 20
	// macSize is the size of an Ethernet address. A frame begins with that of its destination.
	macSize = 6
)

// A Switch is an Ethernet switch that connects Servers. QEMU exchanges frames with it as UDP datagrams
// on the loopback interface, so it needs no privileges. Frames for a guest that is off are dropped.
type Switch struct {
	conn *net.UDPConn
	done chan struct{} // closed when forward has returned
}

// NewSwitch starts a Switch. The caller must close it.
func NewSwitch() (*Switch, error) {
	conn, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return nil, fmt.Errorf("start a switch for virtual machines: %w", err)
	}
	_ = conn.SetReadBuffer(switchBuffer) // A smaller buffer only drops more frames.

	s := &Switch{conn: conn, done: make(chan struct{})}
	go s.forward()
	return s, nil
}

// Close stops the switch.
func (s *Switch) Close() error {
	err := s.conn.Close()
	<-s.done
	return err
}

// socket returns the address of QEMU's socket for the Server with the given number. It has the port
// of the switch on another loopback address, so two switches never share a socket.
func (s *Switch) socket(number int) netip.AddrPort {
	ip := netip.AddrFrom4([4]byte{127, 0, 8, byte(number)})
	port := s.conn.LocalAddr().(*net.UDPAddr).AddrPort().Port()
	return netip.AddrPortFrom(ip, port)
}

// mac returns the Ethernet address of the Server with the given number, which is its last byte.
func mac(number int) string { return fmt.Sprintf("52:54:00:08:00:%02x", number) }

// forward passes each frame to its destinations until the switch is closed.
func (s *Switch) forward() {
	defer close(s.done)

	frame := make([]byte, maxFrame)
	for {
		size, from, err := s.conn.ReadFromUDPAddrPort(frame)
		if err != nil {
			return
		}
		if size < macSize {
			continue
		}

		multicast := frame[0]&1 != 0
		destination := int(frame[macSize-1])
		for number := 1; number <= maxServers; number++ {
			to := s.socket(number)
			if to != from && (multicast || number == destination) {
				_, _ = s.conn.WriteToUDPAddrPort(frame[:size], to) // Ethernet may drop frames.
			}
		}
	}
}
