//go:build long

package dashboard

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/browser"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/ops/dashboard"
	"github.com/raftdv/dv/internal/ops/survey"
)

// text returns the text of all elements that match selector, one on each line.
func (p tab) text(selector string) (text string) {
	p.Eval(fmt.Sprintf(`[...document.querySelectorAll(%q)].map(e => e.textContent).join("\n")`, selector), &text)
	return text
}

// waitForMatch waits until the text of an element that matches selector matches a regular expression.
func (p tab) waitForMatch(selector, pattern string) {
	p.Wait(fmt.Sprintf(`[...document.querySelectorAll(%q)].some(e => /%s/.test(e.textContent))`, selector, pattern))
}

func (p tab) checkLacks(t *testing.T, selector, unwanted string) {
	t.Helper()
	if text := p.text(selector); strings.Contains(text, unwanted) {
		t.Errorf("%s contains %q:\n%s", selector, unwanted, text)
	}
}

// openHealthy starts a dashboard, and waits until a browser shows the cluster as healthy.
func openHealthy(t *testing.T, cfg dashboard.Config) (tab, *dashboard.Dashboard) {
	p := tab{browser.Start(t)}
	d := start(t, cfg)
	p.Navigate(d.URL())
	p.waitForText(".pill", "Healthy")
	return p, d
}

// leaderFirst returns the leader, and then the followers.
func leaderFirst(t *testing.T, c *cluster.Cluster) []*cluster.Member {
	members := c.Members()
	i := slices.Index(members, must(c.Leader(t.Context()))(t))
	return slices.Concat(members[i:], members[:i])
}

func pause(t *testing.T, members ...*cluster.Member) (resume func()) {
	for _, m := range members {
		check(t, m.Pause())
	}
	for _, m := range members {
		check(t, m.WaitPaused(t.Context()))
	}
	return func() {
		for _, m := range members {
			check(t, m.Resume())
		}
	}
}

// The test logs how long the page stays "Healthy", which should be less than three seconds on an idle machine.
func TestBrowserCallsNoClusterHealthyFromOldAnswers(t *testing.T) {
	const oldest = 3 * time.Second
	c := newCluster(t, cluster.Config{})
	cfg := dashboard.Config{Client: firstEndpoint(c)}
	cfg.Client.Timeout = time.Hour
	p, d := openHealthy(t, cfg)

	for _, running := range []int{1, 0} {
		resume := pause(t, leaderFirst(t, c)[running:]...)
		paused := time.Now()
		p.Wait(`!document.querySelector(".pill").textContent.includes("Healthy")`)
		t.Logf("with %d of 3 members running, the page has said Healthy for %v", running, time.Since(paused))

		await(t, d, "the loss", func(v *dashboard.View) bool {
			if age := time.Duration(v.Now-v.Observed) * time.Millisecond; v.Verdict == survey.Healthy && age > oldest {
				t.Fatalf("the view is healthy by answers that are %v old", age)
			}
			if running == 0 && v.Verdict == survey.Healthy && v.Observed > paused.UnixMilli() {
				t.Fatal("the view is healthy by answers from after the last member was paused")
			}
			return v.Verdict == survey.Unavailable || v.Verdict == survey.Unknown
		})
		resume()
		p.waitForText(".pill", "Healthy")
	}
}

func TestBrowserResolvesNoIncidentBecauseItsMembersHaveDied(t *testing.T) {
	c := newCluster(t, cluster.Config{})
	p, _ := openHealthy(t, dashboard.Config{Client: firstEndpoint(c)})

	for i, incident := range []string{"m1: unreachable", "the quorum is lost", "no member answers"} {
		c.Members()[i].Kill()
		p.waitForMatch("#incidents li", incident+`.*ongoing for ([3-9]|\d\d) s`)
	}
	p.waitForText("#incidents li", "not known to be over")
	p.checkLacks(t, "#incidents .over", "m1: unreachable")
	p.checkLacks(t, "#incidents .over", "the quorum is lost")
	p.CheckLayout("all-dead")

	for _, m := range c.Members() {
		check(t, m.Start())
	}
	p.waitForMatch("#incidents .over", `the quorum is lost.*over by`)
}

func TestBrowserShowsNoFailedWritesAfterItsOwnLogins(t *testing.T) {
	const starts = 5
	p := tab{browser.Start(t)}
	c := newCluster(t, cluster.Config{})
	enableAuth(t, c)

	cfg := dashboard.Config{Client: firstEndpoint(c)}
	cfg.Client.User = "root:secret"
	cfg.Client.Endpoints = nil
	for _, url := range c.Endpoints() {
		cfg.Client.Endpoints = append(cfg.Client.Endpoints, strings.Replace(url, "://", "://root:secret@", 1))
	}

	// This dashboard sees what the logins of the others cause.
	first := start(t, cfg)
	p.Navigate(first.URL())
	p.waitForText(".tile", "no writes")
	for range starts {
		await(t, start(t, cfg), "metrics", func(v *dashboard.View) bool { return len(v.Points) > 0 })
	}

	done := time.Now().UnixMilli()
	v := await(t, first, "a later sample", func(v *dashboard.View) bool {
		return len(v.Points) > 0 && v.Points[len(v.Points)-1].From > done
	})
	for _, point := range v.Points {
		if point.Failed > 0 || point.Rate > 0 {
			t.Errorf("an idle cluster has the writes %+v", point)
		}
	}

	p.Click(".member")
	p.waitForText("#members .facts", "Client URL")
	if shown := fmt.Sprint(*v) + p.text("body"); strings.Contains(shown, "secret") {
		t.Errorf("the password is shown: %s", shown)
	}
}

