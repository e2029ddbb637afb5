//go:build long

package scheduled

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

// The emulated network connects three hosts to one switch:
//
//	hostI.10 -> hostI ---> bridge ---> portJ ---> hostJ -> hostJ.10
//	VLAN        network                one FIFO queue
//	            card                   at lineRate
//
// A veth device has no line rate, so token buckets stand in for it. The one on portJ is the link
// from the switch, which all traffic shares without regard to its priority, with and without the
// recipe. The ones on hostI make the host's queues drain at the line rate, as a network card does.
// taprio must be the root queueing discipline, so it has one below each of its queues. The recipe
// never opens both gates at once, so the two do not add up. A bucket fills while its gate is closed,
// so up to two more frames leave in each window than a card would send, and wait at portJ.
const (
	// lineRate is the rate of every link in bits per second.
	lineRate = 100_000_000
	// frameOverhead counts the bytes of a frame that Linux does not: the VLAN tag, checksum,
	// preamble and interpacket gap.
	frameOverhead = 28
	// shaper is a link at lineRate. Its queue holds 1,000 full frames, which is the default in
	// Linux. Its bucket holds a little more than one, so that a late timer costs no capacity.
	shaper = "tbf rate $RATE overhead $OVERHEAD burst 2000 limit 1514000"

	// addressScript gives a host's VLAN device an address. As in package vm, a routing table for
	// each host prevents Linux from delivering the traffic locally.
	addressScript = `
ip addr add $ADDRESS/24 dev $DEV.10
ip route add local $ADDRESS dev $DEV.10 table $TABLE
ip route add 10.9.0.0/24 dev $DEV.10 table $TABLE
ip rule add pref 10 iif lo from $ADDRESS lookup $TABLE
`
	// firstTable is the number of the first host's routing table.
	firstTable = 200

	switchScript = "tc qdisc add dev $PORT root " + shaper

	// Linux 6.1 stops the schedule when a child of taprio is replaced. This script therefore deletes
	// the VLAN device, so that the recipe can be run again.
	scheduledCardScript = `
tc qdisc replace dev $DEV parent 100:1 ` + shaper + `
tc qdisc replace dev $DEV parent 100:2 ` + shaper + `
ip link del $DEV.10
`
	unscheduledCardScript = `
tc qdisc del dev $DEV root
tc qdisc add dev $DEV root ` + shaper
)

// address returns the IP address of the host with index i.
func address(i int) string { return fmt.Sprintf("10.9.0.%d", i+1) }

// switchPort returns the name of the switch's device that leads to the host with index i.
func switchPort(i int) string { return fmt.Sprintf("port%d", i+1) }

// runOnHosts runs a shell script once for each host, and returns the outputs.
func runOnHosts(t *testing.T, script string) (outputs [members]string) {
	t.Helper()
	for i := range members {
		cmd := exec.CommandContext(t.Context(), "sh", "-euc", script)
		cmd.Env = append(os.Environ(),
			fmt.Sprint("DEV=host", i+1),
			fmt.Sprint("SLOT=", i),
			fmt.Sprint("PORT=", switchPort(i)),
			fmt.Sprint("ADDRESS=", address(i)),
			fmt.Sprint("TABLE=", firstTable+i),
			fmt.Sprint("RATE=", lineRate),
			fmt.Sprint("OVERHEAD=", frameOverhead),
		)

		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("host %d: %s\n%v: %s", i+1, script, err, out)
		}
		outputs[i] = string(out)
	}
	return outputs
}

// bitsToHosts returns how many bits the switch has sent to each host, including frameOverhead.
func bitsToHosts(t *testing.T) (bits [members]int64) {
	t.Helper()
	for i := range members {
		dir := "/sys/class/net/" + switchPort(i) + "/statistics/"
		bytes := readCounter(t, dir+"tx_bytes")
		frames := readCounter(t, dir+"tx_packets")
		bits[i] = 8 * (bytes + frames*frameOverhead)
	}
	return bits
}

func readCounter(t *testing.T, file string) int64 {
	t.Helper()
	text, err := os.ReadFile(file)
	check(t, err)
	n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	check(t, err)
	return n
}

// A recipe holds the guide's instructions.
type recipe struct {
	script   string
	priority int
}

var (
	recipeScript   = regexp.MustCompile("(?s)\n```sh\n(.*?)```")
	recipePriority = regexp.MustCompile("`--dv-priority=([0-9]+)`")
)

func readRecipe(t *testing.T, file string) recipe {
	t.Helper()
	page, err := os.ReadFile(file)
	check(t, err)

	scripts := recipeScript.FindAllSubmatch(page, -1)
	flag := recipePriority.FindSubmatch(page)
	if len(scripts) != 1 || flag == nil {
		t.Fatalf("%s must contain exactly one shell script, and a value for --dv-priority", file)
	}

	priority, err := strconv.Atoi(string(flag[1]))
	check(t, err)
	return recipe{script: string(scripts[0][1]), priority: priority}
}

// A window is the part of each cycle in which a gate is open.
type window struct {
	start  time.Duration
	length time.Duration
	cycle  time.Duration
}

// contains reports whether the gate is open at a time on taprio's clock.
func (w window) contains(at time.Duration) bool {
	offset := at%w.cycle - w.start
	return offset >= 0 && offset < w.length
}

// share returns the fraction of the time in which the gate is open.
func (w window) share() float64 { return float64(w.length) / float64(w.cycle) }

// A schedule holds one host's windows for raft and for other traffic.
type schedule struct {
	raft  window
	other window
}

var scheduleEntry = regexp.MustCompile(`gatemask (\S+) interval ([0-9]+)`)

// readSchedules returns the schedules that the kernel has installed on the hosts.
func readSchedules(t *testing.T) (all [members]schedule) {
	t.Helper()
	for i, text := range runOnHosts(t, "tc qdisc show dev $DEV root") {
		s := &all[i]
		var elapsed time.Duration
		for _, entry := range scheduleEntry.FindAllStringSubmatch(text, -1) {
			length, err := time.ParseDuration(entry[2] + "ns")
			check(t, err)

			switch entry[1] {
			case "0":
			case "0x1":
				s.other = window{start: elapsed, length: length}
			case "0x2":
				s.raft = window{start: elapsed, length: length}
			default:
				t.Fatalf("host %d opens several gates at once, which would raise the capacity of its link:\n%s", i+1, text)
			}
			elapsed += length
		}

		if s.raft.length == 0 || s.other.length == 0 {
			t.Fatalf("host %d lacks a window for raft or for other traffic:\n%s", i+1, text)
		}
		s.raft.cycle = elapsed
		s.other.cycle = elapsed
	}
	return all
}

// idleTime returns how long the virtual machine's only CPU has been idle.
func idleTime(t *testing.T) time.Duration {
	t.Helper()
	text, err := os.ReadFile("/proc/uptime")
	check(t, err)
	idle, err := time.ParseDuration(strings.Fields(string(text))[1] + "s")
	check(t, err)
	return idle
}
