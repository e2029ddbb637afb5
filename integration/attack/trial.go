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
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/audit/byzantine"
	"github.com/raftdv/dv/raftdv/status"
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
	// readTimeout limits a read after the attack. It is long enough for raft to elect another leader.
	readTimeout = 3 * time.Second
	// trialTimeout limits one attack on a real cluster, including the cluster's startup.
	trialTimeout = 3 * time.Minute
	prefix       = "attack/"
)

// attacker is the index of the Byzantine member in the cluster.
const attacker = 0

// A trial is one attack on a running cluster.
type trial struct {
	Trial
	cfg     Config
	attack  *byzantine.Attack
	cluster *cluster.Cluster
	stock   bool
	clients []*clientv3.Client // one for each member
	ids     []uint64           // one for each member
	// victim and witness are the indexes of the honest members with the lowest and the next ID.
	victim  int
	witness int

	term     uint64 // in which the intended leader was last seen
	began    time.Time
	evidence string // path of an evidence file
}

func try(ctx context.Context, cfg Config, a *byzantine.Attack, stock bool) (*Trial, error) {
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()

	t := &trial{cfg: cfg, attack: a, stock: stock}
	at, err := site.Open(ctx, t.site())
	if err != nil {
		return nil, err
	}
	defer at.Close()

	t.cluster = at.Cluster
	for _, h := range at.Hosts {
		t.clients = append(t.clients, h.Client())
		t.ids = append(t.ids, h.ID())
	}
	honest := slices.Sorted(slices.Values(t.ids[attacker+1:]))
	t.victim = slices.Index(t.ids, honest[0])
	t.witness = slices.Index(t.ids, honest[1])

	err = t.arrange(ctx)
	if err == nil && !t.Barred {
		err = t.run(ctx)
	}
	if err == nil && cfg.Keep != "" && t.evidence != "" {
		err = t.keep(ctx, filepath.Join(cfg.Keep, a.Name))
	}
	return &t.Trial, err
}

func (t *trial) site() site.Config {
	honest := site.Server{Path: t.cfg.DV}
	if t.cfg.Strict {
		honest.Args = []string{"--dv-audit=strict"}
	}

	var attackerArgs []string
	if t.attack.Flag != "" {
		attackerArgs = append(attackerArgs, t.attack.Flag)
	}
	if t.attack.IgnoresRollbacks {
		attackerArgs = append(attackerArgs, "--dv-disable=rollback-detection")
	}
	if t.stock {
		honest = site.Server{Path: t.cfg.Stock, Stock: true}
		attackerArgs = []string{"--dv-mode=off"}
	}

	env := map[string]string{byzantine.Env: t.attack.Name}
	return site.Config{
		Cluster: cluster.Config{Size: t.cfg.Members, TLS: true, PeerTLS: true, Env: env},
		Server:  honest,
		Adjust: func(host int, p *cluster.Placement) error {
			if host == attacker {
				*p = cluster.Placement{Binary: t.cfg.Byzantine, Args: attackerArgs}
			}
			return nil
		},
	}
}

// arrange gives the attacker its role. It sets t.Barred if the honest members refuse that, as they must.
func (t *trial) arrange(ctx context.Context) error {
	if t.attack.Step == byzantine.DisownKey {
		if err := t.disownKey(ctx); err != nil {
			return fmt.Errorf("change the members before the attack: %w", err)
		}
	}

	mustBeBarred := t.cfg.Strict && !t.stock && t.attack.Flag != ""
	electing := ctx
	if mustBeBarred {
		var cancel context.CancelFunc
		electing, cancel = context.WithTimeout(ctx, quietWatch)
		defer cancel()
	}

	err := until(electing, t.elect)
	if err != nil && mustBeBarred && ctx.Err() == nil {
		t.Barred = true
		return until(ctx, func(ctx context.Context) error {
			_, err := t.clients[attacker].Put(ctx, "barred", "but serving")
			return err
		})
	}
	if err != nil {
		return fmt.Errorf("give the attacker its role: %w", err)
	}
	return t.prepareDamage(ctx)
}

