package attack

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/audit/byzantine"
)

const (
	// An attack is observed for at least minWatch, and for up to maxWatch until the honest members
	// report the attacker as expected. If no report is expected, the attack is observed for
	// quietWatch, which is long enough for any report to appear.
	minWatch   = time.Second
	quietWatch = 4 * time.Second
	maxWatch   = 20 * time.Second
	// pollInterval is the time between status queries, and writeEvery the time between client
	// writes. callTimeout limits each call.
	pollInterval = 100 * time.Millisecond
	writeEvery   = 10 * time.Millisecond
	callTimeout  = 5 * time.Second
	// trialTimeout limits one attack on a real cluster, including the cluster's startup.
	trialTimeout = 3 * time.Minute
	prefix       = "attack/"
)

// A trial is one attack on a running cluster. The first member of the cluster is the attacker.
type trial struct {
	Trial
	cluster *cluster.Cluster
	stock   bool
	clients []*clientv3.Client // one for each member
	// id and term are the attacker's member ID and the term in which it was elected.
	id, term uint64
	began    time.Time
	evidence string // path of an evidence file
}

func try(ctx context.Context, cfg Config, a *byzantine.Attack, stock bool) (*Trial, error) {
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	c, err := cluster.New(ctx, clusterOf(cfg, a, stock))
	if err != nil {
		return nil, err
	}
	defer c.Close()
	t := &trial{cluster: c, stock: stock}
	for _, m := range c.Members() {
		defer m.Kill() // a graceful stop would wait for a leadership transfer
		cli, err := m.Client()
		if err != nil {
			return nil, err
		}
		defer cli.Close()
		t.clients = append(t.clients, cli)
	}
	if err := until(ctx, t.elect); err != nil {
		return nil, fmt.Errorf("make the attacker the leader: %w", err)
	}
	t.began = time.Now()
	if err := syscall.Kill(c.Members()[0].Pid(), syscall.SIGUSR1); err != nil {
		return nil, err
	}
	writing, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	var acked []string
	wg.Go(func() { acked = t.write(writing) })
	err = until(ctx, func(ctx context.Context) error { return t.watch(ctx, a.Want, cfg.Quarantine) })
	stop()
	wg.Wait()
	if err == nil {
		err = errors.Join(t.readLogs(), t.readBack(ctx, acked))
	}
	if err == nil && cfg.Keep != "" && t.evidence != "" {
		err = t.keep(ctx, filepath.Join(cfg.Keep, a.Name))
	}
	return &t.Trial, err
}

func clusterOf(cfg Config, a *byzantine.Attack, stock bool) cluster.Config {
	c := cluster.Config{Binary: cfg.DV, Size: cfg.Members, TLS: true, Env: map[string]string{byzantine.Env: a.Name}}
	if stock {
		c.Binary = cfg.Stock
	} else if cfg.Quarantine {
		c.Args = []string{"--dv-exposed=quarantine"}
	}
	c.Placement = func(i int, _ string) (p cluster.Placement, _ error) {
		if p.Host = fmt.Sprintf("127.0.0.%d", 11+i); i == 0 {
			p.Binary = cfg.Byzantine
		}
		return p, nil
	}
	return c
}

// until calls f repeatedly until it succeeds or ctx is done.
func until(ctx context.Context, f func(context.Context) error) error {
	for tick := time.Tick(pollInterval); ; {
		call, cancel := context.WithTimeout(ctx, callTimeout)
		err := f(call)
		if cancel(); err == nil {
			return nil
		}
		select {
		case <-tick:
		case <-ctx.Done():
			return errors.Join(err, ctx.Err())
		}
	}
}

func (t *trial) status(ctx context.Context, i int) (*clientv3.StatusResponse, error) {
	return t.clients[i].Status(ctx, t.clients[i].Endpoints()[0])
}

// elect transfers leadership to the attacker. It returns nil once the attacker has been the leader
// since the previous call and all etcd-dv members have enabled auditing.
func (t *trial) elect(ctx context.Context) error {
	before := t.term
	for i, m := range t.cluster.Members() {
		s, err := t.status(ctx, i)
		if err != nil {
			return err
		}
		if i == 0 {
			t.id, t.term = s.Header.MemberId, s.RaftTerm
		}
		if s.Leader != t.id {
			if before = 0; s.Leader == s.Header.MemberId {
				_, _ = t.clients[i].MoveLeader(ctx, t.id) // the next call checks the result
			}
		}
		states, err := m.States(ctx)
		if err != nil || !t.stock && (len(states) == 0 || !slices.Contains(states[0].ClusterFeatures, "audit")) {
			return errors.Join(err, fmt.Errorf("%s has not enabled auditing yet", m.Name))
		}
	}
	if t.term != before {
		return errors.New("leadership is not stable yet")
	}
	return nil
}

