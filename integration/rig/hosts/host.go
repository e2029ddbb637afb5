package hosts

import (
	"context"
	_ "embed"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/raftdv/dv/internal/dev/poll"
)

var (
	//go:embed guard.sh
	guardScript string
	//go:embed init.sh
	initScript string
)

// A Host is a running Debian system. Its methods are safe for concurrent use.
type Host struct {
	Name string
	Addr string // the IP address of eth0

	dir string // a directory on this machine, for the files of guard.sh and init.sh
	pid string // the process ID of the host's systemd on this machine

	// systemd refers to that process even after its ID has been reused.
	systemd *os.Process
}

// powerOn begins to boot the host.
func (h *Host) powerOn(tb testing.TB, rootfs string, mounts []Mount) {
	tb.Helper()
	h.dir = tb.TempDir()
	args := []string{
		"unshare", "--net", "bash", "-c", guardScript, "guard.sh", filepath.Join(h.dir, "log"),
		"bash", "-c", initScript, "init.sh", h.Name, rootfs, h.dir,
	}
	for _, m := range mounts {
		access := "ro"
		if m.Writable {
			access = "rw"
		}
		args = append(args, m.Source, m.Target, access)
	}
	startGuard(tb, args...)
}

// awaitBoot waits until the host has started its services.
func (h *Host) awaitBoot(tb testing.TB) {
	tb.Helper()

	// Until init.sh has become systemd, a command would see this machine's files.
	poll.NoError(tb, h.Name+" runs systemd", func() error {
		pid, err := os.ReadFile(filepath.Join(h.dir, "pid"))
		h.pid = string(pid)
		program, _ := os.ReadFile("/proc/" + h.pid + "/comm")
		if err != nil || string(program) != "systemd\n" {
			log, _ := os.ReadFile(filepath.Join(h.dir, "log"))
			return fmt.Errorf("init.sh has not started it, and has printed: %s", log)
		}
		return nil
	})

	pid, err := strconv.Atoi(h.pid)
	if err != nil {
		tb.Fatal(err)
	}
	h.systemd, err = os.FindProcess(pid)
	if err != nil {
		tb.Fatal(err)
	}

	h.LogOnFailure(tb, "journalctl --no-pager --lines=30")
	h.Await(tb, "systemctl is-active multi-user.target")
}

// Command returns a command that runs a program as root on the host. The program is a child of the
// command's process, so it does not receive that process's signals. It ends with the host at the latest.
func (h *Host) Command(ctx context.Context, args ...string) *exec.Cmd {
	enter := []string{"--target", h.pid, "--mount", "--uts", "--ipc", "--pid", "--net", "--cgroup", "--root", "--wd"}
	enter = append(enter, "setpriv", "--bounding-set=-sys_module,-sys_time,-sys_boot")
	cmd := exec.CommandContext(ctx, "nsenter", append(enter, args...)...)
	cmd.Env = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin", "HOME=/root"}
	cmd.WaitDelay = outputDelay

	// With a reused process ID, the program would run as root on this machine.
	if err := h.systemd.Signal(syscall.Signal(0)); err != nil {
		cmd.Err = fmt.Errorf("the host %s is not running: %w", h.Name, err)
	}
	return cmd
}

// Try runs a bash script as root on the host, and returns the results of [Output]. The script fails
// with its first failing command, or after three minutes.
func (h *Host) Try(script string) (string, error) {
	return runScript(h.Name, h.Command, script)
}

// Run is like [Host.Try], but ends the test if the script fails.
func (h *Host) Run(tb testing.TB, script string) string {
	tb.Helper()
	out, err := h.Try(script)
	if err != nil {
		tb.Fatal(err)
	}
	return out
}

// Await repeats a script until it succeeds and returns its output, or ends the test after
// [poll.Timeout].
func (h *Host) Await(tb testing.TB, script string) (out string) {
	tb.Helper()
	poll.NoError(tb, "a script succeeds", func() (err error) {
		out, err = h.Try(script)
		return err
	})
	return out
}

// LogOnFailure runs a script at the end of the test if that has failed, and logs its output.
func (h *Host) LogOnFailure(tb testing.TB, script string) {
	tb.Cleanup(func() {
		if tb.Failed() {
			out, _ := h.Try("exec 2>&1\n" + script) // The output describes a failure too.
			tb.Logf("%s# %s\n%s", h.Name, script, out)
		}
	})
}

// WriteFile creates or replaces a file on the host, along with its directory.
func (h *Host) WriteFile(tb testing.TB, path, text string) {
	tb.Helper()
	h.install(tb, path, strings.NewReader(text), 0o644)
}

// Copy is like [Host.WriteFile], but takes the content and the permissions from a file of this machine.
func (h *Host) Copy(tb testing.TB, source, path string) {
	tb.Helper()
	f, err := os.Open(source)
	if err != nil {
		tb.Fatal(err)
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		tb.Fatal(err)
	}
	h.install(tb, path, f, info.Mode().Perm())
}

func (h *Host) install(tb testing.TB, path string, content io.Reader, mode os.FileMode) {
	tb.Helper()
	cmd := h.Command(tb.Context(), "install", "-D", fmt.Sprintf("--mode=%o", mode), "/dev/stdin", path)
	cmd.Stdin = content
	if _, err := Output(cmd); err != nil {
		tb.Fatalf("write %s on %s: %v", path, h.Name, err)
	}
}
