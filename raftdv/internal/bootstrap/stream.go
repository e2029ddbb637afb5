package bootstrap

import (
	"crypto/ecdh"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"net"
	"net/url"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/stream"
)

// controlStream is one upgraded connection after both hellos. A nil one is not open.
type controlStream struct {
	conn      net.Conn
	url       url.URL  // that this member dialled
	via       types.ID // the relay that it came by; 0: none
	ours      *hello   // what was said then
	theirs    *hello
	token     []byte // that this member gave out when it dialled
	shown     []byte // the proof that this member has last shown for it; guarded by the peer's lock
	proven    bool   // the peer dialled, and showed the token; guarded by the peer's lock
	tls       bool   // the peer URL asks for TLS
	sealed    bool   // the connection has it
	secret    []byte
	noSession error // why no key for udp, shm and verbs can be had

	opened time.Time       // when it was given to its port
	done   <-chan struct{} // closed when it ends
	hungUp bool            // guarded by the peer's lock
}

// isOpen reports whether the stream was taken by its port and has not ended.
func (s *controlStream) isOpen() bool {
	if s == nil || s.done == nil {
		return false
	}
	select {
	case <-s.done:
		return false
	default:
		return true
	}
}

// secure: the peer URL asks for TLS, or the connection has it.
func (s *controlStream) secure() bool { return s.tls || s.sealed }

// agree makes the secret of the two ends from both hellos as they were sent. session is that of
// TLS, if there is any.
func (s *controlStream) agree(own *ecdh.PrivateKey, session *tls.ConnectionState, request, answer string) {
	var keying []byte
	if s.sealed = session != nil; s.secure() {
		if keying, s.noSession = exporter(session); s.noSession != nil {
			s.noSession = fmt.Errorf("no keys for udp, shm and verbs: %w", s.noSession)
			return
		}
	}
	s.secret, s.noSession = streamSecret(own, s.theirs.Key, keying, request, answer)
}

// receive has a port take the peer's frames from the stream. After an error it is closed.
func (s *controlStream) receive(port *stream.Port) error {
	done, err := port.AttachReceive(fabric.MemberID(s.theirs.From), s.session(), s.conn, nil)
	return s.taken(done, err)
}

// send has a port send frames to the peer by the stream. After an error it is closed.
func (s *controlStream) send(port *stream.Port, buffered []byte) error {
	done, err := port.AttachSend(fabric.MemberID(s.theirs.From), s.session(), s.conn, buffered)
	return s.taken(done, err)
}

func (s *controlStream) taken(done <-chan struct{}, err error) error {
	if err != nil {
		s.conn.Close()
		return err
	}
	s.opened, s.done = time.Now(), done
	return nil
}

// session is what the stream fabric has to know of an upgraded connection.
func (s *controlStream) session() stream.Session {
	return stream.Session{
		PeerIncarnation: s.theirs.Incarnation, Checksum: !s.sealed,
		Socket: socketUnder(s.conn), Direct: !s.sealed,
	}
}

// curve is that of the key exchange. Unlike X25519, P-256 is allowed in FIPS 140-only mode.
var curve = ecdh.P256()

// publicKeyLen is the length of an uncompressed point of curve.
const publicKeyLen = 65

func newKey() (*ecdh.PrivateKey, error) {
	priv, err := curve.GenerateKey(rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("session key: %w", err)
	}
	return priv, nil
}
