package verbs

import (
	"errors"
	"fmt"
	"net"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/aead"
	"github.com/raftdv/dv/fabric/internal/onesided"
)

// ErrUnsupported means that the binary was built without RDMA support.
var ErrUnsupported = fmt.Errorf("this program was built without RDMA: take etcd-dv-verbs, or build your own with -tags verbs: %w", errors.ErrUnsupported)

// Port is a member's endpoint on an RDMA network. It implements [fabric.Port]. In addition,
// Connect(id, session) establishes a [Session] with a peer in the background, Disconnect(id) ends
// it, and SetGate(id, open) allows or blocks traffic with a peer.
//
// The methods are safe for concurrent use, but Close must not be called from a handler.
type Port struct {
	*onesided.Port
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
	cfg.Options, cfg.Device = cfg.WithDefaults(), cfg.Device.withDefaults()
	dev, address, err := openDevice(&cfg)
	if err != nil {
		return nil, fmt.Errorf("verbs: member %s: %w", cfg.Self, err)
	}
	dev.Close() // the first session reopens the device
	if cfg.Listen == "" {
		cfg.Listen = net.JoinHostPort(address, "0")
	}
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
	return &Port{onesided.New(cfg.Options, newMedium(open, l, &cfg), fabric.Capabilities{Name: "verbs", Encrypted: true}, h), l.Addr()}
}

// Address returns the TCP address on which the port accepts handshakes.
func (p *Port) Address() net.Addr { return p.listen }
