package shm

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/onesided"
)

// Port is a member's endpoint on the shared-memory fabric. Its methods are safe
// for concurrent use, but Close must not be called from a handler.
type Port struct {
	port     *onesided.Port
	dir      string
	endpoint *endpoint
}

// New opens a port that reports events to h. It fails if the configuration is invalid, or with
// [ErrDirectory], [ErrInUse] or [ErrUnsupported] if it cannot listen for peers.
func New(cfg Config, h fabric.Handler) (*Port, error) {
	m, err := newMedium(&cfg)
	if err != nil {
		return nil, err
	}
	return &Port{
		port:     onesided.New(onesided.Config{Options: cfg.Options}, m, "shm", h),
		dir:      cfg.Dir,
		endpoint: m.endpoint,
	}, nil
}

// Socket returns the path of the Unix socket on which the port listens.
func (p *Port) Socket() string { return p.endpoint.path }

// Connect starts establishing a session with a peer in the background, and reestablishes it
// whenever the link fails. The handler's Link method reports when the link is up. If s.Address is
// empty, Connect uses the peer's socket in Config.Dir.
//
// If s differs from the current session, it replaces that session, whose unacknowledged frames are
// reported as lost. Connect returns [ErrStaleSession] if s refers to an older incarnation of the
// peer than an earlier call did.
func (p *Port) Connect(id fabric.MemberID, s Session) error {
	s.Address = cmp.Or(s.Address, socketPath(p.dir, id))
	if len(s.Address) > maxPath {
		return fmt.Errorf("shm: connect to %s: socket path %q has %d bytes, but the limit is %d",
			id, s.Address, len(s.Address), maxPath)
	}
	return p.port.Connect(id, onesided.Session(s))
}

// Disconnect ends the session with a peer. Send returns [fabric.ErrUnknownPeer]
// for that peer until Connect is called again.
func (p *Port) Disconnect(id fabric.MemberID) { p.port.Disconnect(id) }

// SetGate allows (open is true) or blocks traffic with a peer. Traffic is allowed by default.
// Blocking it takes the link down until it is allowed again.
func (p *Port) SetGate(id fabric.MemberID, open bool) { p.port.SetGate(id, open) }

// Send implements [fabric.Port].
func (p *Port) Send(batch []fabric.Outgoing) error { return p.port.Send(batch) }

// Publish implements [fabric.Port].
func (p *Port) Publish(row fabric.Row, prompt []fabric.MemberID) error {
	return p.port.Publish(row, prompt)
}

// WithholdRow implements [fabric.RowWithholder].
func (p *Port) WithholdRow(id fabric.MemberID, on bool) { p.port.WithholdRow(id, on) }

// Capabilities implements [fabric.Port].
func (p *Port) Capabilities() fabric.Capabilities { return p.port.Capabilities() }

// Now implements [fabric.Port]. The result is marked as logical time, because the local clock is
// not synchronized with those of other members.
func (p *Port) Now() fabric.Time { return p.port.Now() }

// Stats implements [fabric.StatsReporter]. Each ring slot counts as one datagram.
func (p *Port) Stats(dst []fabric.LinkStats) []fabric.LinkStats { return p.port.Stats(dst) }

// Close implements [fabric.Port].
func (p *Port) Close() error { return p.port.Close() }

// medium implements onesided.Medium with shared memory and Unix sockets.
type medium struct {
	*endpoint
	*bell
}

func newMedium(cfg *Config) (*medium, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}

	// Clean the path so that the directory that is checked is the one that is used. The kernel
	// follows a symbolic link that precedes a slash, but path/filepath resolves paths lexically.
	cfg.Dir = filepath.Clean(cfg.Dir)
	at, err := openEndpoint(cfg)
	if err != nil {
		return nil, fmt.Errorf("shm: member %s: %w", cfg.Self, err)
	}

	b, err := newBell()
	if err != nil {
		at.Close()
		at.remove()
		return nil, fmt.Errorf("shm: member %s: %w", cfg.Self, err)
	}
	return &medium{endpoint: at, bell: b}, nil
}

// Accept implements onesided.Medium. It silently closes connections from processes of other users.
func (m *medium) Accept() (onesided.Conn, error) {
	for {
		c, err := m.l.AcceptUnix()
		if err != nil {
			return nil, err
		}
		if checkUser(c) == nil {
			return &conn{UnixConn: c, bell: m.bell, file: -1}, nil
		}
		c.Close()
	}
}

// Dial implements onesided.Medium.
func (m *medium) Dial(address string) (onesided.Conn, error) {
	c, err := net.DialUnix("unixpacket", nil, &net.UnixAddr{Name: address, Net: "unixpacket"})
	if err != nil {
		return nil, err
	}
	if err := checkUser(c); err != nil {
		c.Close()
		return nil, err
	}
	return &conn{UnixConn: c, bell: m.bell, file: -1}, nil
}

// Release implements onesided.Medium.
func (m *medium) Release() {
	m.bell.release()
	m.remove()
}

// endpoint is a member's listening socket, together with the lock file that stops other processes
// from replacing it.
type endpoint struct {
	path string
	lock *os.File
	l    *net.UnixListener
}

// Close stops listening.
func (at *endpoint) Close() { at.l.Close() }

// remove deletes the socket file and releases the lock.
func (at *endpoint) remove() {
	os.Remove(at.path) // safe, because no other process can create the socket while the lock is held
	at.lock.Close()
}
