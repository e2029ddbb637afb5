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
