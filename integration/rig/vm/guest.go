package vm

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// guestTimeout bounds how long the guest waits for one of its devices.
const guestTimeout = 30 * time.Second

// Guest checks whether this process is the init process of the virtual machine. If so, it runs the
// guest's job and never returns. Otherwise it returns immediately. A binary that calls Run must
// call Guest before anything else.
func Guest() {
	if os.Getpid() != 1 || os.Args[0] != Self {
		return
	}
	if err := runGuestJob(); err != nil {
		fmt.Fprintln(os.Stderr, err) // stderr is the console
	}
	_ = unix.Reboot(unix.LINUX_REBOOT_CMD_POWER_OFF)
}

// runGuestJob runs the job and reports its result to the host. The result is written last, so the
// program's output is complete when the host reads it.
func runGuestJob() error {
	if err := errors.Join(mount(), loadModules()); err != nil {
		return err
	}
	var ports [4]*os.File
	for i := range ports {
		err := await(fmt.Sprintf("virtio serial port %d", i+1), func() (err error) {
			ports[i], err = os.OpenFile(fmt.Sprintf("/dev/vport0p%d", i+1), os.O_WRONLY, 0)
			return err
		})
		if err != nil {
			return err
		}
	}
	text, err := os.ReadFile("/job")
	if err != nil {
		return err
	}
	var j job
	if err := json.Unmarshal(text, &j); err != nil {
		return err
	}
	fmt.Fprintln(os.Stderr, readyLine) // stderr is the console
	var r result
	if r.Exit, err = j.run(ports[0], ports[1]); err == nil && j.Out {
		out := tar.NewWriter(ports[3])
		err = errors.Join(out.AddFS(os.DirFS("/out")), out.Close())
	}
	if err != nil {
		r.Error = err.Error()
	}
	return json.NewEncoder(ports[2]).Encode(r)
}

// mount mounts the standard Linux file systems.
func mount() error {
	errs := []error{os.MkdirAll("/files", 0o755)}
	for _, m := range []struct{ at, kind, options string }{
		{"/proc", "proc", ""}, {"/sys", "sysfs", ""}, {"/dev", "devtmpfs", ""}, {"/dev/shm", "tmpfs", ""}, {"/run", "tmpfs", ""},
		{"/tmp", "tmpfs", "size=90%"}, {"/out", "tmpfs", "size=90%"},
	} {
		errs = append(errs, os.MkdirAll(m.at, 0o755), unix.Mount(m.kind, m.at, m.kind, 0, m.options))
	}
	// Panic on out-of-memory, so that the cause is reported and no process is killed silently.
	errs = append(errs, os.WriteFile("/proc/sys/vm/panic_on_oom", []byte("1"), 0o644))
	return errors.Join(append(errs, os.Symlink("/proc/self/fd", "/dev/fd"))...)
}

func loadModules() error {
	files, err := filepath.Glob("/modules/*")
	for _, name := range files {
		f, openErr := os.Open(name)
		if openErr != nil {
			return openErr
		}
		if loadErr := unix.FinitModule(int(f.Fd()), "", 0); loadErr != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", name, loadErr))
		}
		f.Close()
	}
	return err
}

// setUpDevices prepares the devices of a Server, or else creates the simulated hosts.
func (j job) setUpDevices() error {
	if j.Address != "" {
		return setUpServer(j.Address)
	}
	return makeHosts(j.Hosts)
}

// run sets up the devices, runs the program and returns its exit status.
func (j job) run(stdout, stderr *os.File) (int, error) {
	os.Setenv("PATH", "/bin")
	os.Setenv("HOME", "/tmp")
	if err := errors.Join(busybox(), j.setUpDevices()); err != nil {
		return 0, err
	}
	cmd := exec.Command(j.Args[0], j.Args[1:]...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = "/files", append(os.Environ(), j.Env...), stdout, stderr
	err := cmd.Run()
	if cmd.ProcessState == nil {
		return 0, err
	}
	if s := cmd.ProcessState.Sys().(syscall.WaitStatus); s.Signaled() {
		return 128 + int(s.Signal()), nil
	}
	return cmd.ProcessState.ExitCode(), nil
}

// busybox creates a symbolic link for each busybox command, unless a command with that name already
// exists.
func busybox() error {
	names, err := output(exec.Command("busybox", "--list"))
	for name := range strings.FieldsSeq(string(names)) {
		if e := os.Symlink("busybox", "/bin/"+name); e != nil && !errors.Is(e, os.ErrExist) {
			err = errors.Join(err, e)
		}
	}
	return err
}

// await calls try until it succeeds or guestTimeout expires.
func await(what string, try func() error) error {
	for begin := time.Now(); ; time.Sleep(time.Millisecond) {
		err := try()
		if err == nil {
			return nil
		}
		if time.Since(begin) > guestTimeout {
			return fmt.Errorf("%s is not ready after %v: %w", what, guestTimeout, err)
		}
	}
}
