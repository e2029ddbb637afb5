//go:build long

package sidecar

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/vm"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/internal/ops/sidecar"
)

const (
	// guestEnv is set inside the virtual machine. guestLimit bounds the machine's lifetime, and
	// guestMemory is its memory in megabytes.
	guestEnv    = "RAFTDV_SIDECAR_GUEST"
	guestLimit  = 15 * time.Minute
	guestMemory = 1500

	shippedUnit = "../../deploy/systemd/raftdv-sidecar.service"
	stateURL    = "http://127.0.0.1:2384" + sidecar.StatePath
	unitLog     = "/tmp/units.log"
)

// installUnits installs the shipped unit unchanged, and a member that runs as another user. The guest has no
// journal, so all services log to a file.
const installUnits = `
mkdir -p /usr/local/bin /etc/systemd/system/service.d ` + vm.DiskDir + `/etcd
cp etcd raftdv /usr/local/bin
cp raftdv-sidecar.service /etc/systemd/system
printf 'root:x:0:0::/:/bin/sh\netcd:x:200:200::/:/bin/sh\n' >/etc/passwd
chown 200 ` + vm.DiskDir + `/etcd
cd /etc/systemd/system
printf '[Service]\nStandardOutput=append:` + unitLog + `\n' >service.d/log.conf
printf '[Service]\nUser=etcd\nExecStart=/usr/local/bin/etcd --data-dir=` + vm.DiskDir + `/etcd\n' >etcd.service
printf '[Unit]\nWants=etcd.service raftdv-sidecar.service\n' >default.target
`

func TestMain(m *testing.M) {
	vm.Guest()
	m.Run()
}

// Debian's kernel refuses perf_event_open to the capabilities that the unit grants. The hosts of the deployment tests
// cannot show that, because they share this machine's kernel.
func TestShippedUnitDetectsDiskStallOnDebiansKernel(t *testing.T) {
	if os.Getenv(guestEnv) == "" {
		runInGuest(t, build(t, cluster.Etcd), build(t, cluster.Tool), shippedUnit)
		return
	}

	shell(t, "test $(cat /proc/sys/kernel/perf_event_paranoid) = 3")
	shell(t, installUnits)
	startSystemd(t)

	awaitState(t, "the sidecar has tried to monitor the disk", func(s sidecar.State) bool {
		if s.DiskMonitoringError != "" && !strings.HasPrefix(s.DiskMonitoringError, "waiting") {
			t.Fatal(s.DiskMonitoringError)
		}
		return s.DiskMonitoring && s.Leader != ""
	})

	// The put blocks until the disk thaws.
	shell(t, "fsfreeze --freeze "+vm.DiskDir)
	shell(t, `wget -q -O /dev/null --post-data '{"key":"YQ=="}' http://127.0.0.1:2379/v3/kv/put >/dev/null 2>&1 &`)
	awaitState(t, "the sidecar reports the stall", func(s sidecar.State) bool {
		return strings.Contains(s.NotReadyReason, "stalled disk")
	})

	shell(t, "fsfreeze --unfreeze "+vm.DiskDir)
	awaitState(t, "the sidecar is ready again", func(s sidecar.State) bool { return s.Ready })
}

// runInGuest reruns the test in a virtual machine with a disk. The test finds the given files in its working directory.
func runInGuest(t *testing.T, files ...string) {
	ctx, cancel := context.WithTimeout(t.Context(), guestLimit)
	defer cancel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	network, err := vm.NewSwitch()
	if err != nil {
		t.Fatal(err)
	}
	defer network.Close()

	// The path of the monitor's socket must be short, so the directory is not named after the test.
	dir, err := os.MkdirTemp("", "raftdv-sidecar-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)

	server := &vm.Server{Switch: network, Number: 1, Dir: dir}
	if err := server.Format(ctx); errors.Is(err, guard.ErrUnavailable) {
		testenv.SkipOrFail(t, err.Error(), testenv.Debian()...)
	} else if err != nil {
		t.Fatal(err)
	}

	status, err := vm.Run(ctx, vm.Config{
		Program: self,
		Args:    []string{"-test.v", "-test.run=^" + t.Name() + "$"},
		Env:     []string{guestEnv + "=1"},
		Files:   files,
		Memory:  guestMemory,
		Systemd: true,
		Server:  server,
		Stdout:  t.Output(),
		Stderr:  t.Output(),
	})
	if err != nil || status != 0 {
		t.Fatalf("exit status %d: %v", status, err)
	}
}

// startSystemd starts systemd in namespaces of the guest. It runs until the guest powers off.
func startSystemd(t *testing.T) {
	cmd := exec.Command("sh", "-ec", "mount -t proc proc /proc; exec /lib/systemd/systemd --log-target=console")
	cmd.Env = append(os.Environ(), "container=raftdv")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWNS}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			log, err := os.ReadFile(unitLog)
			t.Logf("the services' log (%v):\n%s", err, log)
		}
	})
}

func shell(t *testing.T, script string) {
	t.Helper()
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// awaitState waits until the state of the guest's sidecar satisfies ok.
func awaitState(t *testing.T, what string, ok func(sidecar.State) bool) {
	t.Helper()
	client := http.Client{Timeout: waitTimeout}
	poll.NoError(t, what, func() error {
		response, err := client.Get(stateURL)
		if err != nil {
			return err
		}
		defer response.Body.Close()

		var s sidecar.State
		if err := json.NewDecoder(response.Body).Decode(&s); err != nil {
			return err
		}
		if !ok(s) {
			return fmt.Errorf("its state is %+v", s)
		}
		t.Logf("%s: %+v", what, s)
		return nil
	})
}
