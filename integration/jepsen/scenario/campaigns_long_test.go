//go:build long

package scenario

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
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

// A campaignAttack is a cluster whose first member keeps trying to cause elections.
type campaignAttack struct {
	t       *testing.T
	cluster *cluster.Cluster
	honest  []*cluster.Member
	before  int // elections before the attack

	attackerID fabric.MemberID
}

func startCampaignAttack(t *testing.T, attack string, interval time.Duration, size int, args ...string) *campaignAttack {
	attacker := build(t, cluster.Byzantine)
	c, err := cluster.New(t.Context(), cluster.Config{
		Binary:  build(t, cluster.EtcdDV),
		Size:    size,
		PeerTLS: true,
		Args:    args,
		Env:     map[string]string{byzantine.Env: attack, byzantine.IntervalEnv: interval.String()},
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

	client, err := c.Client(a.attacker())
	must(t, err)
	defer client.Close()
	status, err := client.Status(t.Context(), a.attacker().ClientURL)
	must(t, err)
	a.attackerID = fabric.MemberID(status.Header.MemberId)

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

func (a *campaignAttack) attacker() *cluster.Member { return a.cluster.Members()[0] }

// attackerLeads reports whether the attacker has been elected, after which it cannot force campaigns.
func (a *campaignAttack) attackerLeads() bool {
	leader, err := a.cluster.Leader(a.t.Context())
	must(a.t, err)
	return leader == a.attacker()
}

// reports returns how often the members have named the attacker, and how often any other member.
func (a *campaignAttack) reports() (attacker, others int) {
	const text = " is suspected of causing elections"
	attacker = a.countInLogs(a.attackerID.String() + text)
	return attacker, a.countInLogs(text) - attacker
}

// The clusters are almost idle, so the flag -parallel may well exceed the number of CPUs.
func TestFiveMinutesOfDisruptionCauseFewElections(t *testing.T) {
	for size, limit := range map[int]int{3: 10, 5: 20} {
		for _, way := range []string{"campaigns", "returns", "claims", "transfers", "mix"} {
			for _, interval := range []time.Duration{200 * time.Millisecond, 2500 * time.Millisecond} {
				t.Run(fmt.Sprintf("%d/%s/%v", size, way, interval), func(t *testing.T) {
					t.Parallel()

					// The threshold keeps the other clusters' load from causing elections.
					a := startCampaignAttack(t, "endless-"+way, interval, size, "--dv-suspect-after=500ms")
					a.checkDisruption(limit)
				})
			}
		}
	}
}

// checkDisruption checks that only the attacker is reported, and that it causes at most limit elections.
func (a *campaignAttack) checkDisruption(limit int) {
	a.write(time.Minute)
	if named, _ := a.reports(); named == 0 && !a.attackerLeads() {
		a.t.Error("no member has reported the attacker within a minute")
	}

	a.write(campaignAttackTime - time.Minute)
	elections := a.elections()
	a.t.Logf("%d elections", elections)
	if elections > limit {
		a.t.Errorf("%d elections, want at most %d", elections, limit)
	}

	if _, others := a.reports(); others > 0 {
		a.t.Errorf("honest members were reported %d times", others)
	}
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
			a := startCampaignAttack(t, "endless-campaigns", byzantine.SendInterval, tt.size, tt.args...)

			slowest := a.write(campaignAttackTime)
			elections := a.elections()
			t.Logf("%d elections; the slowest put took %v", elections, slowest)

			// The first campaign always costs an election, so a count of 0 would be wrong.
			if elections < 1 || elections > maxAttackElections {
				t.Errorf("%d elections, want 1 to %d", elections, maxAttackElections)
			}
			if named, _ := a.reports(); named == 0 && !a.attackerLeads() {
				t.Error("no member has reported the attacker")
			}
		})
	}
}

// The wait outlasts poll.Timeout, so the last put succeeds only if the budget is suspended.
func TestClusterReplacesCrashedLeaderWithVoteOfMemberThatIsLeftOut(t *testing.T) {
	a := startCampaignAttack(t, "endless-campaigns", byzantine.SendInterval, 3)
	a.write(90 * time.Second)
	if a.countInLogs("again in 240 s") == 0 {
		t.Fatal("the attacker has not reached the longest wait")
	}

	leader, err := a.cluster.Leader(t.Context())
	must(t, err)
	leader.Kill()
	t.Logf("the next put took %v", a.write(attackPutInterval))
}
