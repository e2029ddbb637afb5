package schedule

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/raftdv/dv/internal/base/errlist"
	"github.com/raftdv/dv/internal/core/election"
)

// These are the defaults of a Config.
const (
	DefaultDevice   = "eth0"
	DefaultVLAN     = 10
	DefaultPriority = 3
)

const (
	minMembers = 2
	maxVLAN    = 4094
	// maxPriority is the highest socket priority that a process can set without CAP_NET_ADMIN.
	maxPriority = 6
	// maxClockError is far beyond any usable value, and keeps the arithmetic from overflowing.
	maxClockError = time.Minute
)

// deviceName matches the names of Linux network devices that a shell does not interpret.
var deviceName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.-]{0,14}$`)

// A Config describes a cluster and its network. The first three fields are required.
type Config struct {
	// Members is the number of members, including learners.
	Members int
	// Rate is the rate of every link.
	Rate Rate
	// ClockError is the largest difference between the true time and the clock of a member or the switch.
	ClockError time.Duration

	// Device is the name of each member's network device. The default is DefaultDevice.
	Device string
	// VLAN is the ID of the VLAN that carries the peer URLs. The default is DefaultVLAN.
	VLAN int
	// Priority is the socket priority of raft's traffic, and its priority code point in the VLAN tag. The
	// default is DefaultPriority.
	Priority int
	// Offload selects commands that make the network card enforce the gates, instead of the kernel.
	Offload bool
}

// validate returns an error that lists every invalid field. The defaults must have been applied.
func (c *Config) validate() error {
	var errs errlist.List
	errs.Require(minMembers <= c.Members && c.Members <= election.MaxMembers,
		"invalid number of members %d: use %d to %d", c.Members, minMembers, election.MaxMembers)
	errs.Require(Mbit <= c.Rate && c.Rate <= maxRate, "invalid rate %v: use %v to %v", c.Rate, Mbit, maxRate)
	errs.Require(0 < c.ClockError && c.ClockError <= maxClockError,
		"invalid clock error %v: use the largest offset that PTP reports, such as 5us", c.ClockError)
	errs.Require(deviceName.MatchString(c.Device), "invalid device %q: use a name that ip link shows", c.Device)
	errs.Require(1 <= c.VLAN && c.VLAN <= maxVLAN, "invalid VLAN %d: use 1 to %d", c.VLAN, maxVLAN)
	errs.Require(1 <= c.Priority && c.Priority <= maxPriority,
		"invalid priority %d: use 1 to %d", c.Priority, maxPriority)
	return errors.Join(errs...)
}

// A Rate is a number of bits per second.
type Rate int64

// These are the units of a Rate.
const (
	Mbit Rate = 1_000_000
	Gbit Rate = 1000 * Mbit

	maxRate = 1000 * Gbit
)

// ParseRate parses a rate in the notation of tc, such as 100mbit or 2.5Gbit. It allows the suffix "/s".
func ParseRate(text string) (Rate, error) {
	lower := strings.TrimSuffix(strings.ToLower(text), "/s")
	for suffix, unit := range map[string]Rate{"mbit": Mbit, "gbit": Gbit} {
		number, ok := strings.CutSuffix(lower, suffix)
		if !ok {
			continue
		}

		n, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
		bits := n * float64(unit)
		if err == nil && float64(Mbit) <= bits && bits <= float64(maxRate) {
			return Rate(bits), nil
		}
	}
	return 0, fmt.Errorf("invalid rate %q: use 1Mbit to 1000Gbit, for example 100Mbit or 2.5Gbit", text)
}

// String returns the rate in Mbit/s, rounded down to one decimal.
func (r Rate) String() string {
	tenths := r / (Mbit / 10)
	return strconv.FormatFloat(float64(tenths)/10, 'f', -1, 64) + " Mbit/s"
}

// timeFor returns the time to send a number of bytes, rounded up to a nanosecond.
func (r Rate) timeFor(bytes int) time.Duration {
	return ceilDiv(time.Duration(8*bytes)*time.Second, time.Duration(r))
}

// FrameTime returns the time to send a full frame. The rate must be positive.
func (r Rate) FrameTime() time.Duration { return r.timeFor(FrameBytes + FrameOverhead) }

func ceilDiv[T ~int | ~int64](a, b T) T { return (a + b - 1) / b }
