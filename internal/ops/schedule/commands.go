package schedule

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

// priorities is the number of socket priorities in the map of a taprio queueing discipline.
const priorities = 16

// These are taprio's gate masks. Traffic class 0 is other traffic, and class 1 is raft's.
const (
	gatesClosed = 0b00
	gateOther   = 0b01
	gateRaft    = 0b10
)

// maxOffloadedEntry is the longest entry of a schedule that the card enforces. Some cards of the driver stmmac
// store an entry's nanoseconds in 20 bits, and Linux 6.12 lets one of up to 21 bits overflow into the gate mask.
const maxOffloadedEntry = time.Millisecond

// ptpTimeout is how long ptp4l must wait for a frame to leave the card before it declares its port faulty. It
// exceeds MaxLoadedDelivery, which bounds the wait in raft's queue. The default is 1 ms in linuxptp 3, and 10 ms in 4.
const ptpTimeout = 50 * time.Millisecond

// VLANDevice returns the name of the device that VLANCommand creates. It does not contain the name of
// the parent device, because the result could exceed Linux's limit of 15 characters.
func (s Schedule) VLANDevice() string { return fmt.Sprint("vlan", s.VLAN) }

// VLANCommand returns the shell command that creates a member's VLAN device, which copies the socket
// priority of raft's traffic into the tag.
func (s Schedule) VLANCommand() string {
	return fmt.Sprintf("ip link add link %s name %s up type vlan id %d egress-qos-map %d:%[4]d",
		s.Device, s.VLANDevice(), s.VLAN, s.Priority)
}

// GateCommand returns the shell command that installs the schedule on a member. Members are indexed
// from 0. The command spans several lines.
func (s Schedule) GateCommand(member int) string {
	classes := slices.Repeat([]string{"0"}, priorities)
	classes[s.Priority] = "1"
	mode := "clockid CLOCK_TAI"
	if s.Offload {
		mode = "flags 2"
	}
	lines := []string{
		fmt.Sprintf("tc qdisc replace dev %s root handle 100: taprio num_tc 2 queues 1@0 1@1", s.Device),
		fmt.Sprintf("map %s base-time 0 %s", strings.Join(classes, " "), mode),
	}

	var elapsed time.Duration
	holdUntil := func(gates int, end time.Duration) {
		entries := time.Duration(1)
		if s.Offload {
			entries = ceilDiv(end-elapsed, maxOffloadedEntry)
		}

		// The entries are equally long, because Linux rejects one that is too short.
		for ; entries > 0; entries-- {
			length := (end - elapsed) / entries
			lines = append(lines, fmt.Sprintf("sched-entry S %02x %d", gates, length.Nanoseconds()))
			elapsed += length
		}
	}
	holdUntil(gatesClosed, s.WindowStart(member))
	holdUntil(gateRaft, s.WindowStart(member)+s.Window())
	holdUntil(gatesClosed, s.OtherStart())
	holdUntil(gateOther, s.OtherStart()+s.Other)
	holdUntil(gatesClosed, s.Cycle)

	return strings.Join(lines, " \\\n    ")
}

// SetupCommands returns the lines of a shell script that sets up a member, which is indexed from 0.
func (s Schedule) SetupCommands(member int) string {
	script := s.VLANCommand() + "\n"
	if s.Offload {
		// Linux cannot move a running schedule into the card. The command fails if there is none.
		script += fmt.Sprintf("tc qdisc del dev %s root 2>/dev/null || true\n", s.Device)
	}
	return script + s.GateCommand(member) + "\n"
}

// PTPSettings returns the lines that the configuration of ptp4l needs on a member. They put its frames into raft's
// queue, because other traffic can delay or drop them without bound. Only the transport L2 applies the priority.
func (s Schedule) PTPSettings() string {
	return fmt.Sprintf("network_transport L2\nsocket_priority %d\ntx_timestamp_timeout %d\n",
		s.Priority, ptpTimeout.Milliseconds())
}

// Summary returns several lines that describe the schedule and its bounds.
func (s Schedule) Summary() string {
	var b strings.Builder
	line := func(label, format string, args ...any) {
		fmt.Fprintf(&b, "%-21s%s\n", label+":", fmt.Sprintf(format, args...))
	}

	line("Cycle", "%v, with %d slots of %v and %v for other traffic (%d%% of the link)",
		s.Cycle, s.Members, s.Slot, s.Other, 100*s.Other/s.Cycle)
	line("Capacity", "%v for each member's raft traffic, to all peers together", s.Capacity())
	line("Worst-case delivery", "%v for one full frame, and %v for one to each peer",
		s.Delivery(1), s.Delivery(s.Members-1))
	line("Vote under load", "%v, behind as many entries as the sender queues", s.LoadedDelivery())
	line("Three rounds", "the bound on elections holds under load if disks sync within %v",
		s.LongestSync().Truncate(time.Millisecond))
	line("Largest value", "%d KiB, which reaches all members within %v",
		s.LargestValue()/valueUnit, MaxValueTime.Round(time.Millisecond))
	line("Switch", "open only the gate of VLAN %d, PCP %d for the first %v of each cycle",
		s.VLAN, s.Priority, roundUp(s.OtherStart()+s.Transit()))
	return b.String()
}

// Write prints the summary, followed by the settings of ptp4l and the commands for each member.
func (s Schedule) Write(w io.Writer) error {
	var b strings.Builder
	b.WriteString(s.Summary())
	fmt.Fprintf(&b, "\n# On every member, in the section [global] of ptp4l.conf:\n%s", s.PTPSettings())
	for i := range s.Members {
		fmt.Fprintf(&b, "\n# On member %d, as root, while the link is up:\n%s", i+1, s.SetupCommands(i))
	}

	fmt.Fprintf(&b, "\nGive each peer URL's address to %s, and start etcd-dv with --dv-priority=%d.\n",
		s.VLANDevice(), s.Priority)
	if s.LargestValue() < etcdMaxRequestBytes {
		fmt.Fprintf(&b, "To reject puts that do not fit, add --max-request-bytes=%d.\n", s.LargestValue())
	}
	b.WriteString("Repeat tc qdisc replace whenever the link comes up.\n")
	if s.Offload {
		b.WriteString("An Intel i225 may refuse that, and keeps its schedule. " +
			"Do not repeat tc qdisc del, which resets that card's link.\n")
	} else {
		b.WriteString("The bounds hold only if the card enforces the gates: add --offload for those commands.\n")
	}
	fmt.Fprintf(&b, "Check each member with raftdv doctor --require=time-triggered --priority=%d.\n", s.Priority)

	_, err := io.WriteString(w, b.String())
	return err
}
