package doctor

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/internal/ops/schedule"
)

const reinstallRemedy = "run this member's tc command from raftdv schedule"

// maxCardOffset is how far a card's clock may be from CLOCK_TAI. PTP keeps it far closer, and the clock of a card
// that runs freely drifts this far within seconds.
const maxCardOffset = 100 * time.Microsecond

// A scheduledHost holds the configuration that the probes of a time-triggered network inspect.
type scheduledHost struct {
	priority int

	taprios   []taprio
	taprioErr error
	vlans     []vlan
	vlanErr   error
}

// checkSchedule runs the probes of a time-triggered network. The report is empty if this machine shows
// no schedule, unless opts requires one.
func (m *machine) checkSchedule(ctx context.Context, opts Options) Report {
	taprios, found, err := m.readTaprios(ctx)
	if !found && !opts.RequireSchedule {
		return Report{}
	}

	h := &scheduledHost{priority: cmp.Or(opts.Priority, schedule.DefaultPriority), taprios: taprios, taprioErr: err}
	h.vlans, h.vlanErr = m.readVLANs(ctx)

	// Other devices may have schedules for other applications.
	if slices.ContainsFunc(h.taprios, h.tagsPriority) {
		h.taprios = slices.DeleteFunc(h.taprios, func(t taprio) bool { return !h.tagsPriority(t) })
	}
	return runProbes(ctx, m, h.probes(), []fabric{timeTriggered})
}

func (h *scheduledHost) probes() []probe {
	return []probe{
		{
			name:   scheduleProbe,
			about:  "a running schedule (taprio)",
			check:  h.checkRunning,
			remedy: reinstallRemedy + ", in the member's network namespace",
		},
		{
			name:   priorityClass,
			about:  fmt.Sprintf("a queue for priority %d alone", h.priority),
			check:  h.eachDevice(h.checkClass),
			remedy: "pass the value of --dv-priority as --priority, or delete the root qdisc and " + reinstallRemedy,
		},
		{
			name:   gateWindow,
			about:  fmt.Sprintf("a window for raft alone every %v or less", schedule.MaxCycle),
			check:  h.eachDevice(h.checkGates),
			remedy: reinstallRemedy + ", with the link's real rate",
		},
		{
			name:   vlanPriority,
			about:  fmt.Sprintf("priority %d in the VLAN tag", h.priority),
			check:  h.eachDevice(h.checkTag),
			remedy: "create the VLAN device with the ip command from raftdv schedule",
		},
		{
			name:  taiClock,
			about: "gates that follow a synchronized CLOCK_TAI",
			check: h.eachDevice(checkClock),
			remedy: "run ptp4l on this device and phc2sys -a -r, with a grandmaster that announces " +
				"currentUtcOffsetValid and timeTraceable; give a schedule in the kernel clockid CLOCK_TAI",
		},
	}
}

// eachDevice returns a check that passes if the given one does on every device with a schedule.
func (h *scheduledHost) eachDevice(
	check func(*machine, taprio) (bool, string, error),
) func(*machine) (bool, string, error) {
	return func(m *machine) (bool, string, error) {
		allOK := true
		var details []string
		for _, t := range h.taprios {
			ok, detail, err := check(m, t)
			if err != nil {
				return false, "", err
			}
			allOK = allOK && ok
			details = append(details, t.Device+": "+detail)
		}
		return allOK, strings.Join(details, "; "), nil
	}
}

func (h *scheduledHost) checkRunning(m *machine) (bool, string, error) {
	if len(h.taprios) == 0 {
		return false, "no device has one", h.taprioErr
	}

	return h.eachDevice(func(_ *machine, t taprio) (bool, string, error) {
		switch {
		case t.Pending != nil || t.Cycle <= 0:
			return false, "a schedule is still waiting for its base time", nil
		case t.Flags&fullOffload != 0:
			return true, "enforced by the card", nil
		}
		return true, "enforced by the kernel, so the delivery time is not bounded", nil
	})(m)
}

// checkClass checks that no other priority shares the traffic class or the transmit queues of raft.
func (h *scheduledHost) checkClass(_ *machine, t taprio) (bool, string, error) {
	if h.priority < 0 || h.priority >= len(t.Classes) || t.Classes[h.priority] >= len(t.Queues) {
		return false, "the priority has no traffic class", nil
	}

	class := t.Classes[h.priority]
	for priority, other := range t.Classes {
		if other == class && priority != h.priority {
			return false, fmt.Sprintf("priority %d is in traffic class %d too", priority, class), nil
		}
	}
	for other, queues := range t.Queues {
		if other != class && queues.overlaps(t.Queues[class]) {
			return false, fmt.Sprintf("traffic classes %d and %d share a queue", other, class), nil
		}
	}
	return true, fmt.Sprint("traffic class ", class), nil
}

