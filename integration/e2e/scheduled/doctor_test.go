//go:build long

package scheduled

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	rig "github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/scheduled"
	"github.com/raftdv/dv/internal/ops/doctor"
)

// taiOffset is the number of seconds by which TAI has been ahead of UTC since 2017.
const taiOffset = 37

// The real command must accept what raftdv schedule prints, and name each fault that is planted in the
// kernel.
func TestDoctorFindsEachFaultOfAScheduledHost(t *testing.T) {
	if !inGuest() {
		runInGuest(t, build(t, rig.Tool))
		return
	}

	n := newNetwork(t, members, scheduled.Gates)
	s := n.Schedule
	setClock(t, 0, taiOffset)

	for i := range members {
		checkMissing(t, n, i)
	}
	if v, ok := scheduleVerdict(t, n, n.ClientHost()); ok {
		t.Errorf("a host without a schedule has the verdict %+v, want none", v)
	}

	gates := s.GateCommand(0)
	edited := func(from, to string) string { return strings.Replace(gates, from, to, 1) }
	reinstall := "tc qdisc del dev " + s.Device + " root\n"
	tag := "ip link set " + s.VLANDevice() + " type vlan egress-qos-map "

	for _, c := range []struct{ name, script, want string }{
		{"base time in the future", reinstall + edited("base-time 0", "base-time 9000000000000000000"), "schedule"},
		{"another priority", reinstall + edited("map 0 0 0 1 0", "map 0 0 0 0 1"), "priority-class"},
		{"both gates open", reinstall + edited("S 02", "S 03"), "gates"},
		{"long cycle", reinstall + gates + " sched-entry S 01 10000000", "gates"},
		{"another clock", reinstall + edited("CLOCK_TAI", "CLOCK_REALTIME"), "tai-clock"},
		{"no priority in the tag", reinstall + gates + "\n" + tag + "3:0", "vlan-priority"},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := n.Run(t.Context(), 0, c.script)
			check(t, err)
			checkMissing(t, n, 0, c.want)
		})
	}

	t.Run("clock not synchronized", func(t *testing.T) {
		setClock(t, unix.STA_UNSYNC, taiOffset)
		checkMissing(t, n, 1, "tai-clock")
	})
	t.Run("no offset from UTC", func(t *testing.T) {
		setClock(t, 0, 0)
		checkMissing(t, n, 1, "tai-clock")
	})
}

// setClock sets the state of the virtual machine's clock, as phc2sys does.
func setClock(t *testing.T, status int32, offset int64) {
	t.Helper()
	_, err := unix.Adjtimex(&unix.Timex{
		Modes:    unix.ADJ_STATUS | unix.ADJ_MAXERROR | unix.ADJ_TAI,
		Status:   status,
		Constant: offset,
	})
	check(t, err)
}

// scheduleVerdict runs raftdv doctor on host i, and returns its verdict on the schedule if it has one.
func scheduleVerdict(t *testing.T, n *scheduled.Network, i int) (doctor.Verdict, bool) {
	t.Helper()
	text, err := n.Run(t.Context(), i, "./raftdv doctor --json")
	check(t, err)
	var report doctor.Report
	check(t, json.Unmarshal([]byte(text), &report))

	for _, v := range report.Verdicts {
		if v.Fabric == doctor.TimeTriggered {
			return v, true
		}
	}
	return doctor.Verdict{}, false
}

// checkMissing checks that exactly the wanted probes fail on host i.
func checkMissing(t *testing.T, n *scheduled.Network, i int, want ...string) {
	t.Helper()
	wantState := doctor.Works
	if len(want) > 0 {
		wantState = doctor.Fails
	}

	v, _ := scheduleVerdict(t, n, i)
	if v.State != wantState || !slices.Equal(v.Missing, want) {
		t.Errorf("host %d has the verdict %+v, want the state %s and the missing probes %v", i+1, v, wantState, want)
	}
}
