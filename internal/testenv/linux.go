//go:build linux

package testenv

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Kernel requires Linux major.minor or later.
func Kernel(major, minor int) Requirement {
	return Requirement{fmt.Sprintf("Linux %d.%d", major, minor), func() error {
		var u unix.Utsname
		if err := unix.Uname(&u); err != nil {
			return err
		}
		return atLeast(unix.ByteSliceToString(u.Release[:]), major, minor)
	}}
}

func atLeast(release string, major, minor int) error {
	var a, b int
	if _, err := fmt.Sscanf(release, "%d.%d", &a, &b); err != nil {
		return fmt.Errorf("parse kernel version %q: %w", release, err)
	}
	if a < major || a == major && b < minor {
		return fmt.Errorf("the kernel version is %s", release)
	}
	return nil
}

// NetNS requires permission to create network namespaces.
func NetNS() Requirement {
	return Requirement{"network namespaces", func() error {
		c := exec.Command("/bin/true")
		c.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET}
		return c.Run()
	}}
}

// Bridges requires network namespaces with bridges and veth pairs, and the commands that create
// them.
func Bridges() []Requirement {
	return append(Programs("unshare", "nsenter", "ip"), Root(), NetNS(), Requirement{"bridges and veth pairs", func() error {
		out, err := exec.Command("unshare", "--net", "sh", "-c", "ip link add probe0 type bridge && ip link add probe1 type veth peer name probe2").CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, strings.TrimSpace(string(out)))
		}
		return nil
	}})
}

// TUN requires network namespaces with TUN devices.
func TUN() []Requirement {
	return append(Programs("unshare", "nsenter", "ip"), Root(), NetNS(), Requirement{"tun devices", func() error {
		out, err := exec.Command("unshare", "--net", "ip", "tuntap", "add", "probe0", "mode", "tun").CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, strings.TrimSpace(string(out)))
		}
		return nil
	}})
}

// Disks requires loop devices with file systems that can be frozen.
func Disks() []Requirement {
	return append(Programs("mkfs.ext4", "mount", "umount", "fsfreeze"), Root(), Requirement{"ext4 on a loop device", probeDisk})
}

// SlowDisks requires loop devices, FUSE, and a kernel that lets direct writes to a FUSE file overlap.
func SlowDisks() []Requirement {
	return slices.Concat(Disks(), Programs("mountpoint"), []Requirement{Kernel(6, 2), {"FUSE", func() error {
		f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
		if err != nil {
			return err
		}
		return f.Close()
	}}})
}

func probeDisk() (err error) {
	dir, err := os.MkdirTemp("", "raftdv-needs-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	at, image := filepath.Join(dir, "at"), filepath.Join(dir, "image")
	if err := errors.Join(os.Mkdir(at, 0o700), os.WriteFile(image, nil, 0o600), os.Truncate(image, 16<<20)); err != nil {
		return err
	}
	for _, args := range [][]string{{"mkfs.ext4", "-q", image}, {"mount", "-o", "loop", image, at}, {"umount", at}} {
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", args[0], err, strings.TrimSpace(string(out)))
		}
	}
	return nil
}

// Debian requires access to a Debian package mirror for x86-64. The probe downloads an empty
// metapackage.
func Debian() []Requirement {
	return append(Programs("apt-get", "dpkg-deb"), Requirement{"a Debian mirror for x86-64", func() error {
		dir, err := os.MkdirTemp("", "raftdv-needs-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		cmd := exec.Command("apt-get", "-qq", "download", "linux-image-amd64")
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, strings.TrimSpace(string(out)))
		}
		return nil
	}})
}

// CPULimits requires the CPU controller of cgroup v1 or v2.
func CPULimits() []Requirement {
	return []Requirement{Root(), {"the cgroup CPU controller", func() error { return probeCgroup("/sys/fs/cgroup") }}}
}

func probeCgroup(root string) error {
	parent, file := filepath.Join(root, "cpu"), "cpu.cfs_quota_us"
	if list, err := os.ReadFile(filepath.Join(root, "cgroup.controllers")); err == nil && slices.Contains(strings.Fields(string(list)), "cpu") {
		parent, file = root, "cpu.max"
		// If this write fails, the new cgroup has no cpu.max and the Stat below reports it.
		_ = os.WriteFile(filepath.Join(root, "cgroup.subtree_control"), []byte("+cpu"), 0o644)
	}
	dir := filepath.Join(parent, fmt.Sprintf("raftdv-needs-%d", os.Getpid()))
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	defer os.Remove(dir)
	_, err := os.Stat(filepath.Join(dir, file))
	return err
}

// userHz is the unit of the times in /proc/stat. It is the same on every architecture that Go
// supports.
const userHz = time.Second / 100

// watchOtherLoad starts measuring the CPU usage of other processes, including time stolen by other
// virtual machines. The returned function reports that usage as a fraction of all CPUs, or 0 if it
// is unknown.
func watchOtherLoad() (share func() float64) {
	begin, all, own, err := sampleCPU()
	return func() float64 {
		end, allNow, ownNow, err2 := sampleCPU()
		wall := end.Sub(begin).Seconds()
		if err != nil || err2 != nil || wall <= 0 {
			return 0
		}
		// Clamp the result, because the kernel's 10ms resolution distorts short intervals.
		return min(1, max(0, ((allNow-all)-(ownNow-own)).Seconds()/wall))
	}
}

// sampleCPU returns the current time and the CPU time used so far by the whole machine and by this
// process, each divided by the number of CPUs.
func sampleCPU() (at time.Time, all, own time.Duration, err error) {
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return at, 0, 0, err
	}
	var use syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &use); err != nil {
		return at, 0, 0, err
	}
	busy, processors, err := busyTime(string(text))
	if err != nil {
		return at, 0, 0, err
	}
	mine := time.Duration(use.Utime.Nano() + use.Stime.Nano())
	return time.Now(), busy / time.Duration(processors), mine / time.Duration(processors), nil
}

// busyTime parses /proc/stat and returns the total CPU time other than idle and iowait, and the
// number of CPUs. Guest time is not added because the user and nice fields already include it.
func busyTime(stat string) (busy time.Duration, processors int, err error) {
	processors = strings.Count(stat, "\ncpu")
	first, _, _ := strings.Cut(stat, "\n")
	var f [8]int64
	_, err = fmt.Sscanf(first, "cpu %d %d %d %d %d %d %d %d", &f[0], &f[1], &f[2], &f[3], &f[4], &f[5], &f[6], &f[7])
	if err == nil && processors == 0 {
		err = errors.New("no CPUs listed")
	}
	if err != nil {
		return 0, 0, fmt.Errorf("parse /proc/stat line %q: %w", first, err)
	}
	return time.Duration(f[0]+f[1]+f[2]+f[5]+f[6]+f[7]) * userHz, processors, nil
}

// RDMA requires the given number of active RDMA ports, and the commands that configure them.
func RDMA(ports int) []Requirement {
	return append(Programs("rdma", "ip"), Root(), Requirement{fmt.Sprintf("%d active RDMA ports", ports), func() error {
		active := 0
		states, _ := filepath.Glob("/sys/class/infiniband/*/ports/*/state")
		for _, file := range states {
			if text, _ := os.ReadFile(file); strings.Contains(string(text), "ACTIVE") {
				active++
			}
		}
		if active < ports {
			return fmt.Errorf("found only %d active RDMA ports", active)
		}
		return nil
	}})
}
