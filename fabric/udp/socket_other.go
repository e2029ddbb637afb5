//go:build !linux

package udp

import (
	"fmt"
	"net"
	"net/netip"
)

// plainSocket is the portable socket implementation, which transfers one datagram per call. Its
// sends can block, so callers of Send leave transmission to the pump.
type plainSocket struct {
	conn *net.UDPConn
	info socketInfo
}

func openSocket(cfg *Config) (socket, error) {
	if cfg.Priority != 0 {
		return nil, fmt.Errorf("udp: %w %d: priorities are supported only on Linux", ErrPriority, cfg.Priority)
	}
	conn, err := bind(cfg)
	if err != nil {
		return nil, err
	}

	_ = conn.SetReadBuffer(cfg.socketBuffer)
	_ = conn.SetWriteBuffer(cfg.socketBuffer)
	return &plainSocket{conn: conn, info: socketInfo{receiveBuffer: cfg.socketBuffer}}, nil
}

func (s *plainSocket) features() socketInfo  { return s.info }
func (s *plainSocket) newSender() sender     { return s }
func (s *plainSocket) newReceiver() receiver { return s }
func (s *plainSocket) queuedBytes() int      { return 0 }
func (s *plainSocket) close() error          { return s.conn.Close() }

func (s *plainSocket) localAddr() netip.AddrPort {
	return unmap(s.conn.LocalAddr().(*net.UDPAddr).AddrPort())
}

func (s *plainSocket) maxDatagramSize(to netip.AddrPort) int {
	return payloadForMTU(defaultMTU, to.Addr())
}

func (s *plainSocket) send(b []byte, seg int, to netip.AddrPort, _ bool) (sent int, err error) {
	for sent < len(b) {
		n := min(seg, len(b)-sent)
		if _, err := s.conn.WriteToUDPAddrPort(b[sent:sent+n], to); err != nil {
			return sent, err
		}
		sent += n
	}
	return sent, nil
}

func (s *plainSocket) recv(b []byte, wait bool) (n, seg int, from netip.AddrPort, err error) {
	if !wait {
		return 0, 0, from, errAgain
	}
	n, from, err = s.conn.ReadFromUDPAddrPort(b)
	return n, n, unmap(from), err
}
