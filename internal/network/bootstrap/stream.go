package bootstrap

import (
	"crypto/ecdh"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/stream"
	"github.com/raftdv/dv/internal/base/chans"
)

// A controlStream is a connection to a peer after the HTTP upgrade and the handshake have
// completed.
type controlStream struct {
	conn   net.Conn
	theirs *hello

	// These fields are set if this member dialed.
	url       url.URL
	via       fabric.MemberID // the relay, or 0 for a direct stream
	ours      *hello
	token     []byte // the token in ours
	sentProof []byte // the last proof sent for this stream; guarded by Peer.mu

	// authenticated means that the peer dialed, and proved that it owns its URL. Peer.mu guards it.
	authenticated bool

	tls        bool              // the peer URL has a TLS scheme
	encrypted  bool              // the connection actually uses TLS
	transcript [sha256.Size]byte // the hash of both hellos
	secret     []byte
	noSession  error // why no session keys can be derived, or nil

	remote netip.Addr      // the address that this member reached, if it dialed directly
	opened time.Time       // when the stream was attached to its port
	done   <-chan struct{} // closed when the stream ends
}

// isOpen reports whether the stream is attached to a port and has not ended. It returns false for a
// nil stream.
func (s *controlStream) isOpen() bool {
	if s == nil || s.done == nil {
		return false
	}

	return !chans.IsClosed(s.done)
}

// remoteIP returns the address of the other end of conn, or the zero value if that is not TCP.
func remoteIP(conn net.Conn) netip.Addr {
	if addr, ok := conn.RemoteAddr().(*net.TCPAddr); ok {
		return addr.AddrPort().Addr()
	}
	return netip.Addr{}
}

// secure reports whether the stream uses TLS or is supposed to.
func (s *controlStream) secure() bool { return s.tls || s.encrypted }

// agree derives the stream's shared secret from the two members' handshake messages, exactly as
// they were sent. session is the TLS session, or nil.
func (s *controlStream) agree(own *ecdh.PrivateKey, session *tls.ConnectionState, request, answer string) {
	s.transcript = hashHellos(request, answer)
	s.encrypted = session != nil

	// If TLS is expected, keys that are not bound to it would be weaker than the user assumes.
	var keying []byte
	if s.secure() {
		var err error
		keying, err = exporter(session)
		if err != nil {
			s.noSession = fmt.Errorf("cannot derive session keys for UDP, shared memory and RDMA: %w", err)
			return
		}
	}

	s.secret, s.noSession = streamSecret(own, s.theirs.Key, keying, request, answer)
}

// receive attaches the stream to port for receiving the peer's frames. It closes the stream on
// error.
func (s *controlStream) receive(port *stream.Port) error {
	done, err := port.AttachReceive(fabric.MemberID(s.theirs.From), s.session(), s.conn, nil)
	return s.taken(done, err)
}

// send attaches the stream to port for sending frames to the peer. It closes the stream on error.
func (s *controlStream) send(port *stream.Port, buffered []byte) error {
	done, err := port.AttachSend(fabric.MemberID(s.theirs.From), s.session(), s.conn, buffered)
	return s.taken(done, err)
}

// taken records the result of attaching the stream to a port.
func (s *controlStream) taken(done <-chan struct{}, err error) error {
	if err != nil {
		s.conn.Close()
		return err
	}

	s.opened = time.Now()
	s.done = done
	return nil
}

// session returns the parameters that the stream fabric needs for this connection.
func (s *controlStream) session() stream.Session {
	return stream.Session{
		PeerIncarnation: s.theirs.Incarnation,
		Checksum:        !s.encrypted, // TLS detects corruption itself.
		Socket:          socketUnder(s.conn),
		Direct:          !s.encrypted,
	}
}

// curve is the curve of the key exchange. Unlike X25519, P-256 is allowed in FIPS 140-only mode.
var curve = ecdh.P256()

// publicKeyLen is the length of an uncompressed point of curve.
const publicKeyLen = 65

func newKey() (*ecdh.PrivateKey, error) {
	priv, err := curve.GenerateKey(rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate session key: %w", err)
	}
	return priv, nil
}
