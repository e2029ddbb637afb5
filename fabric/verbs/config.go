package verbs

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"time"
)

// Defaults of Device.
const (
	defaultTimeout = 67 * time.Millisecond
	defaultRetries = 3
	defaultPeers   = 8

	// maxRetries: one more means endless to some drivers.
	maxRetries = 6
	// maxRetryTime bounds Timeout × (1 + Retries).
	maxRetryTime = 5 * time.Second
)

// Config says how a port works. The zero value of a field means the default that is stated with it.
type Config struct {
	// Config is the same for all members, but for Self and Incarnation: their segments have one shape.
	Options
	Device
	// Addresses are those that this member is reached by. Where Device.GID is not given, one of them is taken if it is
	// a GID, else any.
	Addresses []netip.Addr
}

// Device says which RDMA device is used, and how.
type Device struct {
	// Name is the device's, as "mlx5_0", or "mlx5_0:2" for its second port. Default: any with an active port.
	Name string
	// GID is an address of the port, or its index. Default: see Config.Addresses; RoCE v2 before v1.
	GID string
	// Listen is where members are met, host:port. Default: the IP address that the GID stands for, or all, and any free port.
	Listen string
	// TrafficClass and ServiceLevel go with all packets.
	TrafficClass, ServiceLevel uint8
	// MTU bounds the bytes of a packet: 256, 512, 1024, 2048 or 4096. Default: what both ports have.
	MTU int
	// Timeout is how long the card waits for an answer, Retries how often it tries again. Defaults 67 ms and 3; at
	// most 6 retries, and 5 s together.
	Timeout time.Duration
	Retries int
	// Peers bounds those that memory is locked for at a time, and with that the memory: see the package's comment. One that
	// has ended its session counts until all that it sent is delivered. Default 8.
	Peers int
}

// ParseDevice reads settings as "device=mlx5_0,gid=3,traffic-class=106".
func ParseDevice(text string) (d Device, err error) {
	var errs []error
	number := func(name, value string, bits int) uint64 {
		n, err := strconv.ParseUint(value, 10, bits)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s=%q is no number below %d", name, value, uint64(1)<<bits))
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
			if d.Timeout, err = time.ParseDuration(value); err != nil {
				errs = append(errs, fmt.Errorf("timeout=%q is no duration: write it like 67ms", value))
			}
		default:
			errs = append(errs, fmt.Errorf("%q is unknown: use device, gid, listen, traffic-class, service-level, mtu, timeout, retries, peers", name))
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

// Validate lists all faults.
func (d Device) Validate() error {
	var errs []error
	d = d.withDefaults()
	if d.Timeout < 0 || d.Retries < 0 || d.Retries > maxRetries || d.Timeout*time.Duration(1+d.Retries) > maxRetryTime {
		errs = append(errs, fmt.Errorf("a timeout of %v and %d retries: use at most %d retries, and %v together", d.Timeout, d.Retries, maxRetries, maxRetryTime))
	}
	if d.Peers < 0 {
		errs = append(errs, fmt.Errorf("memory for %d peers: use at least 1", d.Peers))
	}
	if d.MTU != 0 && (d.MTU < 256 || d.MTU > 4096 || d.MTU&(d.MTU-1) != 0) {
		errs = append(errs, fmt.Errorf("an MTU of %d: use 256, 512, 1024, 2048 or 4096", d.MTU))
	}
	return errors.Join(errs...)
}

// Validate lists all faults.
func (c *Config) Validate() error {
	if err := errors.Join(c.Options.Validate(), c.Device.Validate()); err != nil {
		return fmt.Errorf("verbs: bad configuration: %w", err)
	}
	return nil
}
