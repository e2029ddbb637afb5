package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/bench/hostproc"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/slowdisk"
	"github.com/raftdv/dv/integration/rig/task"
)

// electTimeout bounds the election of the first leader.
const electTimeout = 15 * time.Second

// A raftGroup is the processes of the members of one system, with their disks and their network.
type raftGroup struct {
	cell      raftCell
	dir       string
	disks     *slowdisk.Set   // nil unless they are emulated
	network   *netns.Emulated // nil on loopback
	processes []*hostproc.Process
	command   []string  // starts a process
	setup     raftSetup // the part that is the same for all members

	leadership leadership
	clientsAt  int // the index of the process that has the clients

	// stallTimeout is how long a measurement may make no progress before it fails.
	stallTimeout time.Duration
	completed    float64 // the reads, and the proposals that each member has applied
	progressAt   time.Time
}

// openRaftGroup starts a group of the named system, and returns once all members agree on a leader.
func openRaftGroup(ctx context.Context, cfg *RaftConfig, cell raftCell, system string) (*raftGroup, error) {
	g := &raftGroup{cell: cell, stallTimeout: defaultStallTimeout}
	err := g.prepare(ctx, cmp.Or(cfg.Dir, os.TempDir()))
	if err == nil {
		err = g.start(ctx, cfg.Command, system)
	}
	if err == nil {
		err = g.elect(ctx)
	}

	if err != nil {
		return nil, errors.Join(err, g.close())
	}
	return g, nil
}

// prepare creates the group's directory in parent, and whatever is emulated.
func (g *raftGroup) prepare(ctx context.Context, parent string) (err error) {
	var fs unix.Statfs_t
	if g.cell.Disk == DiskReal && unix.Statfs(parent, &fs) == nil && fs.Type == unix.TMPFS_MAGIC {
		return fmt.Errorf("a real disk is %w: %s is in memory, so pass another directory with --dir", guard.ErrUnavailable, parent)
	}

	// Shared memory needs an absolute path.
	parent, err = filepath.Abs(parent)
	if err != nil {
		return err
	}
	g.dir, err = os.MkdirTemp(parent, "raftdv-bench-")
	if err != nil {
		return err
	}

	if g.cell.isEmulatedDisk() {
		model, err := slowdisk.ParseModel(g.cell.Disk)
		if err != nil {
			return err
		}
		g.disks, err = slowdisk.New(model)
		if err != nil {
			return err
		}
	}

	if g.cell.RTT > 0 {
		g.network, err = netns.NewEmulated(ctx, g.cell.members)
		if err != nil {
			return err
		}
		g.network.Set(netns.Shape{Delay: g.cell.RTT / 2})
	}
	return nil
}

// start starts the members, and waits until they are connected.
func (g *raftGroup) start(ctx context.Context, command []string, system string) error {
	setup := raftSetup{
		System:    system,
		Port:      g.cell.port.name,
		Addrs:     map[uint64]string{},
		Bolt:      g.cell.Bolt,
		Load:      g.cell.load,
		Durable:   g.cell.Disk != DiskNone,
		SharedDir: g.dir,
		Size:      g.cell.size,
		Clients:   g.cell.inFlight,
	}

	var hosts []net.IP
	for i := range g.cell.members {
		p, err := g.startProcess(ctx, command, i)
		if err != nil {
			return fmt.Errorf("start the process of member %d: %w", i+1, err)
		}
		g.processes = append(g.processes, p)
		setup.Addrs[uint64(i+1)] = p.Addr
		hosts = append(hosts, net.ParseIP(netns.Host(i)))
	}

	if g.cell.https {
		files, err := cluster.Certificates(g.dir, hosts...)
		if err != nil {
			return fmt.Errorf("create certificates: %w", err)
		}
		setup.CertFile = files.CertFile
		setup.KeyFile = files.KeyFile
		setup.CAFile = files.TrustedCAFile
	}

	g.command = command
	g.setup = setup
	_, err := hostproc.Each(g.processes, func(i int) any { return g.setupOf(i) })
	return err
}

func (g *raftGroup) setupOf(i int) raftSetup {
	setup := g.setup
	setup.ID = uint64(i + 1)
	setup.Dir = g.memberDir(i)
	return setup
}

func (g *raftGroup) memberDir(i int) string { return filepath.Join(g.dir, fmt.Sprint(i+1)) }

func (g *raftGroup) startProcess(ctx context.Context, command []string, i int) (*hostproc.Process, error) {
	listen := hostproc.Loopback
	if g.network != nil {
		command, listen = hostproc.InNamespace(&g.network.Hosts, i, command)
	}
	if g.disks == nil {
		return hostproc.Start(ctx, command, listen)
	}

	disk, err := g.disks.Add(g.memberDir(i))
	if err != nil {
		return nil, err
	}
	return hostproc.StartPrepared(ctx, command, listen, disk.Prepare)
}

// elect waits until the members agree on a leader, and chooses the member that has the clients.
func (g *raftGroup) elect(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, electTimeout)
	defer cancel()

	for step := (raftStep{Op: opCampaign, At: 1}); g.leadership.leader == 0; step.Op = opStatus {
		if !task.Sleep(ctx, readyPoll) {
			return fmt.Errorf("wait for a leader: %w", context.Cause(ctx))
		}
		status, err := g.ask(step)
		if err != nil {
			return err
		}
		g.leadership = commonLeadership(status)
	}

	g.clientsAt = int(g.leadership.leader) - 1
	if g.cell.Clients == AtFollower {
		g.clientsAt = (g.clientsAt + 1) % len(g.processes)
	}
	return nil
}

// commonLeadership returns the leadership on which all members agree, or else the zero value.
func commonLeadership(status hostproc.Answers) leadership {
	leaders := slices.Compact(status.Of(statusLeader))
	terms := slices.Compact(status.Of(statusTerm))
	if len(leaders) > 1 || len(terms) > 1 {
		return leadership{}
	}
	return leadership{leader: uint64(leaders[0]), term: uint64(terms[0])}
}

// ask sends a step to all members, and returns their status.
func (g *raftGroup) ask(step raftStep) (hostproc.Answers, error) {
	return hostproc.Each(g.processes, func(int) any { return step })
}

func (g *raftGroup) close() (err error) {
	for _, p := range g.processes {
		p.Kill()
	}
	if g.network != nil {
		err = g.network.Close()
	}
	if g.disks != nil {
		err = errors.Join(err, g.disks.Close())
	}
	return errors.Join(err, os.RemoveAll(g.dir))
}
