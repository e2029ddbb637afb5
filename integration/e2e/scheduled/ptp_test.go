//go:build long

package scheduled

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/scheduled"
)

const (
	// ptpTime is how long ptp4l runs, on the guest's clock.
	ptpTime = 5 * time.Minute
	// minOffsets is how many offsets a working ptp4l reports in that time. It reports one every two seconds, once it
	// has chosen its grandmaster.
	minOffsets = 130

	// emulatedPTP holds the settings that the emulated hosts need. Their devices have only software timestamps, and
	// they share one clock, which ptp4l must therefore not adjust.
	emulatedPTP = "time_stamping software\nfree_running 1\n"
)

// The switch is the grandmaster, and each member runs ptp4l with other settings. Only the printed ones must work under
// all conditions. The other members are the negative controls.
func TestPrintedSettingsKeepPTPWorking(t *testing.T) {
	for _, traffic := range []string{"idle", "flood"} {
		t.Run(traffic, func(t *testing.T) {
			if !inGuest() {
				runInGuest(t)
				return
			}
			checkPTP(t, traffic == "flood")
		})
	}
}

func checkPTP(t *testing.T, flood bool) {
	n := newNetwork(t, members, scheduled.Gates)
	cases := [members]struct {
		name     string
		settings string
		works    bool
		stop     func() string
	}{
		{name: "the printed settings", settings: n.Schedule.PTPSettings(), works: true},
		{name: "the default settings", settings: "network_transport L2\n"},
		{name: "only a longer timeout", settings: "network_transport L2\ntx_timestamp_timeout 50\n", works: !flood},
	}

	if flood {
		startFlood(t, n)
		time.Sleep(scheduled.FillTime)
	}
	startPTP(t, n.SwitchPath(), "network_transport L2\nmasterOnly 1\ntx_timestamp_timeout 1000\n",
		scheduled.Port(0), scheduled.Port(1), scheduled.Port(2))
	for i, c := range cases {
		cases[i].stop = startPTP(t, n.Path(i), c.settings+"slaveOnly 1\n", n.Schedule.Device)
	}

	bits := bitsToMembers(t, n)
	time.Sleep(ptpTime)
	if flood {
		for i, total := range bitsToMembers(t, n) {
			load := float64(total-bits[i]) / (float64(scheduled.Rate) * ptpTime.Seconds())
			checkSaturated(t, i, load, otherWindow(n).share())
		}
	}

	for _, c := range cases {
		log := c.stop()
		faults := strings.Count(log, " to FAULTY ")
		offsets := strings.Count(log, "master offset")
		t.Logf("with %s, the port became faulty %d times in %v, and ptp4l measured %d offsets", c.name, faults, ptpTime, offsets)

		if c.works && (faults > 0 || offsets < minOffsets) {
			t.Errorf("with %s, want no fault and at least %d offsets:\n%s", c.name, minOffsets, log)
		}
		if !c.works && !strings.Contains(log, "timed out while polling for tx timestamp") {
			t.Errorf("with %s, want a transmit timestamp to time out:\n%s", c.name, log)
		}
	}
}

// startPTP runs ptp4l on devices of a network namespace. The returned function stops it and returns its log.
func startPTP(t *testing.T, namespace, settings string, devices ...string) (stop func() string) {
	t.Helper()
	dir := t.TempDir()
	config := fmt.Sprintf("[global]\n%s%suds_address %s/socket\n", settings, emulatedPTP, dir)
	for _, device := range devices {
		config += "[" + device + "]\n"
	}
	file := filepath.Join(dir, "ptp4l.conf")
	check(t, os.WriteFile(file, []byte(config), 0o644))

	var log bytes.Buffer
	cmd := exec.Command("nsenter", "--net="+namespace, "ptp4l", "-m", "-q", "-f", file)
	cmd.Stdout = &log
	cmd.Stderr = &log
	check(t, cmd.Start())

	stop = sync.OnceValue(func() string {
		_ = cmd.Process.Kill() // Wait reports an earlier exit.
		if err := cmd.Wait(); cmd.ProcessState.Exited() {
			t.Errorf("ptp4l has exited early: %v\n%s", err, &log)
		}
		return log.String()
	})
	t.Cleanup(func() { stop() })
	return stop
}
