//go:build long

package oktostop

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/netns"
	rig "github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/internal/dev/poll"
)

const (
	// memoryDir holds the members' data, so that the clusters do not wait for each other's syncs.
	memoryDir  = "/dev/shm"
	clientPort = 2379

	// slowSync is the duration of a sync on a slow disk. It is too short to cause an election in stock etcd.
	slowSync = 400 * time.Millisecond
	// A lagging member receives no packet of more than maxPacket bytes from its peers, and so misses largeKey.
	maxPacket = 1000
	largeKey  = "large"

	requestTimeout = 3 * time.Second
	// askLimit bounds a run of the command, which may have to wait.
	askLimit = 3 * time.Minute
	// settleLimit bounds the wait for a cluster whose elections never end.
	settleLimit = time.Minute
	// A member accepts writes once it has acknowledged writesInARow of them, with pauses of writeInterval.
	// One write would prove too little, because a hung database blocks only the writes after the next commit.
	writesInARow  = 5
	writeInterval = 300 * time.Millisecond
)

// A site is the running cluster of one state. Its network has an additional host for the command, from which
// no link is cut. The test's own clients use Unix sockets.
type site struct {
	*rig.Site
	t     *testing.T
	state state
	names map[uint64]string // by member ID
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func build(t *testing.T, program cluster.Program) (path string) {
	t.Helper()
	path, err := cluster.Build(t.Context(), program)
	check(t, err)
	return path
}

func clientURL(i int) string {
	return fmt.Sprintf("http://%s:%d", netns.Host(i), clientPort)
}

// newSite starts the members of a state, without any faults.
func newSite(t *testing.T, st state) *site {
	s := &site{t: t, state: st, names: map[uint64]string{0: "nobody"}}
	s.Site = openSite(t, rig.Config{
		Cluster:    cluster.Config{Size: st.voters},
		Needs:      rig.SyncGates,
		SpareHosts: len(st.members) - st.voters + 1,
		Adjust: func(i int, p *cluster.Placement) error {
			if st.members[i].stock {
				p.Binary = build(t, cluster.Etcd)
			}
			serveOverTCP(i, p)
			return nil
		},
	})

	if len(st.members) > st.voters {
		check(t, s.AddLearner(t.Context(), s.Hosts[st.voters]))
	}
	for i, m := range s.Members() {
		s.names[s.Hosts[i].ID()] = m.Name
	}

	s.retry("the first leader has taken over", func(ctx context.Context) error {
		return s.MoveLeader(ctx, s.Members()[firstLeader])
	})
	return s
}

// openSite opens a site of etcd-dv with links, until the test ends.
func openSite(t *testing.T, cfg rig.Config) *rig.Site {
	artifacts := t.ArtifactDir()
	cfg.Log = func(member string) string { return filepath.Join(artifacts, member+".log") }
	cfg.Server.Path = build(t, cluster.EtcdDV)
	cfg.TempDir = memoryDir
	cfg.Needs |= rig.Links

	s, err := rig.Open(t.Context(), cfg)
	check(t, err)
	t.Cleanup(func() { check(t, s.Close()) })
	return s
}

// serveOverTCP lets the command reach the member on host i.
func serveOverTCP(i int, p *cluster.Placement) {
	p.Args = append(p.Args,
		"--listen-client-urls=unix://"+p.Socket+","+clientURL(i),
		"--advertise-client-urls="+clientURL(i))
}

// retry repeats a request until it succeeds.
func (s *site) retry(what string, request func(context.Context) error) {
	s.t.Helper()
	poll.NoError(s.t, what, func() error {
		ctx, cancel := context.WithTimeout(s.t.Context(), requestTimeout)
		defer cancel()
		return request(ctx)
	})
}

func (s *site) injectFaults() {
	// Members can be left behind only while the leader still works.
	s.injectLag()

	for i, m := range s.Members() {
		switch s.state.members[i].condition {
		case dead, crashLoop:
			m.Kill()
		case paused:
			check(s.t, m.Pause())
		case hungDisk:
			s.Hosts[i].Syncs.Stall()
		case slowDisk:
			s.Hosts[i].Syncs.SlowDown(slowSync)
		case hungDatabase:
			s.Hosts[i].Syncs.StallDatabase()
		}
	}

	if s.state.linkFault == lossy {
		s.injectLoss()
	} else {
		check(s.t, s.Bridge.Only(s.state.cuts))
	}
}

// injectLag makes the lagging members drop large packets, as a path with a wrong MTU does, and then
// proposes an entry that needs such packets.
func (s *site) injectLag() {
	const filter = `nft 'add table ip lag
		add chain ip lag input { type filter hook input priority 0; }
		add rule ip lag input tcp dport %d accept
		add rule ip lag input iifname != lo meta length > %d drop'`

	needed := false
	for i, m := range s.state.members {
		if m.condition == lagging {
			check(s.t, s.Namespaces.Run(s.t.Context(), i, fmt.Sprintf(filter, clientPort, maxPacket)))
			needed = true
		}
	}

	// The write times out if a majority lags.
	if needed {
		err := s.put(s.t.Context(), firstLeader, largeKey, strings.Repeat("x", 4*maxPacket))
		if err != nil {
			s.t.Logf("The large write failed: %v", err)
		}
	}
}

// checkFaults ends the test if a member has exited by itself, or if a lagging member has caught up.
func (s *site) checkFaults() {
	for i, m := range s.Members() {
		condition := s.state.members[i].condition
		if condition != dead && condition != crashLoop && m.Pid() == 0 {
			s.t.Fatalf("%s has exited:\n%s", m.Name, m.LogTail())
		}
		if condition != lagging {
			continue
		}

		s.retry(m.Name+" serves a local read", func(ctx context.Context) error {
			resp, err := s.Hosts[i].Client().Get(ctx, largeKey, clientv3.WithSerializable())
			if err == nil && resp.Count > 0 {
				s.t.Fatalf("%s should lag, but has received the large entry", m.Name)
			}
			return err
		})
	}
}

// settle waits until the result of leaders has stayed the same for the given time, and returns that result.
// A cluster that never settles is asked and judged like any other.
func (s *site) settle(quiet time.Duration) (leaders string) {
	since := time.Now()
	settled := poll.Within(settleLimit, func() bool {
		if now := s.leaders(); now != leaders {
			leaders = now
			since = time.Now()
		}
		return time.Since(since) >= quiet
	})

	if !settled {
		s.t.Logf("The cluster has not settled within %v.", settleLimit)
	}
	return leaders
}

// leaders describes the leader and the term that each healthy, running member reports.
func (s *site) leaders() string {
	var views []string
	for i, m := range s.Members() {
		if s.state.members[i].condition != healthy || m.Pid() == 0 {
			continue
		}

		resp, err := s.status(i)
		if err != nil {
			views = append(views, m.Name+" does not answer")
			continue
		}
		views = append(views, fmt.Sprintf("%s follows %s in term %d", m.Name, s.names[resp.Leader], resp.RaftTerm))
	}
	return strings.Join(views, ", ")
}

func (s *site) status(member int) (*etcdserverpb.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), requestTimeout)
	defer cancel()
	return rig.Status(ctx, s.Hosts[member].Client())
}

