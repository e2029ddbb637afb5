package verbs

import (
	"errors"
	"fmt"
	"net"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/aead"
	"github.com/raftdv/dv/fabric/internal/onesided"
)

// ErrUnsupported: the program was built without RDMA.
var ErrUnsupported = fmt.Errorf("this program was built without RDMA: take etcd-dv-verbs, or build your own with -tags verbs: %w", errors.ErrUnsupported)

// Port is one member's attachment to an RDMA network. Its methods may be called concurrently; Close not from a handler.
type Port struct {
	*onesided.Port
	listen net.Addr
}

// New opens a port. The error lists all faults of the configuration, or says what keeps the device from being used.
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
	dev.Close() // sessions open what is there when they begin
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

// Address is where peers meet this member.
func (p *Port) Address() net.Addr { return p.listen }
