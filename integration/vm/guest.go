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

// Guest does the work of a guest's first process, if this is one, and does not return then. A program that calls Run calls it
// before anything else.
func Guest() {
	if os.Getpid() != 1 || os.Args[0] != "/init" {
		return
	}
	if err := runGuestJob(); err != nil {
		fmt.Fprintln(os.Stderr, err) // to the console
	}
	_ = unix.Reboot(unix.LINUX_REBOOT_CMD_POWER_OFF)
}

// runGuestJob runs the job and answers. Whoever reads the answer finds the program's output complete.
func runGuestJob() error {
	if err := errors.Join(mount(), loadModules()); err != nil {
		return err
	}
	var ports [4]*os.File
	for i := range ports {
		err := await(fmt.Sprintf("port %d", i+1), func() (err error) {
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

// mount makes what programs expect of Linux.
func mount() error {
	errs := []error{os.MkdirAll("/files", 0o755)}
	for _, m := range []struct{ at, kind, options string }{
		{"/proc", "proc", ""}, {"/sys", "sysfs", ""}, {"/dev", "devtmpfs", ""}, {"/dev/shm", "tmpfs", ""}, {"/run", "tmpfs", ""},
		{"/tmp", "tmpfs", "size=90%"}, {"/out", "tmpfs", "size=90%"},
	} {
		errs = append(errs, os.MkdirAll(m.at, 0o755), unix.Mount(m.kind, m.at, m.kind, 0, m.options))
	}
	// Who runs out of memory shall hear so, and not wonder who killed a process.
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

// run makes the hosts, runs the program and returns its status.
func (j job) run(stdout, stderr *os.File) (int, error) {
	os.Setenv("PATH", "/bin")
	os.Setenv("HOME", "/tmp")
	if err := errors.Join(busybox(), makeHosts(j.Hosts)); err != nil {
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

// busybox gives its programs their names. Those that are there already stay.
func busybox() error {
	names, err := output(exec.Command("busybox", "--list"))
	for name := range strings.FieldsSeq(string(names)) {
		if e := os.Symlink("busybox", "/bin/"+name); e != nil && !errors.Is(e, os.ErrExist) {
			err = errors.Join(err, e)
		}
	}
	return err
}

// await tries until it works, or guestTimeout has passed.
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