// write puts keys through the attacker until ctx is done, and returns the acknowledged keys.
func (t *trial) write(ctx context.Context) (acked []string) {
	for i, tick := 0, time.Tick(writeEvery); ctx.Err() == nil; i++ {
		key := fmt.Sprint(prefix, i)
		if _, err := t.clients[0].Put(ctx, key, byzantine.Original); err == nil {
			acked = append(acked, key)
		}
		<-tick
	}
	return acked
}

// watch collects the audit reports and the current leader from the honest members. It returns nil
// once the attack has been observed for long enough.
func (t *trial) watch(ctx context.Context, want audit.Verdict, quarantine bool) error {
	t.Outcome, t.Replaced = byzantine.Outcome{Honest: len(t.clients) - 1}, true
	for i, m := range t.cluster.Members()[1:] {
		if m.Pid() == 0 {
			t.Honest--
			t.Crash = cmp.Or(panicked.FindString(m.LogTail()), "no cause found in its log")
			continue
		}
		s, err := t.status(ctx, i+1)
		if err != nil {
			return err
		}
		t.Replaced = t.Replaced && s.Leader != t.id && s.Leader != 0
		if err := t.reports(ctx, m); err != nil {
			return err
		}
	}
	enough := minWatch
	switch {
	case t.stock:
	case want == "":
		enough = quietWatch
	case !t.Is(want) || quarantine && want == audit.Exposed && !t.Replaced:
		enough = maxWatch
	}
	if time.Since(t.began) < enough {
		return errors.New("still observing the attack")
	}
	return nil
}

func (t *trial) reports(ctx context.Context, m *cluster.Member) error {
	states, err := m.States(ctx)
	for _, s := range states {
		for _, r := range s.Audit.Reports {
			accusesAttacker := r.Member == fabric.MemberID(t.id)
			t.Add(audit.Verdict(r.Verdict), accusesAttacker, r.Time.Sub(t.began))
			if r.File != "" {
				t.evidence = r.File
			}
		}
	}
	return err
}

// These patterns match lines in raft's log output. The logs are needed because etcd's API shows a
// term only after one of its entries has been applied.
var (
	elected  = regexp.MustCompile(`became leader at term (\d+)`)
	panicked = regexp.MustCompile(`panic: [^\n.]*`)
	followed = regexp.MustCompile(`received a MsgHeartbeat message with higher term from \w+ \[term: (\d+)\]`)
)

// readLogs searches the logs for terms that have two leaders or an unelected leader.
func (t *trial) readLogs() error {
	var logs []byte
	for _, m := range t.cluster.Members() {
		b, err := os.ReadFile(m.LogPath())
		if err != nil {
			return err
		}
		logs = append(logs, b...)
	}
	leaders := map[string]int{}
	for _, line := range elected.FindAllSubmatch(logs, -1) {
		if leaders[string(line[1])]++; leaders[string(line[1])] > 1 {
			t.Harm = "two leaders in one term"
		}
	}
	for _, line := range followed.FindAllSubmatch(logs, -1) {
		if leaders[string(line[1])] == 0 {
			t.Harm = "members follow a leader that nobody elected"
		}
	}
	return nil
}

// readBack checks whether an honest member stores a different value for an acknowledged write.
func (t *trial) readBack(ctx context.Context, acked []string) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	for i, m := range t.cluster.Members() {
		if i == 0 || m.Pid() == 0 {
			continue
		}
		r, err := t.clients[i].Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithSerializable())
		if err != nil {
			return fmt.Errorf("read back from %s: %w", m.Name, err)
		}
		lost := 0
		for _, kv := range r.Kvs {
			if string(kv.Value) != byzantine.Original && slices.Contains(acked, string(kv.Key)) {
				lost++
			}
		}
		if lost > 0 {
			t.Harm = fmt.Sprintf("two logs: a member has lost %d of %d writes", lost, len(acked))
		}
	}
	return nil
}

// keep saves the evidence, the CA certificate and the member list in dir.
func (t *trial) keep(ctx context.Context, dir string) error {
	list, err := t.clients[1].MemberList(ctx, clientv3.WithSerializable())
	if err != nil {
		return err
	}
	members, errList := json.Marshal(list)
	evidence, errEvidence := os.ReadFile(t.evidence)
	ca, errCA := os.ReadFile(t.cluster.Flags()["cacert"])
	err = errors.Join(errList, errEvidence, errCA, os.MkdirAll(dir, 0o755))
	for name, b := range map[string][]byte{"members.json": members, "liar" + audit.Extension: evidence, "ca.pem": ca} {
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, name), b, 0o644)
		}
	}
	return err
}
