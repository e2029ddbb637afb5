package verbs

import (
	"cmp"
	"errors"
	"fmt"
	"net"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/aead"
	"github.com/raftdv/dv/fabric/internal/onesided"
)

// ErrUnsupported means that the binary was built without RDMA support.
var ErrUnsupported = fmt.Errorf(
	"this binary was built without RDMA support: use etcd-dv-verbs, or build with -tags verbs: %w",
	errors.ErrUnsupported)

// Port is a member's endpoint on an RDMA network. Its methods are safe
// for concurrent use, but Close must not be called from a handler.
type Port struct {
	port   *onesided.Port
	listen net.Addr
}

// New opens a port that reports events to h. It fails if the configuration is invalid or no
// matching RDMA device can be opened.
func New(cfg Config, h fabric.Handler) (*Port, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if err := aead.Available(); err != nil {
		return nil, err
	}

	// Open the device once, to fail early and to learn its address.
	cfg.Device = cfg.Device.withDefaults()
	dev, address, err := openDevice(&cfg)
	if err != nil {
		return nil, fmt.Errorf("verbs: member %s: %w", cfg.Self, err)
	}
	dev.Close() // the first session reopens the device

	cfg.Listen = cmp.Or(cfg.Listen, net.JoinHostPort(address, "0"))
	l, err := net.Listen("tcp", cfg.Listen)
	if err != nil {
		return nil, fmt.Errorf("verbs: member %s: %w", cfg.Self, err)
	}

	open := func() (device, error) {
		d, _, err := openDevice(&cfg)
		return d, err
	}
	return newPort(open, l, cfg, h), nil
}

func newPort(open func() (device, error), l net.Listener, cfg Config, h fabric.Handler) *Port {
	return &Port{
		port:   onesided.New(onesided.Config{Options: cfg.Options}, newMedium(open, l, &cfg), "verbs", h),
		listen: l.Addr(),
	}
}

// Address returns the TCP address on which the port accepts handshakes.
func (p *Port) Address() net.Addr { return p.listen }

// Connect starts establishing a session with a peer in the background, and reestablishes it
// whenever the link fails. If s differs from the current session, it replaces that session, whose
// unacknowledged frames are reported as lost. Connect returns [ErrStaleSession] if s refers to an
// older incarnation than before.
func (p *Port) Connect(id fabric.MemberID, s Session) error {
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
