//go:build long

package dashboard

import (
	"context"
	"os/exec"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/browser"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/ops/dashboard"
	"github.com/raftdv/dv/internal/ops/survey"
)

const failoverTile = ".tile:nth-child(2)"

func TestBrowserShowsTransfersWithTheirReasonsAndKeepsTheLastFailover(t *testing.T) {
	c := newCluster(t, cluster.Config{})
	startWriter(t, c)
	awaitWarmUp(t, c)
	p, _ := openHealthy(t, dashboard.Config{Client: firstEndpoint(c)})
	expectTransfer := func(from, to *cluster.Member, reason string) {
		t.Helper()
		p.waitForText(".rows > li:first-child", from.Name+" → "+to.Name)
		p.waitForText("h1", to.Name+" is the leader")
		p.checkHas(t, ".rows > li:first-child", "transferbecause "+reason)
		p.checkLacks(t, failoverTile, "not timed")
	}

	members := leaderFirst(t, c)
	preferred := members[1]
	preferred.Stop()
	c.SetArgs([]string{"--dv-leader-priority=1"})
	check(t, preferred.Restart(t.Context()))
	expectTransfer(members[0], preferred, preferred.Name+" has a higher priority")
	p.checkHas(t, failoverTile, "none seen")

	awaitWarmUp(t, c)
	p.waitForLatencyCurve(3)
	preferred.Kill()
	deputy := must(c.Leader(t.Context()))(t)
	p.waitForText("h1", preferred.Name+": unreachable")
	p.waitForMatch(failoverTile+" .value", `\d.*s$`)
	p.waitForLatencyCurve(5)
	p.CheckLayout("failover")
	failover := p.text(failoverTile + " .value")

	check(t, preferred.Restart(t.Context()))
	expectTransfer(deputy, preferred, preferred.Name+" has a higher priority")
	check(t, c.MoveLeader(t.Context(), deputy))
	expectTransfer(preferred, deputy, "an operator asked for it")

	deputy.Stop()
	p.waitForText("h1", deputy.Name+": unreachable")
	p.checkHas(t, ".rows", "transferbecause "+deputy.Name+" was shutting down")
	p.checkHas(t, failoverTile+" .value", failover)
	p.Click(".election")
	p.CheckLayout("transfers")
}

func TestTransfersLeaveClusterHealthy(t *testing.T) {
	const transfers = 12
	c := newCluster(t, cluster.Config{})
	startWriter(t, c)
	awaitWarmUp(t, c)
	d := start(t, dashboard.Config{Client: firstEndpoint(c)})
	await(t, d, "health", func(v *dashboard.View) bool { return v.Verdict == survey.Healthy })

	for range transfers {
		next := leaderFirst(t, c)[1]
		check(t, c.MoveLeader(t.Context(), next))
		moved := time.Now().UnixMilli()
		await(t, d, "a later round", func(v *dashboard.View) bool {
			for _, p := range v.Problems {
				if p.Kind == survey.KindCluster || strings.HasSuffix(p.Title, string(survey.Behind)) {
					t.Fatalf("a transfer to %s has caused the problem %q", next.Name, p.Text())
				}
			}
			return v.Observed > moved+dashboard.PollInterval.Milliseconds()/2
		})
	}
}

func TestVerdictIsNeverHealthyBesideAFreshFailover(t *testing.T) {
	c := newCluster(t, cluster.Config{})
	awaitWarmUp(t, c)
	d := start(t, dashboard.Config{Client: firstEndpoint(c)})
	before := await(t, d, "health", func(v *dashboard.View) bool { return v.Verdict == survey.Healthy })

	must(c.Leader(t.Context()))(t).Kill()
	v := await(t, d, "the failover", func(v *dashboard.View) bool {
		return len(v.Elections) > 0 && v.Elections[len(v.Elections)-1].Term > before.Term
	})
	if v.Verdict == survey.Healthy || v.Working == v.Voters {
		t.Errorf("beside the failover, the cluster is %s with %d working voters", v.Verdict, v.Working)
	}
}

func TestBrowserCallsStockClusterWithoutFollowersNeitherHealthyNorDegraded(t *testing.T) {
	// The long timeout keeps the leader from stepping down before the page is checked.
	cfg := cluster.Config{Binary: must(cluster.Build(t.Context(), cluster.Etcd))(t), Args: []string{"--election-timeout=5000"}}
	c := must(cluster.New(t.Context(), cfg))(t)
	t.Cleanup(c.Close)
	p, d := openHealthy(t, dashboard.Config{Client: firstEndpoint(c)})

	defer pause(t, leaderFirst(t, c)[1:]...)()
	p.waitForMatch(".tile", "1 of 3")
	p.checkLacks(t, ".pill", "Degraded")
	p.checkHas(t, ".tile", "2 are needed")
	await(t, d, "the outage", func(v *dashboard.View) bool {
		if v.Verdict == survey.Degraded && v.Working == 1 {
			t.Fatal("the cluster is degraded with 1 of 3 voters working")
		}
		return v.Verdict == survey.Unavailable
	})
}