func TestBrowserShowsElectionsOfClusterThatWasCreatedAnew(t *testing.T) {
	c := newCluster(t, cluster.Config{})
	p, _ := openHealthy(t, dashboard.Config{Client: firstEndpoint(c)})
	failOver := func() {
		awaitWarmUp(t, c)
		old := must(c.Leader(t.Context()))(t)
		old.Kill()
		p.waitForText(".election", old.Name+" → "+must(c.Leader(t.Context()))(t).Name)
		p.checkLacks(t, ".tile", "none seen")
	}
	failOver()

	for _, m := range c.Members() {
		m.Kill()
	}
	for _, m := range c.Members() {
		check(t, os.RemoveAll(m.DataDir()))
		check(t, m.Start())
	}
	p.waitForText("#incidents", "another cluster has taken the place")
	p.waitForText(".tile", "none seen")
	failOver()
}

func TestBrowserShowsOutageThatPausedMembersHaveMissed(t *testing.T) {
	c := newCluster(t, cluster.Config{})
	awaitWarmUp(t, c)
	p, _ := openHealthy(t, dashboard.Config{Client: firstEndpoint(c)})
	p.waitForText(".tile", "none seen") // The first election is no failover.

	resume := pause(t, leaderFirst(t, c)[1:]...)
	p.waitForMatch("#incidents li", `the quorum is lost.*ongoing for \d\d s`)
	resume()

	p.waitForText(".pill", "Healthy")
	p.waitForMatch(".tile", `^Last failover(≥ )?([89]|\d\d)(\.\d)? s`)
	p.CheckLayout("long-outage")
}

func TestBrowserShowsGapWhileDashboardWasPaused(t *testing.T) {
	p := tab{browser.Start(t)}
	c := newCluster(t, cluster.Config{})
	awaitWarmUp(t, c)

	ctx, cancel := context.WithCancel(t.Context())
	tool := must(cluster.Build(ctx, cluster.Tool))(t)
	cmd := exec.CommandContext(ctx, tool, "dashboard", "--listen=127.0.0.1:0", "--endpoints="+c.Endpoints()[0])
	out := must(cmd.StdoutPipe())(t)
	check(t, cmd.Start())
	defer cmd.Wait()
	defer cancel()

	var url string
	must(fmt.Fscanf(bufio.NewReader(out), "Serving the dashboard at %s", &url))(t)
	p.Navigate(url)
	p.waitForText(".pill", "Healthy")

	check(t, cmd.Process.Signal(syscall.SIGSTOP))
	p.waitForText(".pill", "Not observed")
	old := must(c.Leader(t.Context()))(t)
	old.Kill()
	next := must(c.Leader(t.Context()))(t)
	check(t, old.Restart(t.Context()))
	awaitWarmUp(t, c)
	p.CheckLayout("not-observed")
	check(t, cmd.Process.Signal(syscall.SIGCONT))

	p.waitForText("h1", next.Name+" is the leader")
	p.waitForText("#incidents", "the cluster was not observed")
	p.Wait(`document.querySelectorAll(".span.unobserved").length >= 3`)
	p.checkLacks(t, "#incidents", "no member answers")
	p.Errors() // The fetches have timed out.
	p.CheckLayout("gap")
}

func TestBrowserNamesWrongCA(t *testing.T) {
	p := tab{browser.Start(t)}
	cfg := dashboard.Config{Client: firstEndpoint(newCluster(t, cluster.Config{Size: 1, TLS: true}))}
	cfg.Client.TLS.TrustedCAFile = newCluster(t, cluster.Config{Size: 1, TLS: true}).Flags()["cacert"]

	p.Navigate(start(t, cfg).URL())
	p.waitForText("h1", "certificates are from an unknown CA")
	p.waitForText(".advice", "--cacert")
	p.checkLacks(t, ".verdict", "quorum")
}

func TestBrowserListsChangesOfMembersByName(t *testing.T) {
	c := newCluster(t, cluster.Config{})
	p, _ := openHealthy(t, dashboard.Config{Client: firstEndpoint(c)})

	added := must(c.AddLearner(t.Context()))(t)
	p.waitForText("#incidents", added.Name+" was added to the cluster as a learner")
	cli := must(c.Client(c.Members()[1]))(t)
	defer cli.Close()
	id := must(added.Status(t.Context()))(t).Header.MemberId
	poll.NoError(t, "the learner is promoted", func() error {
		_, err := cli.MemberPromote(t.Context(), id)
		return err
	})
	p.waitForText("#incidents", added.Name+" was promoted")

	// The dashboard has been given the URL of this member.
	removed := c.Members()[0]
	check(t, c.Remove(t.Context(), removed))
	p.waitForText("#incidents", removed.Name+" was removed")
	p.waitForText(".verdict", "All members follow it")
	p.checkLacks(t, "#incidents", fmt.Sprintf("%x", id))
}
