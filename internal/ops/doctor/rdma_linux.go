package doctor

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net/netip"
	"path"
	"strings"

	"golang.org/x/sys/unix"
)

// rdmaDevices is the sysfs directory that has an entry for each RDMA device.
const rdmaDevices = "sys/class/infiniband"

func checkDevice(m *machine) (bool, string, error) {
	all, err := fs.ReadDir(m.files, rdmaDevices)
	empty := err == nil && len(all) == 0
	if empty || errors.Is(err, fs.ErrNotExist) {
		return false, "no RDMA device", nil
	}

	var names []string
	for _, d := range all {
		names = append(names, d.Name())
	}
	return true, strings.Join(names, ", "), err
}

func checkAccess(m *machine) (ok bool, detail string, err error) {
	files, err := fs.Glob(m.files, "dev/infiniband/uverbs*")
	if len(files) == 0 {
		return false, "no such device file", err
	}

	// One usable device is enough. Otherwise the last failure is reported.
	for _, name := range files {
		ok, detail, err = classify(m.access("/" + name))
		if ok {
			break
		}
	}
	return ok, detail, err
}

// eachPort calls check with the sysfs directory of each RDMA port. It reports whether at least one
// port passed.
func (m *machine) eachPort(check func(dir string) (good bool, detail string, err error)) (bool, string, error) {
	ok := false
	dirs, err := fs.Glob(m.files, rdmaDevices+"/*/ports/*")
	var all []string
	for _, dir := range dirs {
		good, detail, err := check(dir)
		if err != nil {
			return false, "", err
		}

		ok = ok || good
		device := path.Base(path.Dir(path.Dir(dir)))
		all = append(all, fmt.Sprintf("%s:%s %s", device, path.Base(dir), detail))
	}
	return ok, strings.Join(all, ", "), err
}

func checkPort(m *machine) (bool, string, error) {
	return m.eachPort(func(dir string) (bool, string, error) {
		text, err := fs.ReadFile(m.files, dir+"/state")
		_, state, _ := strings.Cut(strings.TrimSpace(string(text)), " ") // for example, "4: ACTIVE"
		return state == "ACTIVE", state, err
	})
}

// checkGID looks for a GID that peers can use: an InfiniBand GID, or a RoCE v2 GID that is not
// link-local.
func checkGID(m *machine) (bool, string, error) {
	return m.eachPort(func(dir string) (bool, string, error) {
		layer, err := fs.ReadFile(m.files, dir+"/link_layer")
		infiniBand := strings.HasPrefix(string(layer), "InfiniBand")

		for i := 0; err == nil; i++ {
			var text []byte
			text, err = fs.ReadFile(m.files, fmt.Sprintf("%s/gids/%d", dir, i))
			gid, _ := netip.ParseAddr(strings.TrimSpace(string(text)))
			if !gid.IsValid() || gid.IsUnspecified() {
				continue // The table may have gaps.
			}

			kind, _ := fs.ReadFile(m.files, fmt.Sprintf("%s/gid_attrs/types/%d", dir, i))
			routableRoCE := strings.HasPrefix(string(kind), "RoCE v2") && !gid.IsLinkLocalUnicast()
			if infiniBand || routableRoCE {
				return true, fmt.Sprintf("%v (gid %d)", gid.Unmap(), i), nil
			}
		}

		if errors.Is(err, fs.ErrNotExist) { // end of the GID table
			err = nil
		}
		return false, "none", err
	})
}

func checkLockedMemory(m *machine) (bool, string, error) {
	got, err := m.locked()
	if got == math.MaxUint64 {
		return true, "no limit", err
	}
	return got >= minLockedMemory, fmt.Sprintf("%d MiB", got>>20), err
}

// lockedMemoryLimit returns how many bytes this process may lock. A process with CAP_IPC_LOCK has
// no limit.
func lockedMemoryLimit() (uint64, error) {
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var sets [2]unix.CapUserData // In version 3, the kernel writes two of them.
	if err := unix.Capget(&header, &sets[0]); err != nil {
		return 0, err
	}
	if sets[0].Effective&(1<<unix.CAP_IPC_LOCK) != 0 {
		return math.MaxUint64, nil
	}

	var limit unix.Rlimit
	err := unix.Getrlimit(unix.RLIMIT_MEMLOCK, &limit)
	return limit.Cur, err
}
