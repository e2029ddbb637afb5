//go:build long

package dashboard

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/integration/rig/browser"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/dashboard"
)

// A tab is a browser page that shows the dashboard.
type tab struct{ *browser.Page }

// waitForText waits until an element that matches selector contains text.
func (p tab) waitForText(selector, text string) {
	p.Wait(fmt.Sprintf(`[...document.querySelectorAll(%q)].some(e => e.textContent.includes(%q))`, selector, text))
}

func (p tab) waitForCount(selector string, n int) {
	p.Wait(fmt.Sprintf(`document.querySelectorAll(%q).length == %d`, selector, n))
}

// waitForLatencyCurve waits until the latency curve has grown by the given number of seconds or
// covers 45 seconds.
func (p tab) waitForLatencyCurve(seconds int) {
	const drawn = `[...document.querySelectorAll(".curve.mean")].flatMap(e => e.getAttribute("d").match(/L/g)).length`
	var n int
	p.Eval(drawn, &n)
	p.Wait(fmt.Sprintf("%s >= %d", drawn, min(n+seconds, 45)))
}

// startWriter writes to the cluster until the test finishes.
func startWriter(t *testing.T, c *cluster.Cluster) {
	cli := must(c.Client())(t)
	var writer sync.WaitGroup
	t.Cleanup(func() { writer.Wait(); cli.Close() })
	writer.Go(func() {
		for tick := time.Tick(10 * time.Millisecond); t.Context().Err() == nil; <-tick {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			cli.Put(ctx, "key", "value")
			cancel()
		}
	})
}

func TestBrowserShowsLeaderFailure(t *testing.T) {
	p := tab{browser.Start(t)}
	c := newCluster(t, cluster.Config{TLS: true})
	cfg := dashboard.Config{Client: firstEndpoint(c), TokenFile: filepath.Join(t.TempDir(), "token")}
	d := start(t, cfg)
	startWriter(t, c)
	old := must(c.Leader(t.Context()))(t)
	p.Navigate(d.URL())
	p.waitForText("h1", old.Name+" is the leader")
	p.waitForText(".pill", "Healthy")
	p.waitForText("li.placement", old.Name+" leads because no healthy voter")
	p.waitForCount("#routes td.up", 6)
	p.waitForText("#routes td.up", "udp")
	p.waitForLatencyCurve(10)
	p.CheckLayout("healthy")

	old.Kill()
	next := must(c.Leader(t.Context()))(t)
	p.waitForText("h1", old.Name+": unreachable")
	p.waitForText(".node.leader", next.Name)
	p.waitForText(".node.down", old.Name)
	p.waitForCount("#routes td.absent", 4)
	p.Click(".flag .pin")
	p.waitForText(".election[aria-expanded=true]", old.Name+" → "+next.Name)
	p.waitForText(".steps b", next.Name+" campaigns")
	p.Click(".node.down")
	p.waitForText("#members .facts", "is the member running")
	p.Click(".member[aria-expanded=true]")
	p.waitForCount("#members .facts", 0)
	p.waitForLatencyCurve(8)
	p.CheckLayout("killed")

	check(t, old.Empty())
	check(t, old.Restart(t.Context()))
	p.waitForText("#incidents .over", old.Name+" was rolled back")
	p.waitForText(".pill", "Healthy")
	p.waitForText("#incidents .over", old.Name+": unreachable")
	p.waitForLatencyCurve(8)
	p.CheckLayout("back")
	p.Click(".fill.rate")
	p.waitForCount(".cursor", 1)
	p.Click(`[data-window="3600"]`)
	p.Wait(
		`document.querySelector(".chart").ariaLabel.endsWith("1 h") && performance.getEntries().some(e => e.name.endsWith("window=3600s"))`,
	)

	d.Close()
	p.waitForText("#lost", "Lost the connection")
	p.Wait(`document.title.startsWith("Not connected")`)
	cfg.Listen = must(url.Parse(d.URL()))(t).Host
	d = start(t, cfg)
	p.waitForCount("#lost p", 0)
	// The new dashboard learns of the election from the members.
	p.waitForText("#elections", old.Name+" → "+next.Name)

	// The client certificate makes the dashboard choose a token of its own.
	d.Close()
	cfg.TokenFile = ""
	d = start(t, cfg)
	p.waitForText("#lost", "It has a new token")
	p.Navigate(d.URL())
	p.waitForText(".pill", "Healthy")
}

