package bootstrap

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/wrapped"
)

const exporterLabel = "EXPORTER-raftdv-bootstrap-v1"

// errNoExporter means that a connection should use TLS but its TLS session is inaccessible. The
// udp, shm and verbs fabrics must not be used then.
var errNoExporter = errors.New("cannot access the connection's TLS session to export keying material")

// tlsState returns the TLS session under a hijacked connection, or nil if there is none or it is
// inaccessible. net/http does not report the session if the program serves peers through a
// connection multiplexer.
func tlsState(c net.Conn) *tls.ConnectionState {
	t, ok := wrapped.As[*tls.Conn](c)
	if !ok {
		return nil
	}

	s := t.ConnectionState()
	return &s
}

// socketUnder returns the TCP or Unix socket under c, or nil if it is inaccessible.
func socketUnder(c net.Conn) net.Conn {
	return wrapped.Find(c, func(c net.Conn) bool {
		switch c.(type) {
		case *net.TCPConn, *net.UnixConn:
			return true
		}
		return false
	})
}

// exporter returns the keying material of a TLS session.
func exporter(s *tls.ConnectionState) ([]byte, error) {
	if s == nil {
		return nil, errNoExporter
	}
	return s.ExportKeyingMaterial(exporterLabel, nil, keyLen)
}

// verify applies Config.Verify to a connection whose other end is supposed to be member. state is nil
// if the connection does not use TLS.
func (cfg *Config) verify(member fabric.MemberID, state *tls.ConnectionState) error {
	if cfg.Verify == nil {
		return nil
	}
	if state == nil || len(state.PeerCertificates) == 0 {
		return fmt.Errorf("%w: member %s has presented no certificate", ErrIdentity, member)
	}

	// The program's error is not wrapped, because the liveness probe must not interpret it.
	if err := cfg.Verify(member, *state); err != nil {
		return fmt.Errorf("%w: the certificate is not that of member %s: %v", ErrIdentity, member, err)
	}
	return nil
}
