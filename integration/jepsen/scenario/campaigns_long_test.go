//go:build long

package scenario

import (
	"bytes"
	"context"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/core/audit/byzantine"
	"github.com/raftdv/dv/internal/dev/poll"
)

const (
	// campaignAttackTime is how long a member forces campaigns, and maxAttackElections is how many
	// elections it may cause in that time.
	campaignAttackTime = 5 * time.Minute
	maxAttackElections = 5
	// attackPutInterval is the pause between the puts of the client.
	attackPutInterval = 50 * time.Millisecond
)

// A campaignAttack is a cluster whose first member forces a campaign whenever it is a follower.
type campaignAttack struct {
	t       *testing.T
	cluster *cluster.Cluster
	honest  []*cluster.Member
	before  int // elections before the attack
}

func startCampaignAttack(t *testing.T, size int, args ...string) *campaignAttack {
	attacker := build(t, cluster.Byzantine)
	c, err := cluster.New(t.Context(), cluster.Config{
		Binary:  build(t, cluster.EtcdDV),
		Size:    size,
		PeerTLS: true,
		Args:    args,
		Env:     map[string]string{byzantine.Env: "endless-campaigns"},
		Placement: func(i int, _ string) (p cluster.Placement, _ error) {
			if i == 0 {
				p.Binary = attacker
			}
			return p, nil
		},
	})
	must(t, err)
	t.Cleanup(c.Close)

	a := &campaignAttack{t: t, cluster: c, honest: c.Members()[1:]}
	must(t, c.MoveLeader(t.Context(), a.honest[0]))
	a.write(5 * time.Second) // The attacker must get to know its peers.

	a.before = a.countInLogs("became leader at term")
	must(t, c.Members()[0].Signal(syscall.SIGUSR1))
	return a
}

// write puts a key through the honest members for the given time, and returns the slowest put's duration.
func (a *campaignAttack) write(d time.Duration) (slowest time.Duration) {
	client, err := a.cluster.Client(a.honest...)
	must(a.t, err)
	defer client.Close()

	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(attackPutInterval) {
		begin := time.Now()
		poll.Until(a.t, "a put succeeds", func() bool {
			ctx, cancel := context.WithTimeout(a.t.Context(), time.Second)
			defer cancel()
			_, err := client.Put(ctx, "key", "value")
			return err == nil
		})
		slowest = max(slowest, time.Since(begin))
	}
	return slowest
}

func (a *campaignAttack) countInLogs(text string) (n int) {
	for _, m := range a.cluster.Members() {
		log, err := os.ReadFile(m.LogPath())
		must(a.t, err)
		n += bytes.Count(log, []byte(text))
	}
	return n
}

func (a *campaignAttack) elections() int {
	return a.countInLogs("became leader at term") - a.before
}

// This test needs an idle machine, on which no leader is replaced for other reasons.
func TestFiveMinutesOfForcedCampaignsCauseAtMostFiveElections(t *testing.T) {
	for name, tt := range map[string]struct {
		size int
		args []string
	}{
		"three members":         {size: 3},
		"five members, ordered": {size: 5, args: []string{"--dv-delivery=ordered"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := startCampaignAttack(t, tt.size, tt.args...)

			slowest := a.write(campaignAttackTime)
			elections := a.elections()
			t.Logf("%d elections; the slowest put took %v", elections, slowest)

			// The end of a penalty always costs an election, so a count of 0 would be wrong.
			if elections < 1 || elections > maxAttackElections {
				t.Errorf("%d elections, want 1 to %d", elections, maxAttackElections)
			}
			if a.countInLogs("has forced an election") == 0 {
				t.Error("no member has reported the attacker")
			}
		})
	}
}

// The penalty outlasts poll.Timeout, so the last put succeeds only if the penalty is suspended.
func TestClusterReplacesCrashedLeaderWithPenalizedMembersVote(t *testing.T) {
	a := startCampaignAttack(t, 3)
	poll.Until(t, "the attacker is penalized", func() bool {
		a.write(attackPutInterval)
		return a.countInLogs("leaving it out for up to 240 s") > 0
	})

	leader, err := a.cluster.Leader(t.Context())
	must(t, err)
	leader.Kill()
	t.Logf("the next put took %v", a.write(attackPutInterval))
}
