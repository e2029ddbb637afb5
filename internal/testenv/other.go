//go:build !linux

package testenv

import (
	"errors"
	"fmt"
	"runtime"
)

var errNotLinux = errors.New("this is " + runtime.GOOS)

func linux(name string) Requirement { return Requirement{name, func() error { return errNotLinux }} }

// Kernel is a Linux of this version or a later one.
func Kernel(major, minor int) Requirement { return linux(fmt.Sprintf("Linux %d.%d", major, minor)) }

// NetNS is the right to make network namespaces.
func NetNS() Requirement { return linux("network namespaces") }

// Bridges are network namespaces with bridges and veth pairs.
func Bridges() []Requirement { return []Requirement{linux("bridges and veth pairs")} }

// TUN is network namespaces with devices whose packets a program reads.
func TUN() []Requirement { return []Requirement{linux("tun devices")} }

// Disks are file systems on loop devices that can be frozen.
func Disks() []Requirement { return []Requirement{linux("ext4 on a loop device")} }

// CPULimits are control groups that bound processor time.
func CPULimits() []Requirement {
	return []Requirement{linux("control groups that bound processor time")}
}

// watchOtherLoad is not known: nothing is excused with it.
func watchOtherLoad() (share func() float64) { return func() float64 { return 0 } }
