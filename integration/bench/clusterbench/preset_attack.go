package clusterbench

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/task"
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
	checkWriters(&errs, c.Writers)
	checkPositiveDuration(&errs, "attack duration", c.Duration)
	checkPositiveDuration(&errs, "interval", c.Every)
	checkTrials(&errs, c.Trials)
	return errors.Join(errs...)
}

// AttackMetrics lists the metrics of RunAttack: the write rates before and during the attack and
// their ratio, the longest gap between writes during the attack, the increase of the Raft term, the
// number of leader changes, the number of elections that the attacker started, and the number of
// its vote requests that were rejected.
var AttackMetrics = []measure.Metric{
	{Name: "before_per_s"},
	{Name: "during_per_s"},
	{Name: "kept_percent", Stat: "min"},
	{Name: "longest_gap_ms", Stat: "max"},
	{Name: "terms"},
	{Name: "changes"},
	{Name: "sent", Stat: "sum"},
	{Name: "refused", Stat: "sum"},
	{Name: "writes", Stat: "sum"},
}

// RunAttack stops one follower of a three-member cluster and impersonates it. The impostor
// campaigns continuously with vote requests that bypass the leader lease. RunAttack measures the
// write throughput of the two remaining members.
func RunAttack(ctx context.Context, cfg AttackConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}

	p := plan{
		cluster: clusterSpec{members: minMembers},
		rounds:  cfg.Trials,
		cases: []benchCase{{
			name: "endless campaigns",
			setting: map[string]any{
				"members":  minMembers,
				"writers":  cfg.Writers,
				"every_ms": measure.Millis(cfg.Every),
				"seconds":  cfg.Duration.Seconds(),
			},
			measure: once(cfg.measure),
		}},
	}
	b := benchmark{Programs: cfg.Programs, name: "attack", metrics: AttackMetrics, plans: []plan{p}}
	return b.run(ctx, report)
}

// measure measures the write rate first without and then with the attack.
func (c AttackConfig) measure(ctx context.Context, s *system) (measure.Numbers, error) {
	victim := s.followers()[0]
	attacker, err := newCampaigner(ctx, s, victim)
	if err != nil {
		return nil, err
	}
	defer attacker.http.CloseIdleConnections()
	victim.Stop()

	o, err := faultRun{
		load:   s.writers(c.Writers, attackTimeout, attacker.honest...),
		leadIn: beforeAttack / 3, // The clients connect, and the leader notices the stopped follower.
		warmUp: beforeAttack,
		disturb: func(ctx context.Context, o *outage) error {
			o.undo = victim.Restart

			ctx, cancel := context.WithTimeout(ctx, c.Duration)
			defer cancel()
			every(ctx, c.Every, func() { attacker.campaign(ctx) })
			return nil
		},
	}.run(ctx, s)
	if err != nil {
		return nil, err
	}

	// The terms and the leader changes are those that the attacker saw, without the recovery.
	rate := float64(o.writes) / o.end.Sub(o.begin).Seconds()
	return measure.Numbers{
		"before_per_s":   o.rateBefore,
		"during_per_s":   rate,
		"kept_percent":   100 * rate / o.rateBefore,
		"longest_gap_ms": measure.Millis(o.longestGap),
		"terms":          float64(attacker.last - o.before.term),
		"changes":        float64(attacker.seen.changes()),
		"sent":           float64(attacker.sent),
		"refused":        float64(attacker.refused),
		"writes":         float64(s.ledger.Writes()),
	}, nil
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

// newCampaigner returns an attacker that impersonates victim. All members must be running, because
// it queries their IDs.
func newCampaigner(ctx context.Context, s *system, victim *cluster.Member) (*campaigner, error) {
	honest := s.others(victim)
	answers := s.statuses(ctx, append([]*cluster.Member{victim}, honest...))
	if slices.Contains(answers, nil) {
		return nil, errors.New("query member IDs: a member did not respond")
	}

	c := &campaigner{
		system:  s,
		honest:  honest,
		id:      answers[0].Header.MemberId,
		cluster: answers[0].Header.ClusterId,
		peerURL: victim.PeerURL,
		http:    &http.Client{Timeout: postTimeout, Transport: &http.Transport{}},
		last:    s.term,
		seen:    leaders{s.term: true},
	}
	for _, st := range answers[1:] {
		c.ids = append(c.ids, st.Header.MemberId)
	}
	return c, nil
}

// campaign requests the votes of all honest members for the next term.
func (c *campaigner) campaign(ctx context.Context) {
	answers := c.system.statuses(ctx, c.honest)
	c.seen.note(answers)

	term, _ := maxTerm(answers)
	c.last = max(c.last, term) + 1
	c.sent++

	errs := task.Map(len(c.honest), func(i int) error {
		return c.post(ctx, c.honest[i].PeerURL, c.vote(c.ids[i], answers[i]))
	})
	for _, err := range errs {
		// A request that the end of the attack interrupted was not refused.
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
		Type:    raftpb.MsgVote.Enum(),
		From:    new(c.id),
		To:      new(to),
		Term:    new(c.last),
		Index:   new(index),
		LogTerm: new(c.last - 1),
		Context: []byte(transferContext),
	}
}

func (c *campaigner) post(ctx context.Context, peerURL string, m *raftpb.Message) error {
	req, err := cluster.NewRaftRequest(ctx, peerURL, c.cluster, m)
	if err != nil {
		return err
	}

	req.Header.Set("X-PeerURLs", c.peerURL)
	return cluster.SendRaftRequest(c.http, req)
}
