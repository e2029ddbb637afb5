//go:build long

package oktostop

import (
	"context"
	"fmt"
	"os"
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
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/netns"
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
	t       *testing.T
	state   state
	network *netns.Network
	cluster *cluster.Cluster
	disks   []fault.SyncGate
	clients []*clientv3.Client
	names   map[uint64]string // by member ID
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
	s := &site{
		t:     t,
		state: st,
		disks: make([]fault.SyncGate, len(st.members)),
		names: map[uint64]string{0: "nobody"},
	}

	dir, err := os.MkdirTemp(memoryDir, "oktostop")
	check(t, err)
	t.Cleanup(func() { check(t, os.RemoveAll(dir)) })

	s.network, err = netns.New(t.Context(), len(st.members)+1)
	check(t, err)
	t.Cleanup(func() { check(t, s.network.Close()) })

	s.cluster, err = cluster.New(t.Context(), cluster.Config{
		Binary:    build(t, cluster.EtcdDV),
		Dir:       dir,
		Size:      st.voters,
		Placement: s.place,
	})
	check(t, err)
	t.Cleanup(s.cluster.Close)
	t.Cleanup(s.saveLogs)

	if len(st.members) > st.voters {
		_, err := s.cluster.AddLearner(t.Context())
		check(t, err)
	}
	for _, m := range s.cluster.Members() {
		s.connect(m)
	}

	s.retry("the first leader has taken over", func(ctx context.Context) error {
		return s.cluster.MoveLeader(ctx, s.cluster.Members()[firstLeader])
	})
	return s
}

func (s *site) place(i int, dir string) (cluster.Placement, error) {
	p, err := s.network.Placement(i, dir)
	if err != nil {
		return p, err
	}

	p.Prepare = s.disks[i].Intercept
	p.Args = []string{
		"--listen-client-urls=unix://" + p.Socket + "," + clientURL(i),
		"--advertise-client-urls=" + clientURL(i),
	}
	if s.state.members[i].stock {
		p.Binary = build(s.t, cluster.Etcd)
	}
	return p, nil
}

// connect opens a client of m, and waits until m serves it.
func (s *site) connect(m *cluster.Member) {
	client, err := m.Client()
	check(s.t, err)
	s.t.Cleanup(func() { client.Close() })
	s.clients = append(s.clients, client)

	s.retry(m.Name+" serves clients", func(ctx context.Context) error {
		resp, err := client.Get(ctx, largeKey, clientv3.WithSerializable())
		if err == nil {
			s.names[resp.Header.MemberId] = m.Name
		}
		return err
	})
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

// saveLogs copies the members' logs to the artifacts of a failed test.
func (s *site) saveLogs() {
	if !s.t.Failed() {
		return
	}

	for _, m := range s.cluster.Members() {
		log, err := os.ReadFile(m.LogPath())
		check(s.t, err)
		check(s.t, os.WriteFile(filepath.Join(s.t.ArtifactDir(), m.Name+".log"), log, 0o644))
	}
}

func (s *site) injectFaults() {
	// Members can be left behind only while the leader still works.
	s.injectLag()

	for i, m := range s.cluster.Members() {
		switch s.state.members[i].condition {
		case dead, crashLoop:
			m.Kill()
		case paused:
			check(s.t, m.Pause())
		case hungDisk:
			s.disks[i].Stall()
		case slowDisk:
			s.disks[i].SlowDown(slowSync)
		case hungDatabase:
			s.disks[i].StallDatabase()
		}
	}

	if s.state.linkFault == lossy {
		s.injectLoss()
	} else {
		check(s.t, s.network.Only(s.state.cuts))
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
			check(s.t, s.network.Run(s.t.Context(), i, fmt.Sprintf(filter, clientPort, maxPacket)))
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
	for i, m := range s.cluster.Members() {
		condition := s.state.members[i].condition
		if condition != dead && condition != crashLoop && m.Pid() == 0 {
			s.t.Fatalf("%s has exited:\n%s", m.Name, m.LogTail())
		}
		if condition != lagging {
			continue
		}

		s.retry(m.Name+" serves a local read", func(ctx context.Context) error {
			resp, err := s.clients[i].Get(ctx, largeKey, clientv3.WithSerializable())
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
	for i, m := range s.cluster.Members() {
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

	// The client's own Status method would open a connection for every call.
	maintenance := etcdserverpb.NewMaintenanceClient(s.clients[member].ActiveConnection())
	return maintenance.Status(ctx, &etcdserverpb.StatusRequest{})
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

	leader := slices.IndexFunc(s.cluster.Members(), func(m *cluster.Member) bool { return m.Name == leaderName })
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
	cmd := exec.CommandContext(ctx, "nsenter", "--net="+s.network.Path(len(s.state.members)), "--",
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
	target := s.cluster.Members()[s.state.target]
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

	_, err := s.clients[i].Put(ctx, key, value)
	return err
}
