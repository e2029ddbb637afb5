package vm

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/raftdv/dv/internal/base/errlist"
)

// Defaults of a Config.
const (
	DefaultHosts  = 3
	DefaultCPUs   = 2
	DefaultMemory = 1024
	// maxHosts is limited by the guest's addressing scheme.
	maxHosts = 99
)

// Self is the value of Config.Program that runs the calling binary, which the guest already contains.
const Self = "/init"

// Config describes the program to run and the virtual machine to run it in.
type Config struct {
	// Program is Self, a local file if its name contains a slash, or else a command in the guest.
	Program string
	Args    []string
	// Env holds additional environment variables in the form NAME=value.
	Env []string
	// Files lists files and directories to copy into the program's working directory.
	Files []string
	// Out is the local directory that receives the contents of the guest's /out. If it is empty,
	// they are discarded.
	Out string
	// Hosts is the number of simulated hosts inside the virtual machine, each with its own address
	// and RDMA device. Zero means DefaultHosts.
	Hosts int
	// CPUs is the number of CPUs. Zero means DefaultCPUs.
	CPUs int
	// Memory is the memory size in megabytes, which includes the file system. Zero means
	// DefaultMemory.
	Memory int
	// Counted derives the guest's clock from the instruction count of a single CPU, at one nanosecond
	// per instruction. Timings then do not depend on the host's load, and are reproducible except for
	// randomness in the program and the kernel.
	Counted bool
	// Systemd adds /lib/systemd/systemd to the guest, with the targets that a service requires. The
	// program can start it in a new PID namespace.
	Systemd bool
	// Server, if set, gives the guest a disk and a network that it shares with other guests. The guest
	// then has no simulated hosts.
	Server *Server
	// Stdout and Stderr receive the program's output. If they are nil, it is discarded.
	Stdout, Stderr io.Writer
}

func (c *Config) complete() error {
	var errs errlist.List
	errs.AddIf(c.Program == "", "Config.Program is required")
	errs.AddIf(c.Hosts < 0 || c.Hosts > maxHosts, "invalid Config.Hosts %d: use 1 to %d", c.Hosts, maxHosts)
	errs.AddIf(c.CPUs < 0 || c.Memory < 0, "Config.CPUs and Config.Memory cannot be negative")
	errs.AddIf(c.Counted && c.CPUs > 1,
		"Config.CPUs must be 1 if the guest's clock is derived from the instruction count (Config.Counted)")
	if c.Server != nil {
		errs = append(errs, c.Server.validate())
	}
	if c.Counted {
		c.CPUs = 1
	}
	set := func(field *int, value int) {
		if *field == 0 {
			*field = value
		}
	}
	set(&c.Hosts, DefaultHosts)
	set(&c.CPUs, DefaultCPUs)
	set(&c.Memory, DefaultMemory)
	return errors.Join(errs...)
}

// programName returns the name by which the user knows the program.
func (c *Config) programName() string {
	if c.Program == Self {
		return filepath.Base(os.Args[0])
	}
	return c.Program
}

// A job describes the program that the virtual machine's init process must run.
type job struct {
	Args  []string
	Env   []string
	Hosts int
	Out   bool // whether to send the contents of /out back
	// Address is the guest's address on its Switch. It is empty unless the guest is a Server.
	Address string
}

// A result is the outcome of a job.
type result struct {
	Exit  int
	Error string // set if the program could not be run
}

// Run runs a program in a new virtual machine and returns its exit status, or 128 plus the number
// of the signal that killed it. It returns an error if the program did not run to completion. The
// machine is stopped when ctx is done or this process exits.
func Run(ctx context.Context, c Config) (status int, err error) {
	if err := c.complete(); err != nil {
		return 0, err
	}
	m, err := open(ctx)
	if err != nil {
		return 0, err
	}
	dir, err := os.MkdirTemp("", "raftdv-vm-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	if err := m.writeImage(filepath.Join(dir, "image"), c); err != nil {
		return 0, err
	}
	stopped := superviseBoot(ctx, filepath.Join(dir, "console"), func(ctx context.Context) error {
		return m.boot(ctx, dir, c)
	})
	var r result
	answer, err := os.ReadFile(filepath.Join(dir, "result"))
	if err == nil && len(answer) > 0 {
		err = json.Unmarshal(answer, &r)
	} else if ctx.Err() != nil {
		err = fmt.Errorf("interrupted: %w", context.Cause(ctx))
	} else {
		console, _ := os.ReadFile(filepath.Join(dir, "console"))
		err = errors.Join(errors.New("the virtual machine crashed"), stopped, errors.New(string(console)))
	}
	if r.Error != "" {
		err = errors.New(r.Error)
	}
	if err != nil {
		return 0, fmt.Errorf("run %s in a virtual machine: %w", c.programName(), err)
	}
	if c.Out != "" {
		_, err = output(exec.Command("tar", "--extract", "--one-top-level="+c.Out, "--file", filepath.Join(dir, "out")))
	}
	return r.Exit, err
}