// checkGates checks the windows of a schedule that has passed checkRunning and checkClass.
func (h *scheduledHost) checkGates(m *machine, t taprio) (bool, string, error) {
	if t.Cycle > schedule.MaxCycle {
		return false, fmt.Sprintf("the cycle of %v delays heartbeats too long", t.Cycle), nil
	}

	raftGate := bitMask(1) << t.Classes[h.priority]
	raft := t.longestWindow(func(gates bitMask) bool { return gates&raftGate != 0 })
	shared := t.longestWindow(func(gates bitMask) bool { return gates&raftGate != 0 && gates != raftGate })
	other := t.longestWindow(func(gates bitMask) bool { return gates&(1<<t.Classes[0]) != 0 })
	frame := m.frameTime(t.Device)

	switch {
	case shared.length > 0:
		return false, "another gate is open together with raft's", nil
	case raft.length <= frame:
		return false, fmt.Sprintf("raft's window of %v cannot hold a full frame", raft.length), nil
	case other.length <= frame:
		return false, fmt.Sprintf("the window of %v for clients and snapshots cannot hold a full frame", other.length), nil
	}

	// The start includes the base time, so that an operator can compare it with those of other members.
	start := (t.Base%t.Cycle + raft.start) % t.Cycle
	return true, fmt.Sprintf("from %v to %v of every %v", start, start+raft.length, t.Cycle), nil
}

// A window is a part of a cycle.
type window struct {
	start  time.Duration
	length time.Duration
}

// longestWindow returns the longest run of entries whose gates satisfy open. The end of the cycle cuts
// off the entries beyond it.
func (t *taprio) longestWindow(open func(gates bitMask) bool) (longest window) {
	var current window
	var elapsed time.Duration
	for _, entry := range t.Entries {
		elapsed = min(elapsed+entry.Interval, t.Cycle)
		if !open(entry.Gates) {
			current = window{start: elapsed}
			continue
		}

		current.length = elapsed - current.start
		if current.length > longest.length {
			longest = current
		}
	}
	return longest
}

// frameTime returns the time in which a device sends a full frame, or zero if its rate is unknown.
func (m *machine) frameTime(device string) time.Duration {
	text, err := fs.ReadFile(m.files, "sys/class/net/"+device+"/speed")
	if err != nil {
		return 0
	}
	megabits, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || megabits <= 0 {
		return 0
	}
	return (schedule.Rate(megabits) * schedule.Mbit).FrameTime()
}

// taggingVLAN returns a VLAN on the device of t that gives raft's traffic a priority code point, or nil.
func (h *scheduledHost) taggingVLAN(t taprio) *vlan {
	for _, v := range h.vlans {
		if v.Parent == t.Device && v.pcp(h.priority) != 0 {
			return &v
		}
	}
	return nil
}

func (h *scheduledHost) tagsPriority(t taprio) bool { return h.taggingVLAN(t) != nil }

// checkTag checks that the switch can tell raft's frames from all others.
func (h *scheduledHost) checkTag(_ *machine, t taprio) (bool, string, error) {
	v := h.taggingVLAN(t)
	if v == nil {
		return false, "no VLAN device has the priority in its egress-qos-map", h.vlanErr
	}

	pcp := v.pcp(h.priority)
	for _, other := range v.Info.Data.Egress {
		if other.PCP == pcp && other.Priority != h.priority {
			return false, fmt.Sprintf("%s gives PCP %d to priority %d too", v.Name, pcp, other.Priority), nil
		}
	}
	return true, fmt.Sprintf("PCP %d on %s", pcp, v.Name), nil
}

// checkClock checks what the kernel knows about the clock. Only PTP's own tools can measure its error.
func checkClock(m *machine, t taprio) (bool, string, error) {
	if t.Flags&fullOffload == 0 && t.Clock != "TAI" {
		return false, "the schedule follows CLOCK_" + t.Clock, nil
	}

	clock, err := m.clock()
	switch {
	case err != nil:
		return false, "", err
	case clock.Status&unix.STA_UNSYNC != 0:
		return false, "the system clock is not synchronized", nil
	case clock.Tai == 0:
		// CLOCK_TAI then shows UTC, which shifts this member's slot against those of the others.
		return false, "the offset of CLOCK_TAI from UTC is not set", nil
	}

	if t.Flags&fullOffload != 0 {
		// These gates follow the card's clock, which may run freely while NTP sets the system's.
		offset, err := m.cardClock(t.Device)
		if err != nil {
			return false, "", fmt.Errorf("the clock of %s was not checked: %w", t.Device, err)
		}
		if offset.Abs() > maxCardOffset {
			return false, fmt.Sprintf("the card's clock is %v from CLOCK_TAI", offset.Abs()), nil
		}
	}
	return true, fmt.Sprintf("synchronized, %d s ahead of UTC", clock.Tai), nil
}

// readClock returns the state of the system clock, without changing it.
func readClock() (state unix.Timex, err error) {
	if _, err := unix.Adjtimex(&state); err != nil {
		return state, fmt.Errorf("adjtimex: %w", err)
	}
	return state, nil
}
