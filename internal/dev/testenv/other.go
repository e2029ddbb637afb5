//go:build !linux

package testenv

import (
	"errors"
	"fmt"
	"runtime"
)

var errNotLinux = errors.New("the operating system is " + runtime.GOOS)

func linux(name string) Requirement {
	return Requirement{Name: name, Probe: func() error { return errNotLinux }}
}

// Kernel requires Linux major.minor or later.
func Kernel(major, minor int) Requirement { return linux(fmt.Sprintf("Linux %d.%d", major, minor)) }

// NetNS requires permission to create network namespaces.
func NetNS() Requirement { return linux("network namespaces") }

// Bridges requires network namespaces with bridges and veth pairs.
func Bridges() []Requirement { return []Requirement{linux("bridges and veth pairs")} }

// TUN requires network namespaces with TUN devices.
func TUN() []Requirement { return []Requirement{linux("tun devices")} }

// Disks requires loop devices with file systems that can be frozen.
func Disks() []Requirement { return []Requirement{linux("ext4 on a loop device")} }

// SlowDisks requires loop devices, FUSE, and a kernel that lets direct writes to a FUSE file overlap.
func SlowDisks() []Requirement { return []Requirement{linux("FUSE")} }

// CPULimits requires the cgroup CPU controller.
func CPULimits() []Requirement {
	return []Requirement{linux("the cgroup CPU controller")}
}
