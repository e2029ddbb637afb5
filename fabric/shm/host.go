package shm

import (
	"os"
	"strings"
)

// HostID returns an identifier for the current boot of this host. Two members can use shared memory
// only if their host IDs are equal. The result is empty on systems that this package does not
// support.
//
// All containers on a host have the same ID. If they do not also share Config.Dir, their links
// never come up.
func HostID() string {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(b))
}
