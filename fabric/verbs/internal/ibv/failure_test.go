//go:build verbs

package ibv

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/internal/dev/testenv"
)

// roleEnv makes the test binary run as a child process, either a peer that waits to be killed or an
// unprivileged user.
const roleEnv = "IBV_TEST_ROLE"

func TestMain(m *testing.M) {
	if role := os.Getenv(roleEnv); role != "" {
		fmt.Fprintln(os.Stderr, roles[role]())
		os.Exit(1)
	}
	goleak.VerifyTestMain(m)
}

var roles = map[string]func() error{"peer": runPeer, "unprivileged": runUnprivileged}

func childProcess(role string) *exec.Cmd {
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), roleEnv+"="+role)
	return cmd
}

// A write to a killed peer fails within a bounded time.
func TestWriteToKilledPeerFails(t *testing.T) {
	a, _ := openPorts(t)
	x := mustEnd(t, a)
	cmd := childProcess("peer")
	in, err1 := cmd.StdinPipe()
	out, err2 := cmd.StdoutPipe()
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	if err := errors.Join(err1, err2, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	var peer End
	if err := errors.Join(binary.Write(in, binary.NativeEndian, x.Local), binary.Read(out, binary.NativeEndian, &peer)); err != nil {
		t.Fatalf("%v: %s", err, &stderr)
	}
	if err := x.connect(peer); err != nil {
		t.Fatal(err)
	}
	x.post(t, Write{ID: 1, Length: 100, Signal: true})
	x.want(t, Completion{ID: 1})
	_, _ = cmd.Process.Kill(), cmd.Wait()
	begin := time.Now()
	x.post(t, Write{ID: 2, Length: 100})
	x.want(t, Completion{ID: 2, Status: Unanswered})
	t.Logf("failure detected after %v", time.Since(begin))
}

func runPeer() error {
	d, err := openPort(1)
	if err != nil {
		return err
	}
	e, err := newEnd(d)
	if err != nil {
		return err
	}
	var peer End
	if err := binary.Read(os.Stdin, binary.NativeEndian, &peer); err != nil {
		return err
	}
	if err := errors.Join(e.connect(peer), binary.Write(os.Stdout, binary.NativeEndian, e.Local)); err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, os.Stdin) // until it is killed
	return err
}

// While the port is down, writes fail and the device reports an event. A new connection works once
// the port is up again.
func TestLinkRecoversAfterPortDown(t *testing.T) {
	a, b := openPorts(t)
	x, _ := newPair(t, a, b)
	// A device whose interface loses its carrier keeps its addresses and routes.
	other, err := strconv.Atoi(readSysfs(t, "/sys/class/net/"+softRoCE(t, a)+"/iflink"))
	if err != nil {
		t.Fatal(err)
	}
	cable, err := net.InterfaceByIndex(other)
	if err != nil {
		t.Fatal(err)
	}
	set := func(state string) {
		t.Helper()
		if out, err := exec.Command("ip", "link", "set", cable.Name, state).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	until := func(state string) {
		t.Helper()
		for {
			event, err := a.Event()
			if err != nil {
				t.Fatal(err)
			}
			p, err := a.Port()
			if err != nil {
				t.Fatal(err)
			}
			t.Logf("%s: %s", event, p.State)
			if p.State == state {
				return
			}
		}
	}
	set("down")
	defer set("up")
	until("down")
	x.post(t, Write{})
	x.want(t, Completion{Status: Unanswered})
	if _, err := newEnd(a); !errors.Is(err, unix.ENETDOWN) {
		t.Error(err)
	}
	set("up")
	until(Active)
	x, _ = newPair(t, a, b)
	x.post(t, Write{Signal: true})
	x.want(t, Completion{})
}

// softRoCE returns the network interface of a soft-RoCE device. It skips the test for real
// hardware, which must not be disturbed.
func softRoCE(t *testing.T, d *Device) string {
	t.Helper()
	file := "/sys/class/infiniband/" + d.name + "/parent"
	testenv.Require(t, testenv.Requirement{Name: "soft-RoCE", Probe: func() error {
		_, err := os.Stat(file)
		return err
	}})
	return readSysfs(t, file)
}

func readSysfs(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(text))
}

// A thousand connections leak no resources, regardless of the state in which they are closed.
func TestConnectionsLeakNothing(t *testing.T) {
	a, b := openPorts(t)
	count := func() string {
		t.Helper()
		out, err := exec.Command("rdma", "resource", "show").CombinedOutput()
		files, err2 := os.ReadDir("/proc/self/fd")
		if err := errors.Join(err, err2); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return fmt.Sprintf("%s%d descriptors", out, len(files))
	}
	before := count()
	for i := range 1000 {
		x, err1 := newEnd(a)
		y, err2 := newEnd(b)
		if err := errors.Join(err1, err2); err != nil {
			t.Fatalf("connection %d: %v", i, err)
		}
		if i%8 > 0 {
			if err := errors.Join(x.connect(y.Local), y.connect(x.Local), x.Arm(), y.Arm()); err != nil {
				t.Fatal(err)
			}
			x.post(t, Write{Length: 500, Notify: true, Signal: true})
		}
		if i%8 > 1 {
			y.want(t, Completion{ID: Received})
		}
		x.release()
		y.release()
	}
	if after := count(); after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
}

// Errors for a low memory-lock limit or an inaccessible device file explain the remedy.
func TestPermissionErrorsIncludeHint(t *testing.T) {
	a, _ := openPorts(t)
	softRoCE(t, a)
	files, _ := filepath.Glob("/dev/infiniband/uverbs*")
	for _, c := range []struct {
		mode os.FileMode
		want string
	}{{0o600, "permission denied (this process must"}, {0o666, "LimitMEMLOCK"}} {
		// the last mode restores the kernel's default
		for _, f := range files {
			if err := os.Chmod(f, c.mode); err != nil {
				t.Fatal(err)
			}
		}
		cmd := childProcess("unprivileged")
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
		out, _ := cmd.CombinedOutput()
		t.Logf("%s", out)
		if !strings.Contains(string(out), c.want) {
			t.Errorf("got %q, want %q", out, c.want)
		}
	}
}

func runUnprivileged() error {
	if err := unix.Setrlimit(unix.RLIMIT_MEMLOCK, &unix.Rlimit{Cur: size, Max: size}); err != nil {
		return err
	}
	d, err := openPort(0)
	if err != nil {
		return err
	}
	_, err = newEnd(d)
	return err
}
