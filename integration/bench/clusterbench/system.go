package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/internal/ops/sidecar"
)

const (
	pollEvery     = 100 * time.Millisecond
	statusTimeout = time.Second
	// settleFor is how long all members must agree on the leader and the log before the cluster
	// counts as stable and a measurement may start.
	settleFor = 2 * time.Second
	// nudgeEvery is the interval between writes, through each member in turn, while the members
	// disagree. An etcd member that caught up from a snapshot reports its old applied index, and
	// may refuse writes, until it applies another entry.
	nudgeEvery    = 2 * time.Second
	settleTimeout = 90 * time.Second
	// fabricsTimeout bounds how long the members of a new etcd-dv cluster may take to choose their
	// peer transports, such as UDP or shared memory.
	fabricsTimeout = 10 * time.Second
	verifyTimeout  = 2 * time.Minute
	rafthttp       = "rafthttp"
)

// A system is a running cluster of one of the two servers that are compared, stock etcd or etcd-dv.
type system struct {
	name    string
	dir     string
	logs    string // directory to copy the members' logs to
	cluster *cluster.Cluster
	env     environment
	clients map[*cluster.Member]*clientv3.Client
	ledger  *ledger.Ledger
	// fabrics lists the peer transports (such as udp or shm) that the cluster used after startup.
	// After a fault, the cluster counts as recovered only once it uses no others.
	fabrics     []string
	view        view
	hasSidecars bool          // the members are stock etcd with sidecars
	rtt         time.Duration // emulated round-trip time between members
	// failLeader injects the fault whose failover time is measured.
	failLeader func(context.Context, *nemesis.Scene) (*nemesis.Injection, error)
}

// A view is the leader and term that all members agree on.
type view struct {
	leader *cluster.Member
	term   uint64
}

// openSystem starts a cluster of n members in the environment l, and waits until they agree on a
// leader and on the log.
func openSystem(ctx context.Context, name string, p Programs, n int, l environment, args ...string) (_ *system, err error) {
	s := &system{name: name, logs: p.Logs, env: l, ledger: ledger.New(Prefix), clients: map[*cluster.Member]*clientv3.Client{}}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.close())
		}
	}()
	if s.logs != "" {
		// create the log directory early, so that an error does not waste a whole measurement
		if err = os.MkdirAll(s.logs, 0o755); err != nil {
			return nil, fmt.Errorf("create log directory: %w", err)
		}
	}
	if s.dir, err = os.MkdirTemp(p.dir(), "raftdv-failover-"); err != nil {
		return nil, fmt.Errorf("create data directory: %w", err)
	}
	cfg := cluster.Config{Binary: p.Stock, Size: n, Dir: s.dir, Args: slices.Concat(args, p.StockArgs), TLS: p.TLS}
	if !p.TLS { // with TLS, members stay on loopback, because TLS is supported only there
		cfg.Placement = l.place
	}
	if name == DV {
		cfg.Binary, cfg.Args = p.DV, slices.Concat(args, p.DVArgs)
		if s.hasSidecars = p.Sidecar != ""; s.hasSidecars {
			cfg.Sidecar = []string{p.Sidecar, "sidecar"}
		}
	}
	if s.cluster, err = cluster.New(ctx, cfg); err != nil {
		return nil, fmt.Errorf("start the %s cluster: %w", name, err)
	}
	for _, m := range s.cluster.Members() {
		if s.clients[m], err = m.Client(); err != nil {
			return nil, err
		}
	}
	if s.firstFabrics(ctx); p.routesChange {
		s.fabrics = nil
	}
	_, err = s.settle(ctx)
	return s, err
}

// close stops the members and then tears down their environment. It may be called on a partially
// initialized system.
func (s *system) close() error {
	for _, c := range s.clients {
		c.Close()
	}
	// A process that is blocked on a frozen disk cannot exit.
	err := s.env.release()
	if s.cluster != nil {
		err = errors.Join(err, s.keepLogs())
		s.cluster.Close()
	}
	err = errors.Join(err, s.env.close())
	if s.dir != "" {
		err = errors.Join(err, os.RemoveAll(s.dir))
	}
	return err
}