func TestBrowserSaysWhomToStartAfterLossOfQuorum(t *testing.T) {
	p := tab{browser.Start(t)}
	c := newCluster(t, cluster.Config{})
	startWriter(t, c)
	d := start(t, dashboard.Config{Client: firstEndpoint(c)})
	p.Navigate(d.URL())
	p.waitForLatencyCurve(5)

	leader := must(c.Leader(t.Context()))(t)
	followers := slices.DeleteFunc(slices.Clone(c.Members()), func(m *cluster.Member) bool { return m == leader })
	began := time.Now()
	for _, m := range followers {
		m.Kill()
	}
	p.waitForText("h1", "The quorum is lost")
	p.waitForText(".verdict", fmt.Sprintf("Start %s and %s", followers[0].Name, followers[1].Name))
	p.waitForCount(".members .ill", len(followers))
	await(t, d, "failed writes", func(v *dashboard.View) bool { return v.Recent != nil && v.Recent.Failed > 2 })
	p.CheckLayout("no-quorum")

	check(t, followers[0].Restart(t.Context()))
	v := await(t, d, "the election", func(v *dashboard.View) bool {
		return len(v.Elections) > 0 && v.Elections[len(v.Elections)-1].At > began.UnixMilli()
	})

	// The last heartbeat may have preceded the kills.
	last := v.Elections[len(v.Elections)-1]
	shown := time.Duration(last.Detection+last.Duration) * time.Millisecond
	if outage := time.Since(began); shown > outage+time.Second {
		t.Errorf("an outage of at most %v is shown as %v", outage, shown)
	}
}

func TestBrowserShowsFailingWritesAndQuotaWhenDatabaseIsFull(t *testing.T) {
	p := tab{browser.Start(t)}
	c := newCluster(t, cluster.Config{Args: []string{"--quota-backend-bytes=4194304"}})
	startWriter(t, c)
	p.Navigate(start(t, dashboard.Config{Client: firstEndpoint(c)}).URL())
	p.waitForLatencyCurve(3)

	cli := must(c.Client())(t)
	defer cli.Close()
	poll.Until(t, "the database is full", func() bool {
		_, err := cli.Put(t.Context(), "large", strings.Repeat("x", 100<<10))
		return errors.Is(err, rpctypes.ErrNoSpace)
	})

	p.waitForText("h1", "Writes fail because of the alarm NOSPACE")
	p.waitForText(".verdict", "of its quota of 4.0 MiB")
	p.waitForText(".verdict", "etcdctl alarm disarm")
	p.waitForText(".tile", "failed in")
	p.CheckLayout("no-space")
}

func TestBrowserNamesHungDisk(t *testing.T) {
	p := tab{browser.Start(t)}
	c, disks := newClusterWithGates(t)
	startWriter(t, c)
	p.Navigate(start(t, dashboard.Config{Client: firstEndpoint(c)}).URL())
	p.waitForText(".pill", "Healthy")
	p.waitForLatencyCurve(3)

	leader := slices.Index(c.Members(), must(c.Leader(t.Context()))(t))
	follower := (leader + 1) % len(disks)
	disks[follower].Stall()
	p.waitForText("h1", c.Members()[follower].Name+": disk hung")
	p.waitForText(".pill", "Degraded")
	p.waitForText(".tile", "tolerates no further failure")
	p.waitForText(".members .ill", "a write has been waiting")
	p.waitForCount(`.verdict a[href$="#disk-hung"]`, 1)
	p.waitForLatencyCurve(3)
	p.CheckLayout("hung")

	disks[follower].Resume()
	p.waitForText(".pill", "Healthy")
}

func TestBrowserShowsOrderedDelivery(t *testing.T) {
	p := tab{browser.Start(t)}
	c := newCluster(t, cluster.Config{Args: []string{"--dv-delivery=ordered"}})
	startWriter(t, c)
	p.Navigate(start(t, dashboard.Config{Client: firstEndpoint(c)}).URL())
	p.waitForCount("#routes td.up", 6)

	p.Click(".member")
	p.waitForText("#members .facts", "in view")
	p.waitForText("#members .facts", "no mismatch")
	p.CheckLayout("ordered")

	// A voter with direct delivery suspends the order, so the leader must bypass it.
	leader := must(c.Leader(t.Context()))(t)
	follower := c.Members()[1]
	if follower == leader {
		follower = c.Members()[2]
	}
	follower.Stop()
	c.SetArgs(nil)
	check(t, follower.Restart(t.Context()))

	p.waitForText("li", "sends messages outside the order")
	p.CheckLayout("bypassing")
}

func TestBrowserSwitchesAndRemembersTheme(t *testing.T) {
	p := tab{browser.Start(t)}
	d := start(t, dashboard.Config{Client: adminclient.Config{Endpoints: []string{"127.0.0.1:1"}}})
	dark := func(is bool) {
		p.Wait(fmt.Sprintf(`getComputedStyle(document.body).backgroundColor.match(/\d+/) < 128 == %v`, is))
	}
	p.Navigate(d.URL())
	p.waitForText("h1", "No member answers")
	p.waitForText(".verdict", "is the member running")
	p.CheckLayout("unreachable")
	dark(false)
	p.ColorScheme("dark")
	dark(true)
	p.Click("#theme")
	dark(false)
	p.Navigate(d.URL()) // the theme survives a reload
	p.waitForText("#theme", "light")
	dark(false)
	p.ColorScheme("light")
	p.Click("#theme")
	dark(true)
}

