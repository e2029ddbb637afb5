package clusterbench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/etcd/client/pkg/v3/types"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/measure"
)

const (
	// beforeAttack is how long the baseline write rate is measured before the attack.
	beforeAttack = 3 * time.Second
	// attackTimeout bounds each write attempt during the attack.
	attackTimeout = 500 * time.Millisecond
	// postTimeout bounds the delivery of one message.
	postTimeout = time.Second
	// transferContext marks a vote request that is granted even by a voter that has a live leader
	// (raft's campaignTransfer).
	transferContext = "CampaignTransfer"
	// logLead is the number of entries by which the attacker's vote request claims to be ahead of
	// the voter's log.
	logLead = 1 << 20
)

// AttackConfig configures RunAttack. Start from DefaultAttack.
type AttackConfig struct {
	Programs
	// Writers is the number of writers, which are spread over the two honest members.
	Writers int
	// Duration is the length of each attack.
	Duration time.Duration
	// Every is the interval at which the attacker starts a new election.
	Every time.Duration
	// Trials is the number of attacks to measure on each of stock etcd and etcd-dv.
	Trials int
}

// DefaultAttack returns the default configuration of RunAttack.
func DefaultAttack() AttackConfig {
	return AttackConfig{Writers: 2, Duration: 30 * time.Second, Every: 50 * time.Millisecond, Trials: 1}
}

// Validate reports all errors in the configuration.
func (c AttackConfig) Validate() error {
	errs := c.Programs.validate()
	errs.writers(c.Writers, 1)
	errs.add(c.Duration <= 0 || c.Every <= 0, "invalid attack duration %v or interval %v: both must be positive", c.Duration, c.Every)
	errs.trials(c.Trials)
	return errors.Join(errs...)
}

// AttackMetrics lists the metrics of RunAttack: the write rates before and during the attack and
// their ratio, the longest gap between writes during the attack, the increase of the Raft term, the
// number of leader changes, the number of elections that the attacker started, and the number of
// its vote requests that were rejected.
var AttackMetrics = []measure.Metric{
	{Name: "before_per_s"}, {Name: "during_per_s"}, {Name: "kept_percent", Stat: "min"}, {Name: "longest_gap_ms", Stat: "max"}, {Name: "terms"}, {Name: "changes"},
	{Name: "sent", Stat: "sum"}, {Name: "refused", Stat: "sum"}, {Name: "writes", Stat: "sum"},
}

// RunAttack stops one follower of a three-member cluster and impersonates it. The impostor
// campaigns continuously with vote requests that bypass the leader lease. RunAttack measures the
// write throughput of the two remaining members.
func RunAttack(ctx context.Context, cfg AttackConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	return measure.Each(ctx, cfg.run(report), []string{"endless campaigns"}, func(name string) ([]measure.Result, error) {
		all := cfg.comparison("attack", name, AttackMetrics, map[string]any{
			"members": minMembers, "writers": cfg.Writers, "every_ms": measure.Millis(cfg.Every), "seconds": cfg.Duration.Seconds(),
		})
		return all.results(measure.InTurn(cfg.Trials, bothSystems, func(_ int, system string) error { return all.attack(ctx, cfg, system) }))
	})
}

func (all *comparison) attack(ctx context.Context, cfg AttackConfig, name string) (err error) {
	s, err := openSystem(ctx, name, cfg.Programs, minMembers, loopback{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.close()) }()
	attacker := s.others(s.view.leader)[0]
	c, err := s.newCampaigner(ctx, attacker, s.others(attacker))
	if err != nil {
		return err
	}
	defer c.http.CloseIdleConnections()
	attacker.Stop()
	n, err := s.underAttack(ctx, cfg, c)
	if err != nil {
		return err
	}
	if err := attacker.Restart(ctx); err != nil {
		return err
	}
	// The members must be able to converge again, even if the attack drove the term up.
	if _, err := s.settle(ctx); err != nil {
		return err
	}
	return all.verified(ctx, s, n)
}

// underAttack measures the write rate first without and then with the attack.
func (s *system) underAttack(ctx context.Context, cfg AttackConfig, c *campaigner) (measure.Numbers, error) {
	var g gaps
	load := startWriters(ctx, cfg.Writers, s.kvs(c.honest), attackTimeout, s.ledger, func(a ack) { g.note(a.done) })
	defer load.stop()
	pause(ctx, beforeAttack/3) // let the clients connect and the leader notice the stopped follower
	begin, first := time.Now(), s.ledger.Writes()
	if err := s.warm(ctx, beforeAttack); err != nil {
		return nil, err
	}
	attacked, second := time.Now(), s.ledger.Writes()
	g.start(attacked)
	c.run(ctx, cfg.Every, cfg.Duration)
	end := time.Now()
	before, during := float64(second-first)/attacked.Sub(begin).Seconds(), float64(s.ledger.Writes()-second)/end.Sub(attacked).Seconds()
	return measure.Numbers{
		"before_per_s": before, "during_per_s": during, "kept_percent": 100 * during / before, "longest_gap_ms": measure.Millis(g.end(end)),
		"terms": float64(c.last - s.view.term), "changes": float64(c.seen.changes()), "sent": float64(c.sent), "refused": float64(c.refused),
	}, context.Cause(ctx)
}