// run performs the attack while a client writes, and records the outcome.
func (t *trial) run(ctx context.Context) error {
	t.began = time.Now()
	if err := syscall.Kill(t.cluster.Members()[attacker].Pid(), syscall.SIGUSR1); err != nil {
		return err
	}

	// A forged append must arrive before the leader's own for the same index.
	isStepFirst := t.attack.Step == byzantine.PostAsStranger || t.attack.Step == byzantine.PostAsVictim
	if isStepFirst {
		if err := t.takeStep(ctx); err != nil {
			return err
		}
	}

	var acked []string
	stop := task.Start(ctx, func(ctx context.Context) { acked = t.write(ctx) })

	var err error
	if !isStepFirst {
		err = t.takeStep(ctx)
	}
	if err == nil {
		err = until(ctx, t.watch)
	}
	stop()

	if err != nil {
		return err
	}
	return errors.Join(t.readLogs(), t.readBack(ctx, acked))
}

// until calls f repeatedly until it succeeds or ctx is done.
func until(ctx context.Context, f func(context.Context) error) error {
	return task.Retry(ctx, pollInterval, func() error {
		call, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		return f(call)
	})
}

func (t *trial) status(ctx context.Context, i int) (*clientv3.StatusResponse, error) {
	return t.clients[i].Status(ctx, t.clients[i].Endpoints()[0])
}

// elect transfers leadership to the attacker, or to the witness if the attacker is a follower. It returns nil
// once that member has been the leader since the previous call, and the audit has begun.
func (t *trial) elect(ctx context.Context) error {
	leader := t.ids[attacker]
	if t.attack.AsFollower {
		leader = t.ids[t.witness]
	}

	before := t.term
	for i := range t.cluster.Members() {
		s, err := t.status(ctx, i)
		if err != nil {
			return err
		}
		t.term = s.RaftTerm

		if s.Leader != leader {
			before = 0
		}
		if s.Leader != leader && s.Leader == t.ids[i] {
			_, _ = t.clients[i].MoveLeader(ctx, leader) // The next call checks the result.
		}
	}

	if t.term != before {
		return errors.New("leadership is not stable yet")
	}
	return t.checkAudit(ctx)
}

// checkAudit returns an error unless the honest members audit each other, and the attacker if it lets them.
func (t *trial) checkAudit(ctx context.Context) error {
	if t.stock {
		return nil
	}

	for _, m := range t.cluster.Members()[attacker+1:] {
		states, err := m.States(ctx)
		if err != nil {
			return err
		}
		if len(states) == 0 {
			return fmt.Errorf("%s has no status yet", m.Name)
		}

		for _, p := range states[0].Peers {
			isExempt := uint64(p.Member) == t.ids[attacker] && t.attack.Flag != ""
			if !isExempt && !slices.Contains(p.Features, "audit") {
				return fmt.Errorf("%s does not audit %s yet", m.Name, p.Member)
			}
		}
	}
	return nil
}

// write puts keys until ctx is done, and returns the acknowledged ones.
func (t *trial) write(ctx context.Context) (acked []string) {
	through := t.clients[attacker]
	if t.attack.AsFollower || t.attack.Step == byzantine.WriteThroughWitness {
		through = t.clients[t.witness]
	}

	for i, tick := 0, time.Tick(writeEvery); ctx.Err() == nil; i++ {
		key := fmt.Sprint(prefix, i)
		if _, err := through.Put(ctx, key, byzantine.Original); err == nil {
			acked = append(acked, key)
		}
		<-tick
	}
	return acked
}

// watch collects the findings and the current leader from the honest members. It returns nil once the
// attack has been observed for long enough.
func (t *trial) watch(ctx context.Context) error {
	t.Outcome = byzantine.Outcome{Honest: len(t.clients) - 1}
	t.Replaced = !t.attack.AsFollower
	for i, m := range t.cluster.Members() {
		if i == attacker {
			continue
		}
		if m.Pid() == 0 {
			t.Honest--
			t.noteCrash(m)
			continue
		}

		s, err := t.status(ctx, i)
		if err != nil {
			return err
		}
		t.Replaced = t.Replaced && s.Leader != t.ids[attacker] && s.Leader != 0
		if err := t.collect(ctx, m); err != nil {
			return err
		}
	}
	if t.Honest == 0 {
		t.Replaced = false
	}

	if time.Since(t.began) < t.observationTime() {
		return errors.New("still observing the attack")
	}
	return nil
}

func (t *trial) noteCrash(m *cluster.Member) {
	t.Crash = cmp.Or(panicked.FindString(m.LogTail()), "no cause found in its log")
}