func TestBrowserFollowsDamagedMemberUntilItIsRepaired(t *testing.T) {
	const key, value = "account", "balance=1000"
	c := newCluster(t, cluster.Config{})
	p, _ := openHealthy(t, dashboard.Config{Client: firstEndpoint(c)})
	members := leaderFirst(t, c)
	victim := members[1]
	unfit := victim.Name + " is unfit and serves no data"

	check(t, fault.DamageRecord(t.Context(), victim, key, value))
	direct := must(victim.Client())(t)
	defer direct.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	if _, err := direct.Get(ctx, key); err == nil {
		t.Fatal("the damaged record was served")
	}

	p.waitForText(".verdict", unfit)
	p.checkHas(t, ".verdict .advice", "What to do")
	p.checkHas(t, ".verdict a", "Runbook")
	p.checkHas(t, ".members .ill.bad", "it refuses clients")
	p.checkHas(t, "#incidents li:not(.over)", unfit)
	p.CheckLayout("unfit")

	tool := must(cluster.Build(t.Context(), cluster.Tool))(t)
	must(exec.CommandContext(t.Context(), tool, "overrule", "--endpoints="+victim.ClientURL).Output())(t)
	p.Wait(`!document.querySelector(".verdict").textContent.includes("is unfit")`)
	p.checkHas(t, ".members .ill.bad", victim.Name+" has damaged data")
	p.checkLacks(t, ".members", "it refuses clients")

	cli := must(c.Client(members[0]))(t)
	defer cli.Close()
	revision := must(cli.Put(t.Context(), key, "balance=2000"))(t).Header.Revision
	must(cli.Compact(t.Context(), revision, clientv3.WithCompactPhysical()))(t)
	poll.NoError(t, "the scrub finds no damage", func() error {
		return exec.CommandContext(t.Context(), tool, "scrub", "--endpoints="+victim.ClientURL).Run()
	})
	p.waitForText(".pill", "Healthy")
	p.checkHas(t, "#incidents .over", unfit)
	p.checkHas(t, "#incidents .over", victim.Name+" has damaged data")
	p.CheckLayout("repaired")
}

func TestBrowserShowsMembersAsNotObservedForAsLongAsItIsOffline(t *testing.T) {
	s := newStage(t)
	s.edit(func() { s.view.Now += time.Hour.Milliseconds() })
	s.waitForText(".member .last", "60 min")

	s.edit(func() { s.view = nil })
	s.waitForMatch("#live", `offline for ([3-9]|\d\d) s`)
	var same bool
	s.Eval(`document.getElementById("live").textContent.endsWith(document.querySelector(".member .last").textContent)`, &same)
	if !same {
		t.Errorf("the header and the cards differ: %q", s.text("#live, .member .last"))
	}
}

func TestBrowserSaysWhyMembersRefuseTheDashboard(t *testing.T) {
	c := newCluster(t, cluster.Config{})
	enableAuth(t, c)
	cfg := dashboard.Config{Client: firstEndpoint(c)}
	cfg.Client.User = "root:secret"
	p, d := openHealthy(t, cfg)
	expectHeadline := func(p tab, d *dashboard.Dashboard) {
		t.Helper()
		v := await(t, d, "no verdict", func(v *dashboard.View) bool { return v.Verdict == survey.Unknown })
		p.waitForText("h1", v.Problems[0].Title[1:])
		p.checkAdvice(t, ".verdict", &v.Problems[0].Problem)
	}

	root := must(clientv3.New(clientv3.Config{Endpoints: c.Endpoints(), Username: "root", Password: "secret"}))(t)
	defer root.Close()
	must(root.UserChangePassword(t.Context(), "root", "changed"))(t)
	p.waitForText(".members", "log in as root")
	expectHeadline(p, d)
	p.checkLacks(t, "main", "no response")
	p.CheckLayout("password")

	secure := firstEndpoint(newCluster(t, cluster.Config{Size: 1, TLS: true}))
	plain := secure
	plain.Endpoints = []string{strings.Replace(secure.Endpoints[0], "https:", "http:", 1)}
	foreign := firstEndpoint(newCluster(t, cluster.Config{Size: 1, TLS: true}))
	foreign.Endpoints = secure.Endpoints
	foreign.TLS.TrustedCAFile = secure.TLS.TrustedCAFile
	for _, cfg := range []dashboard.Config{{Client: plain}, {Client: foreign}} {
		d := start(t, cfg)
		p := tab{browser.Start(t)}
		p.Navigate(d.URL())
		expectHeadline(p, d)
	}
}
