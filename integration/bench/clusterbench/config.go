package clusterbench

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/storm/presets"
	"github.com/raftdv/dv/internal/base/errlist"
)

// Names under which the systems appear in results.
const (
	Stock = "stock"
	DV    = "dv"
	// stockSplit is stock etcd with --listen-client-http-urls, which gives gRPC a server of its own.
	stockSplit = "stock-split"
	// withDirect and withOrder are etcd-dv with these values of --dv-delivery.
	withDirect = "direct"
	withOrder  = "ordered"
	// withSidecars replaces DV in results when the system under test is stock etcd with a "raftdv
	// sidecar" process next to each member.
	withSidecars = "beside"
)

// etcdArgs limit the size of the data directories, for runs that write for minutes.
var etcdArgs = []string{"--max-wals=2", "--max-snapshots=2"}

// bothSystems lists the systems that a benchmark compares by default.
var bothSystems = []string{Stock, DV}

// isStock reports whether the named system runs Programs.Stock.
func isStock(system string) bool { return system == Stock || system == stockSplit }

const (
	// memoryDir is the standard tmpfs mount on Linux.
	memoryDir = "/dev/shm"
	// minMembers is the smallest cluster that survives the loss of a member.
	minMembers = 3
	maxWriters = 1024
	maxRTT     = time.Second

	// putBytes is the usual size of a value.
	putBytes = 256
	// warmUp is the usual time that a load runs before it is measured.
	warmUp = 300 * time.Millisecond
	// requestTimeout bounds a request that is expected to succeed.
	requestTimeout = load.DefaultDeadline
	// tripsOfPut is the number of round trips allowed for a put: one to the leader and one to a
	// majority, doubled for margin.
	tripsOfPut = 4
	// clusterTime is the estimated time to start and stop a cluster.
	clusterTime = 7 * time.Second
)

// Programs specifies the binaries to compare and how to run them. Stock and DV are required. The
// zero value of every other field selects its default.
type Programs struct {
	// Stock and DV are the paths of the etcd and etcd-dv binaries.
	Stock string
	DV    string
	// Sidecar is the path of the raftdv binary if the system under test is stock etcd with
	// sidecars. In that case DV must name the stock etcd binary too.
	Sidecar string
	// StockArgs and DVArgs are additional arguments for the members of each system.
	StockArgs []string
	DVArgs    []string
	// TLS enables TLS for peers and clients.
	TLS bool
	// PeerTLS enables TLS for peers, with a certificate for each member as --dv-audit=strict requires.
	PeerTLS bool
	// Dir is the parent of the data directories. The default is a tmpfs if there is one, and
	// otherwise the temporary directory.
	Dir string
	// Logs optionally names a directory that keeps the members' logs.
	Logs string
	// Progress, if not nil, receives progress messages.
	Progress func(format string, args ...any)
}

func (p *Programs) logf(format string, args ...any) {
	if p.Progress != nil {
		p.Progress(format, args...)
	}
}

// withMutualTLS returns a copy of p with TLS on both ports, and a certificate for each member.
func (p *Programs) withMutualTLS() Programs {
	secure := *p
	secure.TLS = true
	secure.PeerTLS = true
	return secure
}

// servers returns the server of the named system, and the one for which a fault can swap it. The user's
// arguments follow those of the spec, so that they take precedence.
func (p *Programs) servers(system string, spec clusterSpec) (own, other site.Server) {
	isOurs := func(arg string) bool { return strings.HasPrefix(arg, "--dv-") }
	common := slices.DeleteFunc(slices.Clone(spec.args), isOurs)

	stock := site.Server{Path: p.Stock, Stock: true, Args: slices.Concat(common, p.StockArgs)}
	dv := site.Server{Path: p.DV, Args: slices.Concat(spec.args, p.DVArgs), HostArgs: site.PriorityArgs(spec.priorities)}
	switch system {
	case Stock, stockSplit:
		return stock, dv
	case withDirect, withOrder:
		dv.Args = append(dv.Args, "--dv-delivery="+system)
	}
	return dv, stock
}

// dir returns the parent of the data directories.
func (p *Programs) dir() string {
	if p.Dir != "" {
		return p.Dir
	}
	if inMemory(memoryDir) {
		return memoryDir
	}
	return os.TempDir()
}

// inMemory reports whether dir is on a tmpfs.
func inMemory(dir string) bool {
	var s unix.Statfs_t
	err := unix.Statfs(dir, &s)
	return err == nil && s.Type == unix.TMPFS_MAGIC
}

// storage returns "memory" or "disk", depending on where the data directories are.
func (p *Programs) storage() string {
	if inMemory(p.dir()) {
		return "memory"
	}
	return "disk"
}

// validate returns an error for each binary that does not exist.
func (p *Programs) validate() (errs errlist.List) {
	checkBinary(&errs, "stock etcd", p.Stock)
	checkBinary(&errs, "etcd-dv", p.DV)
	return errs
}

// checkPlayable adds an error unless real members can have a preset, or it is unknown.
func checkPlayable(errs *errlist.List, preset string, members int) {
	steps := presets.Named(preset).Timeline(members)
	err := errors.Join(steps.Validate(members, maxTrial), nemesis.CheckPlayable(steps))
	errs.AddIf(err != nil && members >= minMembers, "cannot inject %s: %w", preset, err)
}

func checkTrials(errs *errlist.List, n int) {
	errs.AddIf(n < 1, "invalid number of repetitions (%d trials): use 1 or more", n)
}

func checkWriters(errs *errlist.List, n int) {
	errs.AddIf(n < 1 || n > maxWriters, "cannot run %d writers: use 1 to %d", n, maxWriters)
}

func checkBinary(errs *errlist.List, what, path string) {
	_, err := os.Stat(path)
	errs.AddIf(err != nil, "%s: %w: build the binary or specify its path", what, err)
}

func checkPairs(errs *errlist.List, n int) {
	errs.AddIf(n < 1, "invalid number of measurement pairs (%d pairs): use 1 or more", n)
}

func checkTurns(errs *errlist.List, n int) {
	errs.AddIf(n < 1, "invalid number of measurements per cluster (%d turns): use 1 or more", n)
}

func checkDuration(errs *errlist.List, d, least time.Duration) {
	errs.AddIf(d < least, "invalid duration %v: must be at least %v", d, least)
}

func checkPositiveDuration(errs *errlist.List, what string, d time.Duration) {
	errs.AddIf(d <= 0, "invalid %s %v: must be positive", what, d)
}

// selectByName returns the elements of all that have the given names, or every element if names is
// empty. It returns one error for each unknown name.
func selectByName[S fmt.Stringer](all []S, names []string) (picked []S, errs []error) {
	if len(names) == 0 {
		return all, nil
	}

	var known []string
	for _, s := range all {
		known = append(known, s.String())
		if slices.Contains(names, s.String()) {
			picked = append(picked, s)
		}
	}

	for _, name := range names {
		if !slices.Contains(known, name) {
			errs = append(errs, fmt.Errorf("%q is unknown: use any of %s", name, strings.Join(known, ", ")))
		}
	}
	return picked, errs
}