// writeImage creates the guest's initramfs, with this binary as its init process.
func (m machine) writeImage(name string, c Config) error {
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	defer f.Close()
	self, err := os.Executable()
	if err != nil {
		return err
	}
	to := newImage(f)
	j := job{Args: append([]string{c.Program}, c.Args...), Env: c.Env, Hosts: c.Hosts, Out: c.Out != ""}
	if c.Server != nil {
		j.Address = c.Server.Address()
	}
	names := guestFiles
	if c.Systemd {
		names = slices.Concat(guestFiles, systemdFiles)
	}
	errs := []error{m.addFiles(to, names), to.copy("init", self), m.addLibraries(to, self)}
	if c.Program != Self && strings.Contains(c.Program, "/") {
		j.Args[0] = "./" + filepath.Base(c.Program)
		errs = append(errs, m.addLibraries(to, c.Program))
		c.Files = append([]string{c.Program}, c.Files...)
	}
	for _, file := range c.Files {
		errs = append(errs, to.copy(filepath.Join("files", filepath.Base(file)), file))
	}
	text, err := json.Marshal(j)
	return errors.Join(append(errs, err, to.text("job", string(text)), to.text("etc/hosts", "127.0.0.1 localhost\n"), to.close())...)
}

// boot runs the machine until it exits. The guest's output goes through virtio ports, because an
// emulated serial line carries only 300 KB/s.
func (m machine) boot(ctx context.Context, dir string, c Config) error {
	clock := []string{"-accel", "tcg,thread=multi"}
	if c.Counted {
		clock = []string{"-accel", "tcg,thread=single", "-icount", "shift=0,sleep=off"}
	}
	args := append(clock, "-machine", "q35", "-cpu", "max", "-smp", strconv.Itoa(c.CPUs), "-m", strconv.Itoa(c.Memory),
		"-nodefaults", "-no-user-config", "-no-reboot", "-display", "none",
		"-L", m.path("root/usr/share/qemu"), "-L", m.path("root/usr/share/seabios"),
		"-kernel", m.path("kernel"), "-initrd", filepath.Join(dir, "image"), "-append", kernelOptions,
		"-serial", "file:"+filepath.Join(dir, "console"), "-device", "virtio-serial")
	for i, file := range []string{"/dev/fd/1", "/dev/fd/2", filepath.Join(dir, "result"), filepath.Join(dir, "out")} {
		args = append(args, "-chardev", fmt.Sprintf("file,id=port%d,append=on,path=%s", i+1, file),
			"-device", fmt.Sprintf("virtserialport,nr=%d,chardev=port%[1]d", i+1))
	}
	if c.Server != nil {
		// These devices come last, because the guest expects its ports on the first virtio device.
		args = append(args, c.Server.options()...)
	}
	cmd := m.command(ctx, "usr/bin/qemu-system-x86_64", args...)
	// QEMU reopens these by path, which works for pipes. Wrapping the writers makes os/exec use
	// pipes even for files.
	cmd.Stdout, cmd.Stderr = struct{ io.Writer }{orDiscard(c.Stdout)}, struct{ io.Writer }{orDiscard(c.Stderr)}
	// The kernel sends the parent-death signal when the starting thread exits, so keep this thread
	// until QEMU has exited.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	// In its own process group, QEMU does not get the terminal's Ctrl-C, which would look like a crash.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	return cmd.Run()
}

func orDiscard(w io.Writer) io.Writer {
	if w == nil {
		return io.Discard
	}
	return w
}

// kernelOptions make a panic stop the machine, and make the kernel trust the emulated TSC as its
// clock.
const kernelOptions = "console=ttyS0 loglevel=4 panic=-1 mitigations=off tsc=reliable no_timer_check"