// keepLogs copies the members' logs to the log directory, if there is one.
func (s *system) keepLogs() error {
	if s.logs == "" {
		return nil
	}
	dir, err := os.MkdirTemp(s.logs, s.name+"-")
	if err != nil {
		return fmt.Errorf("create log directory: %w", err)
	}
	for _, m := range s.cluster.Members() {
		text, err := os.ReadFile(m.LogPath())
		if err != nil {
			return fmt.Errorf("copy log of %s: %w", m.Name, err)
		}
		observed, _ := os.ReadFile(m.SidecarLogPath()) // the log is missing if the member has no sidecar
		if err := os.WriteFile(filepath.Join(dir, m.Name+".log"), append(text, observed...), 0o644); err != nil {
			return fmt.Errorf("copy log of %s: %w", m.Name, err)
		}
	}
	return nil
}

// others returns all members except the given one.
func (s *system) others(but *cluster.Member) []*cluster.Member {
	return slices.DeleteFunc(s.cluster.Members(), func(m *cluster.Member) bool { return m == but })
}

func (s *system) kvs(members []*cluster.Member) (kvs []clientv3.KV) {
	for _, m := range members {
		kvs = append(kvs, s.clients[m])
	}
	return kvs
}

// statuses queries the members concurrently. The result is nil for each member that did not
// respond.
func (s *system) statuses(ctx context.Context, members []*cluster.Member) []*clientv3.StatusResponse {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	answers := make([]*clientv3.StatusResponse, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() {
			if st, err := s.clients[m].Status(ctx, m.ClientURL); err == nil {
				answers[i] = st
			}
		})
	}
	wg.Wait()
	return answers
}

// maxTerm returns the highest term in the responses, and false if no member responded.
func maxTerm(answers []*clientv3.StatusResponse) (term uint64, ok bool) {
	for _, st := range answers {
		if st != nil {
			term, ok = max(term, st.RaftTerm), true
		}
	}
	return term, ok
}

// leaders maps each term in which a leader was observed to that leader's ID.
type leaders map[uint64]uint64

func (l leaders) note(answers []*clientv3.StatusResponse) {
	for _, st := range answers {
		if st != nil && st.Leader != 0 {
			l[st.RaftTerm] = st.Leader
		}
	}
}

// changes returns the number of leader changes. Reelecting the same member in a later term counts
// as a change.
func (l leaders) changes() int { return max(0, len(l)-1) }

// agreed returns the leader and term that all members report. It returns false if they disagree, or
// if any of them did not respond or lags behind.
func agreed(members []*cluster.Member, answers []*clientv3.StatusResponse) (view, bool) {
	var v view
	for i, st := range answers {
		if st == nil || st.Leader == 0 {
			return view{}, false
		}
		f := answers[0]
		if st.Leader != f.Leader || st.RaftTerm != f.RaftTerm || st.RaftAppliedIndex != f.RaftAppliedIndex || st.RaftIndex != f.RaftIndex {
			return view{}, false
		}
		if st.Header.MemberId == st.Leader {
			v = view{members[i], st.RaftTerm}
		}
	}
	return v, v.leader != nil
}

