package failover

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

const (
	// memoryDir is where Linux keeps a file system in memory.
	memoryDir = "/dev/shm"
	// minMembers can lose one and go on.
	minMembers = 3
	maxWriters = 1024
)

// Programs are what is compared, and where. Stock and DV are required; the
// zero value of every other field is its default.
type Programs struct {
	// Stock and DV are an etcd and an etcd-dv.
	Stock, DV string
	// Sidecar is raftdv, if our side is stock etcd with observers. DV is that etcd then.
	Sidecar string
	// StockArgs and DVArgs are further arguments of their members.
	StockArgs, DVArgs []string
	// routesChange is set where bad links may move routes to another fabric for good. A cluster
	// then counts as settled on any fabric.
	routesChange bool
	// TLS between members and towards clients; only on loopback.
	TLS bool
	// Dir holds the data. Default: in memory where the system has such a file
	// system, else a temporary folder.
	Dir string
	// Logs is a folder to which the members' logs are copied when a cluster ends.
	// Default none.
	Logs string
	// Progress is told what is going on. Default nobody.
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

// inMemory reports whether dir is on a file system in memory.
func inMemory(dir string) bool {
	var s unix.Statfs_t
	return unix.Statfs(dir, &s) == nil && s.Type == unix.TMPFS_MAGIC
}

// storage is "memory" or "disk".
func (p *Programs) storage() string {
	if dir := p.dir(); inMemory(dir) || dir == "" && inMemory(os.TempDir()) {
		return "memory"
	}
	return "disk"
}

// configErrors collects what is wrong with a configuration.
type configErrors []error

func (f *configErrors) add(is bool, format string, args ...any) {
	if is {
		*f = append(*f, fmt.Errorf(format, args...))
	}
}

// validate begins with what is wrong with the programs.
func (p *Programs) validate() (all configErrors) {
	for _, b := range []struct{ what, path string }{{"stock etcd", p.Stock}, {"etcd-dv", p.DV}} {
		_, err := os.Stat(b.path)
		all.add(err != nil, "%s: %w: build it, or name the program", b.what, err)
	}
	return all
}

func (f *configErrors) trials(n int) { f.add(n < 1, "%d trials measure nothing: use 1 or more", n) }

func (f *configErrors) writers(n, least int) {
	f.add(n < least || n > maxWriters, "%d writers: use %d to %d", n, least, maxWriters)
}
