//go:build linux

package testenv

import (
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
	return Requirement{Name: fmt.Sprintf("Linux %d.%d", major, minor), Probe: func() error {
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
	if a < major || (a == major && b < minor) {
		return fmt.Errorf("the kernel version is %s", release)
	}
	return nil
}

// NetNS requires permission to create network namespaces.
func NetNS() Requirement {
	return Requirement{Name: "network namespaces", Probe: func() error {
		c := exec.Command("/bin/true")
		c.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET}
		return c.Run()
	}}
}

// Bridges requires network namespaces with bridges and veth pairs, and the commands that create
// them.
func Bridges() []Requirement {
	bridges := Requirement{Name: "bridges and veth pairs", Probe: func() error {
		const script = "ip link add probe0 type bridge && ip link add probe1 type veth peer name probe2"
		return runProbe(exec.Command("unshare", "--net", "sh", "-c", script))
	}}
	return append(Programs("unshare", "nsenter", "ip"), Root(), NetNS(), bridges)
}

// TUN requires network namespaces with TUN devices.
func TUN() []Requirement {
	tun := Requirement{Name: "tun devices", Probe: func() error {
		return runProbe(exec.Command("unshare", "--net", "ip", "tuntap", "add", "probe0", "mode", "tun"))
	}}
	return append(Programs("unshare", "nsenter", "ip"), Root(), NetNS(), tun)
}

// Disks requires loop devices with file systems that can be frozen.
func Disks() []Requirement {
	loop := Requirement{Name: "ext4 on a loop device", Probe: probeDisk}
	return append(Programs("mkfs.ext4", "mount", "umount", "fsfreeze"), Root(), loop)
}

// SlowDisks requires loop devices, FUSE, and a kernel that lets direct writes to a FUSE file overlap.
func SlowDisks() []Requirement {
	fuse := Requirement{Name: "FUSE", Probe: func() error {
		f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
		if err != nil {
			return err
		}
		return f.Close()
	}}
	return slices.Concat(Disks(), Programs("mountpoint"), []Requirement{Kernel(6, 2), fuse})
}

func probeDisk() (err error) {
	dir, err := os.MkdirTemp("", "raftdv-needs-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	at := filepath.Join(dir, "at")
	image := filepath.Join(dir, "image")
	if err := os.Mkdir(at, 0o700); err != nil {
		return err
	}
	if err := os.WriteFile(image, nil, 0o600); err != nil {
		return err
	}
	if err := os.Truncate(image, 16<<20); err != nil {
		return err
	}

	for _, args := range [][]string{{"mkfs.ext4", "-q", image}, {"mount", "-o", "loop", image, at}, {"umount", at}} {
		if err := runProbe(exec.Command(args[0], args[1:]...)); err != nil {
			return fmt.Errorf("%s: %w", args[0], err)
		}
	}
	return nil
}

// Debian requires access to a Debian package mirror for x86-64. The probe downloads an empty
// metapackage.
func Debian() []Requirement {
	mirror := Requirement{Name: "a Debian mirror for x86-64", Probe: func() error {
		dir, err := os.MkdirTemp("", "raftdv-needs-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)

		cmd := exec.Command("apt-get", "-qq", "download", "linux-image-amd64")
		cmd.Dir = dir
		return runProbe(cmd)
	}}
	return append(Programs("apt-get", "dpkg-deb"), mirror)
}

// CPULimits requires the CPU controller of cgroup v1 or v2.
func CPULimits() []Requirement {
	controller := Requirement{Name: "the cgroup CPU controller", Probe: func() error {
		return probeCgroup("/sys/fs/cgroup")
	}}
	return []Requirement{Root(), controller}
}

func probeCgroup(root string) error {
	// Assume cgroup v1, unless v2 has the controller.
	parent := filepath.Join(root, "cpu")
	file := "cpu.cfs_quota_us"
	list, err := os.ReadFile(filepath.Join(root, "cgroup.controllers"))
	if err == nil && slices.Contains(strings.Fields(string(list)), "cpu") {
		parent = root
		file = "cpu.max"
		// If this write fails, the new cgroup has no cpu.max and the Stat below reports it.
		_ = os.WriteFile(filepath.Join(root, "cgroup.subtree_control"), []byte("+cpu"), 0o644)
	}

	dir := filepath.Join(parent, fmt.Sprintf("raftdv-needs-%d", os.Getpid()))
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	defer os.Remove(dir)

	_, err = os.Stat(filepath.Join(dir, file))
	return err
}

// RDMA requires the given number of active RDMA ports, and the commands that configure them.
func RDMA(ports int) []Requirement {
	activePorts := Requirement{Name: fmt.Sprintf("%d active RDMA ports", ports), Probe: func() error {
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
	}}
	return append(Programs("rdma", "ip"), Root(), activePorts)
}
