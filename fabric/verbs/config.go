package verbs

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/raftdv/dv/fabric/internal/onesided"
	"github.com/raftdv/dv/internal/base/errlist"
)

// Default values of the Device fields.
const (
	defaultTimeout = 67 * time.Millisecond
	defaultRetries = 3
	defaultPeers   = 8

	// maxRetries is 6 because some drivers treat 7 as unlimited.
	maxRetries = 6
	// maxRetryTime limits Timeout × (1 + Retries).
	maxRetryTime = 5 * time.Second
)

// Config configures a [Port]. The zero value of a field selects its default.
type Config struct {
	// Options must be the same for all members, except for Self and Incarnation, because all
	// segments must have the same layout.
	Options
	Device
	// Addresses lists this member's IP addresses. If Device.GID is empty, a GID that matches one of
	// them is preferred.
	Addresses []netip.Addr
}

// Device selects and configures an RDMA device.
type Device struct {
	// Name is the device name, such as "mlx5_0", or "mlx5_0:2" for its second port. By default, it
	// is the device that has one of Config.Addresses, or else any with an active port. InfiniBand
	// ports have no IP address, so name the device if the machine has several.
	Name string
	// GID is one of the port's addresses, or its index. The default prefers a match in
	// Config.Addresses, and RoCE v2 over v1.
	GID string
	// Listen is the TCP host:port for handshakes. The default is a free port on the GID's IP
	// address, or on all addresses if the GID has none.
	Listen string
	// TrafficClass and ServiceLevel are set on all packets.
	TrafficClass uint8
	ServiceLevel uint8
	// MTU limits the packet size to 256, 512, 1024, 2048 or 4096 bytes. The default is the smaller
	// MTU of the two ports.
	MTU int
	// Timeout is how long the NIC waits for an ack (default 67ms), and Retries is how often it
	// retransmits (default 3, at most 6). All attempts together must not exceed 5s.
	Timeout time.Duration
	Retries int
	// Peers limits the number of peers for which memory is locked at one time. A closed session
	// counts until all its frames have been delivered. The default is 8.
	Peers int
}

// ParseDevice parses and validates comma-separated settings, such as
// "device=mlx5_0,gid=3,traffic-class=106".
func ParseDevice(text string) (d Device, err error) {
	var errs []error
	number := func(name, value string, bits int) uint64 {
		n, err := strconv.ParseUint(value, 10, bits)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s=%q: must be a number below %d", name, value, uint64(1)<<bits))
		}
		return n
	}

	for part := range strings.SplitSeq(text, ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(part), "=")
		switch name {
		case "":
		case "device":
			d.Name = value
		case "gid":
			d.GID = value
		case "listen":
			d.Listen = value
		case "traffic-class":
			d.TrafficClass = uint8(number(name, value, 8))
		case "service-level":
			d.ServiceLevel = uint8(number(name, value, 4))
		case "mtu":
			d.MTU = int(number(name, value, 16))
		case "retries":
			d.Retries = int(number(name, value, 3))
		case "peers":
			d.Peers = int(number(name, value, 8))
		case "timeout":
			d.Timeout, err = time.ParseDuration(value)
			if err != nil {
				errs = append(errs, fmt.Errorf("timeout=%q: must be a duration such as 67ms", value))
			}
		default:
			errs = append(errs, fmt.Errorf(
				"unknown RDMA setting %q: "+
					"use device, gid, listen, traffic-class, service-level, mtu, timeout, retries or peers",
				name))
		}
	}
	return d, errors.Join(append(errs, d.Validate())...)
}

func (d Device) withDefaults() Device {
	d.Timeout = cmp.Or(d.Timeout, defaultTimeout)
	d.Retries = cmp.Or(d.Retries, defaultRetries)
	d.Peers = cmp.Or(d.Peers, defaultPeers)
	return d
}

// Validate returns an error that lists every invalid field, or nil.
func (d Device) Validate() error {
	var errs errlist.List
	d = d.withDefaults()

	validRetries := d.Retries >= 0 && d.Retries <= maxRetries
	validTimeout := d.Timeout >= 0 && d.Timeout*time.Duration(1+d.Retries) <= maxRetryTime
	errs.Require(validRetries && validTimeout,
		"invalid timeout %v or retries %d: use at most %d retries, and at most %v for all attempts",
		d.Timeout, d.Retries, maxRetries, maxRetryTime)
	errs.AddIf(d.Peers < 0, "invalid setting peers=%d: must be at least 1", d.Peers)

	validMTU := d.MTU >= 256 && d.MTU <= 4096 && d.MTU&(d.MTU-1) == 0
	errs.AddIf(d.MTU != 0 && !validMTU, "invalid MTU of %d: use 256, 512, 1024, 2048 or 4096", d.MTU)
	return errors.Join(errs...)
}

// Validate returns an error that lists every invalid field, or nil.
func (c *Config) Validate() error {
	port := onesided.Config{Options: c.Options}
	if err := errors.Join(port.Validate(), c.Device.Validate()); err != nil {
		return fmt.Errorf("verbs: invalid configuration: %w", err)
	}
	return nil
}
