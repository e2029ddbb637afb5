//go:build long

package scheduled

import (
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/scheduled"
)

// The emulated card cannot enforce gates, so the commands for one that can must fail for that reason alone.
func TestOffloadCommandsReplaceARunningSchedule(t *testing.T) {
	if !inGuest() {
		runInGuest(t)
		return
	}

	n := newNetwork(t, members, scheduled.Gates)
	s := n.Schedule
	s.Offload = true
	setup := "ip link del " + s.VLANDevice() + "\n" + s.SetupCommands(0)

	for _, c := range []struct{ name, script, want string }{
		{"without deleting the schedule", s.GateCommand(0), "Changing 'flags' of a running schedule"},
		{"with a schedule", setup, "does not have a PTP clock"},
		{"without a schedule", setup, "does not have a PTP clock"},
	} {
		if _, err := n.Run(t.Context(), 0, c.script); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got the error %v, want %q", c.name, err, c.want)
		}
	}
}

// Linux assumes 10 Mbit/s for a link that is down, and then finds the guard bands too short. Version 6.1 does so
// only when the command is repeated. A bridge without ports stands in for such a link, because a veth device always
// has a rate.
func TestGatesAreRefusedWhileTheRateIsUnknown(t *testing.T) {
	if !inGuest() {
		runInGuest(t)
		return
	}

	n := newNetwork(t, members, scheduled.FIFO)
	s := n.Schedule
	s.Device = "down0"

	const want = "Invalid interval for schedule entry"
	gates := s.GateCommand(0) + "\n"
	_, err := n.Run(t.Context(), 0, "ip link add down0 numtxqueues 2 type bridge\n"+gates+gates)
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got the error %v, want %q", err, want)
	}
}