// leaderless returns the members that report no leader, and whose link with the others' leader is cut. If that
// link flaps or is lossy, the member is returned whatever it reports at this moment.
func (s *site) leaderless() (members []int) {
	var leaderName string
	for i, m := range s.state.members {
		if m.condition != healthy {
			continue
		}

		resp, err := s.status(i)
		if err != nil {
			continue // Silence excuses nothing.
		}
		if resp.Leader == 0 || s.state.linkFault != cut {
			members = append(members, i)
		}
		if resp.Leader != 0 {
			leaderName = s.names[resp.Leader]
		}
	}

	leader := slices.IndexFunc(s.Members(), func(m *cluster.Member) bool { return m.Name == leaderName })
	return slices.DeleteFunc(members, func(i int) bool { return !s.state.isCut(i, leader) && !s.state.isCut(leader, i) })
}

// ask runs the command once, with the given further flags.
func (s *site) ask(flags ...string) (yes bool, output string) {
	var endpoints []string
	for i := range s.state.members {
		endpoints = append(endpoints, clientURL(i))
	}

	ctx, cancel := context.WithTimeout(s.t.Context(), askLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", "--net="+s.Namespaces.Path(len(s.state.members)), "--",
		build(s.t, cluster.Tool), "status",
		"--endpoints="+strings.Join(endpoints, ","),
		"--ok-to-stop", name(s.state.target))
	cmd.Args = append(cmd.Args, flags...)
	out, err := cmd.CombinedOutput()
	output = strings.TrimSpace(string(out))

	noWithReason := cmd.ProcessState.ExitCode() == 1 && output != ""
	if err != nil && !noWithReason {
		s.t.Fatalf("the command answered neither yes nor no with a reason: %v\n%s", err, output)
	}
	return err == nil, output
}

func (s *site) stopTarget() {
	target := s.Members()[s.state.target]
	if s.state.graceful {
		target.Stop()
	} else {
		target.Kill()
	}
}

// acceptsWrites reports whether any voter accepts writes before the limit has passed.
func (s *site) acceptsWrites(limit time.Duration) bool {
	var accepted atomic.Bool
	stop := s.startWriters(func() { accepted.Store(true) })
	defer stop()

	return poll.Within(limit, accepted.Load)
}

// startWriters writes to every voter until stop is called or the test ends. It calls accepted whenever a voter
// has acknowledged writesInARow writes.
func (s *site) startWriters(accepted func()) (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var writers sync.WaitGroup
	for i := range s.state.voters {
		writers.Go(func() {
			for ctx.Err() == nil {
				if s.writeSeries(ctx, i) == nil {
					accepted()
				}
			}
		})
	}

	stop = func() {
		cancel()
		writers.Wait()
	}
	s.t.Cleanup(stop)
	return stop
}

// writeSeries sends writesInARow writes to member i, and returns the first error.
func (s *site) writeSeries(ctx context.Context, i int) error {
	for range writesInARow {
		select {
		case <-time.After(writeInterval):
		case <-ctx.Done():
			return ctx.Err()
		}

		if err := s.put(ctx, i, name(i), "value"); err != nil {
			return err
		}
	}
	return nil
}

func (s *site) put(ctx context.Context, i int, key, value string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	_, err := s.Hosts[i].Client().Put(ctx, key, value)
	return err
}
