package vm

import (
	"net"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/dev/poll"
)

func TestSwitchSendsFramesOnlyToTheirDestinations(t *testing.T) {
	s, err := NewSwitch()
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	servers := map[int]*net.UDPConn{}
	for number := 1; number <= 3; number++ {
		conn, err := net.ListenUDP("udp4", net.UDPAddrFromAddrPort(s.socket(number)))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if err := conn.SetDeadline(time.Now().Add(poll.Timeout)); err != nil {
			t.Fatal(err)
		}
		servers[number] = conn
	}

	// The switch keeps the order of frames, so a stray frame would arrive before an expected one.
	const broadcast = "ff:ff:ff:ff:ff:ff"
	for _, destination := range []string{mac(2), broadcast, mac(1)} {
		frame, err := net.ParseMAC(destination)
		if err != nil {
			t.Fatal(err)
		}
		sender := servers[1]
		if destination == mac(1) {
			sender = servers[2]
		}
		if _, err := sender.WriteTo(frame, s.conn.LocalAddr()); err != nil {
			t.Fatal(err)
		}
	}

	for number, want := range map[int]string{1: mac(1), 2: mac(2), 3: broadcast} {
		frame := make(net.HardwareAddr, macSize)
		if _, err := servers[number].Read(frame); err != nil {
			t.Fatal(err)
		}
		if frame.String() != want {
			t.Errorf("the first frame at server %d is for %v, want %s", number, frame, want)
		}
	}
}
