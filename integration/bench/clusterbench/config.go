package clusterbench

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

const (
	// memoryDir is the standard tmpfs mount on Linux.
	memoryDir = "/dev/shm"
	// minMembers is the smallest cluster that survives the loss of a member.
	minMembers = 3
	maxWriters = 1024
)

// Programs specifies the binaries to compare and how to run them. Stock and DV are required. The
// zero value of every other field selects its default.
type Programs struct {
	// Stock and DV are the paths of the etcd and etcd-dv binaries.
	Stock, DV string
	// Sidecar is the path of the raftdv binary if the system under test is stock etcd with
	// sidecars. In that case DV must name the stock etcd binary too.
	Sidecar string
	// StockArgs and DVArgs are additional arguments for the members of each system.
	StockArgs, DVArgs []string
	// routesChange is set if network faults may make members switch permanently to another peer
	// transport, for example from UDP to TCP. The cluster then counts as recovered regardless of
	// which transports it uses.
	routesChange bool
	// TLS enables TLS for peers and clients. It works only on loopback.
	TLS bool
	// Dir is the parent of the data directories. The default is a tmpfs if there is one, and
	// otherwise the temporary directory.
	Dir string
	// Logs optionally names a directory to which the members' logs are copied when a cluster shuts
	// down.
	Logs string
	// Progress, if not nil, receives progress messages.
	Progress func(format string, args ...any)
}

func (p *Programs) logf(format string, args ...any) {
	if p.Progress != nil {
		p.Progress(format, args...)
	}
}

func (p *Programs) dir() string {
	if p.Dir == "" && inMemory(memoryDir) {
		return memoryDir
	}
	return p.Dir
}

// inMemory reports whether dir is on a tmpfs.
func inMemory(dir string) bool {
	var s unix.Statfs_t
	return unix.Statfs(dir, &s) == nil && s.Type == unix.TMPFS_MAGIC
}

// storage returns "memory" or "disk", depending on where the data directories are.
func (p *Programs) storage() string {
	if dir := p.dir(); inMemory(dir) || dir == "" && inMemory(os.TempDir()) {
		return "memory"
	}
	return "disk"
}

// configErrors collects the errors in a configuration.
type configErrors []error

func (f *configErrors) add(is bool, format string, args ...any) {
	if is {
		*f = append(*f, fmt.Errorf(format, args...))
	}
}

// validate returns an error for each binary that does not exist.
func (p *Programs) validate() (all configErrors) {
	for _, b := range []struct{ what, path string }{{"stock etcd", p.Stock}, {"etcd-dv", p.DV}} {
		_, err := os.Stat(b.path)
		all.add(err != nil, "%s: %w: build the binary or specify its path", b.what, err)
	}
	return all
}

func (f *configErrors) trials(n int) {
	f.add(n < 1, "invalid number of repetitions (%d trials): use 1 or more", n)
}

func (f *configErrors) writers(n, least int) {
	f.add(n < least || n > maxWriters, "cannot run %d writers: use %d to %d", n, least, maxWriters)
}