func TestBrowserShowsCutLinks(t *testing.T) {
	p := tab{browser.Start(t)}
	const size = 5
	network, err := netns.New(t.Context(), size)
	if err != nil {
		testenv.SkipOrFail(t, err.Error(), testenv.Bridges()...)
	}
	t.Cleanup(func() { network.Close() })
	c := newCluster(t, cluster.Config{Size: size, Placement: network.Placement})
	startWriter(t, c)
	p.Navigate(start(t, dashboard.Config{Client: firstEndpoint(c)}).URL())
	p.waitForCount("#routes td.up", size*(size-1))
	members := c.Members()
	leader := slices.Index(members, must(c.Leader(t.Context()))(t))
	far, lone := (leader+1)%size, (leader+3)%size
	p.waitForLatencyCurve(3)

	check(t, network.Only(netns.Both(leader, far)))
	p.waitForCount("#routes td.relay", 2)
	p.waitForText(".verdict", "through m")
	p.waitForText(".tile", "tolerates 1 further failure")
	p.waitForLatencyCurve(3)
	p.CheckLayout("relayed")

	check(t, network.Only(append(netns.Around(lone, size), netns.Both(leader, far)...)))
	p.waitForCount("#routes td.cut", 2*(size-1))
	p.waitForText(".node.leaderless", members[lone].Name)
	p.waitForText(".tile", "4 of 5")
	p.waitForLatencyCurve(8)
	p.waitForCount("#routes td.cut", 2*(size-1)) // still cut after the routes have fallen back to rafthttp
	p.CheckLayout("cut")

	check(t, network.Only(nil))
	p.waitForText(".pill", "Healthy")
}

func addLearner(t *testing.T, c *cluster.Cluster, name string) {
	var urls [2]string
	for i := range urls {
		l := must(net.Listen("tcp", "127.0.0.1:0"))(t)
		urls[i] = "http://" + l.Addr().String()
		l.Close()
	}
	cli := must(c.Client(c.Members()[0]))(t)
	defer cli.Close()
	must(cli.MemberAddAsLearner(t.Context(), urls[1:]))(t)
	all := []string{name + "=" + urls[1]}
	for _, m := range c.Members() {
		all = append(all, m.Name+"="+m.PeerURL)
	}
	cmd := exec.CommandContext(t.Context(), c.Members()[0].Binary(), "--name="+name, "--data-dir="+t.TempDir(),
		"--max-learners=2", "--log-level=fatal",
		"--listen-client-urls="+urls[0],
		"--advertise-client-urls="+urls[0],
		"--listen-peer-urls="+urls[1],
		"--initial-advertise-peer-urls="+urls[1],
		"--initial-cluster="+strings.Join(all, ","), "--initial-cluster-state=existing")
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	cmd.Stderr = t.Output()
	check(t, cmd.Start())
	t.Cleanup(func() { cmd.Wait() })
}

// The cluster grows to nine members. Two run stock etcd, one is a learner whose name contains HTML,
// and one is added but never started.
func TestBrowserShowsStockMembersAndLearners(t *testing.T) {
	p := tab{browser.Start(t)}
	const markup = `<img><script>alert(1)</script>`
	stock := must(cluster.Build(t.Context(), cluster.Etcd))(t)
	c := newCluster(t, cluster.Config{Size: 1})
	p.Navigate(start(t, dashboard.Config{Client: firstEndpoint(c)}).URL())
	p.waitForText(".verdict", "only member")
	p.CheckLayout("one")

	c = newCluster(t, cluster.Config{Size: 7, Args: []string{"--max-learners=2", "--strict-reconfig-check=false"},
		Placement: func(i int, _ string) (p cluster.Placement, _ error) {
			if i >= 5 {
				p.Binary = stock
			}
			return p, nil
		}})
	p.Navigate(start(t, dashboard.Config{Client: firstEndpoint(c)}).URL())
	p.waitForCount(".node", 7)
	addLearner(t, c, markup)
	p.waitForCount(".node.learner", 1)
	cli := must(c.Client(c.Members()[0]))(t)
	defer cli.Close()
	added := must(cli.MemberAddAsLearner(t.Context(), []string{"http://127.0.0.1:1"}))(t)
	p.waitForCount(".node", 9)
	p.waitForCount(".node.added", 1)
	p.waitForText(".member", markup)
	p.waitForText(".member", "stock etcd")
	p.waitForText("#suspicions", "No information from m6, m7")
	p.waitForCount("#routes td.absent", 2*8)
	p.waitForCount("#routes td.cut", 0)
	p.waitForText("#routes td.up", "rafthttp")
	p.waitForCount("#routes td.unknown", 0)
	p.Wait(`!document.querySelector("main img, main script")`)
	p.CheckLayout("nine")

	must(cli.MemberRemove(t.Context(), added.Member.ID))(t)
	p.waitForCount(".node", 8)
	p.waitForText("#incidents", "was removed")
}