// observationTime returns for how long the attack must be observed, given the outcome so far.
func (t *trial) observationTime() time.Duration {
	want, _ := t.attack.Expectation(t.cfg.Strict)

	switch {
	case t.stock:
		return minWatch
	case want == "":
		return quietWatch
	case !t.Is(want):
		return maxWatch
	}
	return minWatch
}

// collect adds the findings of the honest member m to the outcome.
func (t *trial) collect(ctx context.Context, m *cluster.Member) error {
	states, err := m.States(ctx)
	attackerID := fabric.MemberID(t.ids[attacker])

	for _, s := range states {
		for _, r := range s.Audit.Reports {
			f := audit.Finding{Member: r.Member, Involved: r.Involved, Verdict: audit.Verdict(r.Verdict)}
			if r.Verdict == status.VerdictExposedCertificate && t.namesAttackersCertificate(r.File) {
				f.Member = attackerID
			}
			t.Add(&f, attackerID, r.Time.Sub(t.began))
			t.evidence = cmp.Or(r.File, t.evidence)
		}

		// Before a majority has compared its keys, a difference is only a dispute. Being unfit is the consequence
		// of another finding, and readBack counts it as harm.
		for _, d := range s.DataCheck.Findings {
			if d.Fault != status.DataDisputed && d.Fault != status.DataUnfit {
				t.Add(&audit.Finding{Member: d.Member, Verdict: audit.Verdict(d.Fault)}, attackerID, d.Since.Sub(t.began))
			}
		}
	}
	return err
}

// These patterns match lines in raft's log output. The logs are needed because etcd's API shows a
// term only after one of its entries has been applied.
var (
	elected  = regexp.MustCompile(`became leader at term (\d+)`)
	panicked = regexp.MustCompile(`panic: [^\n.(:[]*[^\n.(:[ ]|either this member was rolled back[^:]*`)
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

// isUnfit reports whether a member says that it serves no data.
func (t *trial) isUnfit(ctx context.Context, member int) bool {
	if t.stock {
		return false
	}

	states, _ := t.cluster.Members()[member].States(ctx) // A member that does not answer has said nothing.
	return slices.ContainsFunc(states, func(s status.Member) bool {
		return slices.ContainsFunc(s.DataCheck.Findings, func(f status.DataCheckFinding) bool {
			return f.Member == s.Member && f.Fault == status.DataUnfit
		})
	})
}

// readBack checks whether an honest member lacks an acknowledged write, stores another value for it, or is unfit.
func (t *trial) readBack(ctx context.Context, acked []string) error {
	for i, m := range t.cluster.Members() {
		if i == attacker || m.Pid() == 0 {
			continue
		}

		values, isCurrent, err := t.read(ctx, i)
		if m.Pid() == 0 {
			t.noteCrash(m)
			continue
		}
		if err != nil && t.isUnfit(ctx, i) {
			t.Changed = true
			t.Harm = "a member has other data than the majority, and serves none"
			continue
		}
		if err != nil {
			return fmt.Errorf("read back from %s: %w", m.Name, err)
		}

		lost := 0
		for _, key := range acked {
			if value, ok := values[key]; value != byzantine.Original && (ok || isCurrent) {
				lost++
			}
		}
		if lost > 0 {
			t.Changed = true
			t.Harm = fmt.Sprintf("a member has lost %d of %d acknowledged writes", lost, len(acked))
		}
	}
	return nil
}

// read returns the values that the client has written as a member stores them. isCurrent is false if the
// member has no leader, and may merely be behind.
func (t *trial) read(ctx context.Context, member int) (values map[string]string, isCurrent bool, err error) {
	get := func(options ...clientv3.OpOption) (*clientv3.GetResponse, error) {
		ctx, cancel := context.WithTimeout(ctx, readTimeout)
		defer cancel()
		return t.clients[member].Get(ctx, prefix, append(options, clientv3.WithPrefix())...)
	}

	r, err := get()
	isCurrent = err == nil
	if !isCurrent {
		r, err = get(clientv3.WithSerializable())
	}
	if err != nil {
		return nil, false, err
	}

	values = map[string]string{}
	for _, kv := range r.Kvs {
		values[string(kv.Key)] = string(kv.Value)
	}
	return values, isCurrent, nil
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
	for name, b := range map[string][]byte{"members.json": members, "byzantine" + audit.Extension: evidence, "ca.pem": ca} {
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, name), b, 0o644)
		}
	}
	return err
}