// settle waits until the cluster is stable: all members have agreed on the leader and the applied
// index for settleFor, and use only the peer transports (fabrics) that they used after startup. It
// returns the leaders that it observed while waiting.
func (s *system) settle(ctx context.Context) (leaders, error) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	seen, members := leaders{}, s.cluster.Members()
	var since time.Time
	var last view
	var lacks string
	nudged, nudges := time.Now(), 0
	t := time.NewTicker(pollEvery)
	defer t.Stop()
	for {
		answers := s.statuses(ctx, members)
		seen.note(answers)
		v, ok := agreed(members, answers)
		if !ok || v != last {
			since, last, lacks = time.Now(), v, "the members do not agree on the leader or the applied index"
		}
		if !ok && time.Since(nudged) >= nudgeEvery {
			// if the write fails, the next attempt uses another member
			put(ctx, s.clients[members[nudges%len(members)]], nudgeEvery, s.ledger, newKey(), 1)
			nudged, nudges = time.Now(), nudges+1
		}
		if ok && time.Since(since) >= settleFor {
			// Query the peer transports (fabrics) in use last, because this query is the most
			// expensive one for the members.
			var now []string
			if s.fabrics != nil {
				now = s.fabricsNow(ctx)
			}
			if s.fabrics == nil || subset(now, s.fabrics) {
				s.view = v
				return seen, nil
			}
			since, lacks = time.Now(), fmt.Sprintf("the members use the peer transports %v, want %v", now, s.fabrics)
		}
		select {
		case <-ctx.Done():
			return seen, fmt.Errorf("the %s cluster did not become stable within %v (%s): %w: check whether the machine is overloaded", s.name, settleTimeout, lacks, context.Cause(ctx))
		case <-t.C:
		}
	}
}

// firstFabrics records which peer transports (fabrics) a new cluster uses. Members may switch to a
// faster one shortly after they connect, so it waits until none uses rafthttp and nothing has
// changed for settleFor, or until fabricsTimeout expires. If the baseline of the comparison is
// etcd-dv too, the same wait applies to it.
func (s *system) firstFabrics(ctx context.Context) {
	if s.hasSidecars || len(s.cluster.Members()) == 1 {
		return
	}
	if s.name != DV {
		if states, _ := s.cluster.Members()[0].States(ctx); len(states) == 0 {
			return
		}
	}
	ctx, cancel := context.WithTimeout(ctx, fabricsTimeout)
	defer cancel()
	since := time.Now()
	for ctx.Err() == nil && (len(s.fabrics) == 0 || slices.Contains(s.fabrics, rafthttp) || time.Since(since) < settleFor) {
		if now := s.fabricsNow(ctx); now != nil && !slices.Equal(now, s.fabrics) {
			s.fabrics, since = now, time.Now()
		}
		pause(ctx, pollEvery)
	}
}

// fabricsNow returns the names of the peer transports (fabrics) that currently carry the members'
// messages, or nil if a member does not respond.
func (s *system) fabricsNow(ctx context.Context) []string {
	all := map[string]bool{}
	for _, m := range s.cluster.Members() {
		states, err := m.States(ctx)
		if err != nil {
			return nil
		}
		if len(states) == 0 {
			all[rafthttp] = true
		}
		for _, st := range states {
			for _, p := range st.Peers {
				all[p.Route] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(all))
}

func subset(a, b []string) bool {
	return a != nil && !slices.ContainsFunc(a, func(x string) bool { return !slices.Contains(b, x) })
}

func (s *system) fabricNames() string { return strings.Join(s.fabrics, ",") }

// posts returns how many times the sidecar processes have asked their etcd members to start an
// election.
func (s *system) posts() (n float64, err error) {
	for _, m := range s.cluster.Members() {
		log, err := os.ReadFile(m.SidecarLogPath())
		if err != nil || m.SidecarPid() == 0 {
			return 0, fmt.Errorf("the sidecar of %s has exited: %w", m.Name, errors.Join(err, errors.New(string(log))))
		}
		n += float64(strings.Count(string(log), sidecar.LogCampaignRequested))
	}
	return n, nil
}

// verify reads all acknowledged writes back from every member.
func (s *system) verify(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	for _, m := range s.cluster.Members() {
		if err := s.ledger.Verify(ctx, s.clients[m]); err != nil {
			return fmt.Errorf("%s cluster: read back the acknowledged writes from %s: %w", s.name, m.Name, err)
		}
	}
	return nil
}
