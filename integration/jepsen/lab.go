package jepsen

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// retryInterval is the pause between two attempts of retry.
	retryInterval = 20 * time.Millisecond
	// logFile is the name of a member's log, in a directory that is named after the member.
	logFile = "etcd.log"
)

// A lab is the site of a test. It is owned by the goroutine that injects faults. Client goroutines may call only
// the client method.
type lab struct {
	*site.Site
	test    *Test
	dir     string           // the test's directory in the store
	roaming *clientv3.Client // knows all members; nil unless the flags need it
}

// open starts the cluster in the directory tmp. The caller must call close even if open fails.
func (l *lab) open(ctx context.Context, tmp string) (err error) {
	var auth []string
	if l.test.Availability {
		if auth, err = authFlags(tmp); err != nil {
			return err
		}
	}

	args := slices.Concat(auth, l.test.effectiveFlags().For(Stock).Args())
	cfg := l.test.site()
	cfg.Cluster.Dir = tmp
	cfg.Cluster.Args = args
	cfg.Log = func(member string) string { return filepath.Join(l.dir, member, logFile) }
	if l.test.has(runsFirst) {
		// The initial processes retain as much of their raft logs as etcd does by default.
		cfg.Cluster.Args = slices.Concat(auth, l.test.ChosenFlags().For(Stock).Args())
	}

	if l.Site, err = site.Open(ctx, cfg); err != nil {
		return err
	}
	l.SetArgs(args)
	if err := l.AwaitChosenFabric(ctx); err != nil {
		return err
	}

	if l.test.Availability {
		if err := l.enableAuth(ctx); err != nil {
			return err
		}
	}
	if l.test.setupFlags().NeedRoaming() {
		l.roaming, err = l.Client()
	}
	return err
}

// site describes the test's site, without its directories and the flags that both servers get.
func (t *Test) site() site.Config {
	cfg := site.Config{
		Cluster: cluster.Config{Size: t.Members, PeerTLS: t.setupFlags().NeedPeerTLS()},
		Server: site.Server{
			Path:     t.Binaries[DV].Path,
			Args:     t.ChosenFlags().OnlyDV().Args(),
			HostArgs: site.PriorityArgs(t.Priorities),
		},
		Other: site.Server{Path: t.Binaries[Stock].Path, Stock: true},
		Needs: t.needs() | site.Links | site.MemoryDisks,
	}
	if t.Transport == Stock {
		cfg.Server, cfg.Other = cfg.Other, cfg.Server
	}
	if t.Pair != nil {
		// The loads are sized to keep a member with two CPUs busy.
		cfg.Cluster.Env = map[string]string{"GOMAXPROCS": "2"}
		cfg.Cluster.StopTimeout = pairStopTimeout
	}
	if t.Transport == Stock && !t.swaps() {
		cfg.Other = cfg.Server
	}
	if t.Scenario != nil {
		cfg.RTT = t.Scenario.RTT
		cfg.Distances = t.Scenario.Distances
	}
	return cfg
}

// client returns the client of a host's member, or the zero value while the host has none.
func (l *lab) client(host int) workload.Client {
	if m, client := l.Hosts[host].Current(); m != nil {
		return workload.Client{Client: client, Member: m.Name}
	}
	return workload.Client{}
}

// clients returns the client of each host.
func (l *lab) clients() (all []workload.Client) {
	for i := range l.Hosts {
		all = append(all, l.client(i))
	}
	return all
}

// updateRoaming tells the roaming client of the members that have been replaced.
func (l *lab) updateRoaming() {
	if l.roaming != nil {
		l.roaming.SetEndpoints(l.Endpoints()...)
	}
}

// leader waits for a leader, and returns its host and its term.
func (l *lab) leader(ctx context.Context) (host int, term uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, recoverTimeout)
	defer cancel()

	leader, term, err := site.Elected(ctx, l.Hosts)
	return slices.Index(l.Hosts, leader), term, err
}

func (l *lab) close() error {
	if l.roaming != nil {
		l.roaming.Close()
	}
	if l.Site == nil {
		return nil
	}
	return l.Close()
}

// retry calls try until it succeeds. If the timeout expires or ctx is done, it returns the last
// error. Each attempt is limited to workload.Timeout.
func retry(ctx context.Context, timeout time.Duration, try func(context.Context) error) error {
	for begin := time.Now(); ; {
		once, cancel := context.WithTimeout(ctx, workload.Timeout)
		err := try(once)
		cancel()
		if err == nil {
			return nil
		}
		if time.Since(begin) > timeout || !task.Sleep(ctx, retryInterval) {
			return fmt.Errorf("still failing after %v: %w", time.Since(begin).Round(time.Second), err)
		}
	}
}
