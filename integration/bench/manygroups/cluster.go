package manygroups

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/integration/bench/hostproc"
)

// hosts is the number of host processes.
const hosts = 3

// maxAdded limits the groups that are added at once, so that their elections do not overload the
// baseline.
const maxAdded = 1000

// A cluster holds the processes that take part in the next step.
type cluster []*hostproc.Process

// withCluster starts the hosts of a system, calls f, and kills the hosts. Each host has room for the
// given number of groups.
func (c *Config) withCluster(ctx context.Context, system string, groups int, f func(cluster) error) error {
	dir, err := os.MkdirTemp(c.Dir, "raftdv-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	var all cluster
	defer func() {
		for _, p := range all {
			p.Kill()
		}
	}()
	peers := map[fabric.MemberID]string{}
	for id := range uint64(hosts) {
		p, err := hostproc.Start(ctx, c.Command, hostproc.Loopback)
		if err != nil {
			return fmt.Errorf("start a host process: %w", err)
		}
		all, peers[fabric.MemberID(id+1)] = append(all, p), "http://"+p.Addr
	}
	_, err = hostproc.Each(all, func(i int) any {
		return setup{ID: uint64(i + 1), System: system, Peers: peers, Dir: filepath.Join(dir, strconv.Itoa(i+1)), Groups: groups}
	})
	if err != nil {
		return err
	}
	return f(all)
}

// do executes the same step on every host.
func (c cluster) do(s step) (hostproc.Answers, error) {
	return hostproc.Each(c, func(int) any { return s })
}

// commit commits one entry in each group in [from, to). The hosts share the groups.
func (c cluster) commit(from, to int) error {
	_, err := hostproc.Each(c, func(i int) any { return step{Op: opCommit, From: from + i, To: to, Stride: len(c)} })
	return err
}

// add adds the groups in [from, to), and commits one entry in each.
func (c cluster) add(from, to int) error {
	for ; from < to; from += maxAdded {
		end := min(from+maxAdded, to)
		if _, err := c.do(step{Op: opAdd, From: from, To: end}); err != nil {
			return err
		}
		if err := c.commit(from, end); err != nil {
			return err
		}
	}
	return nil
}