// gaps tracks the longest interval between two writes since the call of start.
type gaps struct {
	mu      sync.Mutex
	last    time.Time
	longest time.Duration
}

func (g *gaps) start(at time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.last, g.longest = at, 0
}

func (g *gaps) note(at time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if at.After(g.last) {
		g.longest, g.last = max(g.longest, at.Sub(g.last)), at
	}
}

// end returns the longest gap, including the interval between the last write and at.
func (g *gaps) end(at time.Time) time.Duration {
	g.note(at)
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.longest
}

// A campaigner is an attacker that impersonates a member and keeps starting elections. It posts
// Raft messages to the honest members in the format of rafthttp's pipeline.
type campaigner struct {
	system  *system
	honest  []*cluster.Member
	ids     []uint64 // member IDs, in the order of honest
	id      uint64
	cluster uint64
	peerURL string
	http    *http.Client
	last    uint64 // the highest term seen or used
	seen    leaders
	sent    int
	refused int
}

// newCampaigner returns an attacker that impersonates the member given by the parameter as. All
// members must be running, because it queries their IDs.
func (s *system) newCampaigner(ctx context.Context, as *cluster.Member, honest []*cluster.Member) (*campaigner, error) {
	c := &campaigner{system: s, honest: honest, peerURL: as.PeerURL, last: s.view.term, seen: leaders{s.view.term: 1}, http: &http.Client{Timeout: postTimeout, Transport: &http.Transport{}}}
	answers := s.statuses(ctx, append([]*cluster.Member{as}, honest...))
	for i, st := range answers {
		if st == nil {
			return nil, errors.New("query member IDs: a member did not respond")
		}
		if i == 0 {
			c.id, c.cluster = st.Header.MemberId, st.Header.ClusterId
		} else {
			c.ids = append(c.ids, st.Header.MemberId)
		}
	}
	return c, nil
}

// run starts a campaign at the given interval until d has elapsed.
func (c *campaigner) run(ctx context.Context, every, d time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	t := time.NewTicker(every)
	defer t.Stop()
	for ctx.Err() == nil {
		c.campaign(ctx)
		select {
		case <-ctx.Done():
		case <-t.C:
		}
	}
}

// campaign requests the votes of all honest members for the next term.
func (c *campaigner) campaign(ctx context.Context) {
	answers := c.system.statuses(ctx, c.honest)
	c.seen.note(answers)
	if term, ok := maxTerm(answers); ok {
		c.last = max(c.last, term)
	}
	c.last++
	c.sent++
	errs := make([]error, len(c.honest))
	var wg sync.WaitGroup
	for i, m := range c.honest {
		wg.Go(func() { errs[i] = c.post(ctx, m.PeerURL, c.vote(c.ids[i], answers[i])) })
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil && ctx.Err() == nil {
			c.refused++
		}
	}
}

// vote returns a vote request that claims a longer log than the voter's.
func (c *campaigner) vote(to uint64, voter *clientv3.StatusResponse) *raftpb.Message {
	var index uint64 = logLead
	if voter != nil {
		index += voter.RaftIndex
	}
	return &raftpb.Message{
		Type: raftpb.MsgVote.Enum(), From: new(c.id), To: new(to), Term: new(c.last),
		Index: new(index), LogTerm: new(c.last - 1), Context: []byte(transferContext),
	}
}

func (c *campaigner) post(ctx context.Context, peerURL string, m *raftpb.Message) error {
	body, err := proto.Marshal(m)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, peerURL+"/raft", bytes.NewReader(body))
	if err != nil {
		return err
	}
	for name, value := range map[string]string{
		"Content-Type": "application/protobuf", "X-Server-From": types.ID(c.id).String(), "X-Server-Version": version.Version,
		"X-Min-Cluster-Version": version.MinClusterVersion, "X-Etcd-Cluster-ID": types.ID(c.cluster).String(), "X-PeerURLs": c.peerURL,
	} {
		req.Header.Set(name, value)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, resp.Body)
	if resp.StatusCode != http.StatusNoContent {
		return fmt.Errorf("%s: %s", peerURL, resp.Status)
	}
	return nil
}
