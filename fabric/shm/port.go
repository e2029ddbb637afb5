package shm

import (
	"fmt"
	"net"
	"os"
	"path/filepath"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/onesided"
)

// Port is one member's attachment to the shared memory of its host. Its methods
// may be called concurrently; Close not from a handler.
type Port struct {
	*onesided.Port
	dir      string
	endpoint *endpoint
}

// New opens a port. The error lists all faults of the configuration, or says
// what keeps this member from being met.
func New(cfg Config, h fabric.Handler) (*Port, error) {
	m, err := newMedium(&cfg)
	if err != nil {
		return nil, err
	}
	return &Port{onesided.New(cfg.Options, m, fabric.Capabilities{Name: "shm", SameHost: true}, h), cfg.Dir, m.endpoint}, nil
}

// Socket is the path at which peers meet this member.
func (p *Port) Socket() string { return p.endpoint.path }

// Connect has the port meet a peer; see [onesided.Port.Connect]. The address is the peer's socket; the default is in this
// member's own directory. Without a key, being a process of the same user that has reached the directory is all the
// proof there is.
func (p *Port) Connect(id fabric.MemberID, s Session) error {
	if s.Address == "" {
		s.Address = socketPath(p.dir, id)
	}
	if len(s.Address) > maxPath {
		return fmt.Errorf("shm: connect to %s: socket path %q has %d bytes: at most %d", id, s.Address, len(s.Address), maxPath)
	}
	return p.Port.Connect(id, s)
}

// medium is the memory of this host.
type medium struct {
	*endpoint
	*bell
}

func newMedium(cfg *Config) (*medium, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	// The directory that is checked has to be the one that is used: the system follows a link before a
	// slash, and path/filepath does not.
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
	return &medium{at, b}, nil
}

// Accept implements onesided.Medium. Processes of other users get no answer.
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

// endpoint is where a member is met: its socket, and the lock that keeps others
// from taking it over.
type endpoint struct {
	path string
	lock *os.File
	l    *net.UnixListener
}

// Close stops listening.
func (at *endpoint) Close() { at.l.Close() }

// remove gives up the place.
func (at *endpoint) remove() {
	os.Remove(at.path) // the lock is held: nobody else has put it there
	at.lock.Close()
}
