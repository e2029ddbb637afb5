//go:build long

package dashboard

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/browser"
	"github.com/raftdv/dv/integration/cluster"
	"github.com/raftdv/dv/integration/netns"
	"github.com/raftdv/dv/internal/adminclient"
	"github.com/raftdv/dv/internal/dashboard"
	"github.com/raftdv/dv/internal/testenv"
)

// tab is the page in a browser.
type tab struct{ *browser.Page }

// says waits until an element of the selector has the text.
func (p tab) says(selector, text string) {
	p.Wait(fmt.Sprintf(`[...document.querySelectorAll(%q)].some(e => e.textContent.includes(%q))`, selector, text))
}

func (p tab) has(selector string, n int) {
	p.Wait(fmt.Sprintf(`document.querySelectorAll(%q).length == %d`, selector, n))
}

// curves waits until the latency of so many more seconds is drawn, or of most of the minute.
func (p tab) curves(seconds int) {
	const drawn = `[...document.querySelectorAll(".curve.mean")].flatMap(e => e.getAttribute("d").match(/L/g)).length`
	var n int
	p.Eval(drawn, &n)
	p.Wait(fmt.Sprintf("%s >= %d", drawn, min(n+seconds, 45)))
}

// write writes until the test ends.
func write(t *testing.T, c *cluster.Cluster) {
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

func TestBrowserSeesTheLeaderDie(t *testing.T) {
	p := tab{browser.Start(t)}
	c := newCluster(t, cluster.Config{TLS: true})
	d := start(t, dashboard.Config{Ask: firstOf(c)})
	write(t, c)
	old := must(c.Leader(t.Context()))(t)
	p.Navigate(d.URL())
	p.says("h1", old.Name+" leads")
	p.says(".pill", "Healthy")
	p.has("#routes td.up", 6)
	p.says("#routes td.up", "udp")
	p.curves(10)
	p.Look("healthy")

	old.Kill()
	next := must(c.Leader(t.Context()))(t)
	p.says("h1", next.Name+" leads")
	p.says(".verdict", old.Name+" is down")
	p.says(".node.down", old.Name)
	p.says("#suspicions li", old.Name+" is suspected by")
	p.has("#routes td.absent", 4)
	p.Click(".flag .pin")
	p.says(".election[aria-expanded=true]", old.Name+" → "+next.Name)
	p.says(".steps b", next.Name+" campaigns")
	p.Click(".node.down")
	p.says("#members .facts", "is the member running")
	p.Click(".member[aria-expanded=true]")
	p.has("#members .facts", 0)
	p.curves(8)
	p.Look("killed")

	check(t, old.Empty())
	check(t, old.Restart(t.Context()))
	p.says("#suspicions .over", "A disk went back: "+old.Name)
	p.says(".pill", "Healthy")
	p.says("#incidents .over", old.Name+" is down")
	p.curves(8)
	p.Look("back")
	p.Click(".fill.rate")
	p.has(".cursor", 1)
	p.Click(`[data-window="3600"]`)
	p.Wait(`document.querySelector(".chart").ariaLabel.endsWith("1 h") && performance.getEntries().some(e => e.name.endsWith("window=3600s"))`)

	d.Close()
	p.says("#lost", "lost its server")
	p.Wait(`document.title.startsWith("Not connected")`)
	start(t, dashboard.Config{Ask: firstOf(c), Listen: must(url.Parse(d.URL()))(t).Host})
	p.has("#lost p", 0)
	p.says("#elections", old.Name+" → "+next.Name) // the members remember it
}

func TestBrowserThemes(t *testing.T) {
	p := tab{browser.Start(t)}
	d := start(t, dashboard.Config{Ask: adminclient.Config{Endpoints: []string{"127.0.0.1:1"}}})
	dark := func(is bool) {
		p.Wait(fmt.Sprintf(`getComputedStyle(document.body).backgroundColor.match(/\d+/) < 128 == %v`, is))
	}
	p.Navigate(d.URL())
	p.says("h1", "No member answers")
	p.says(".verdict", "is the member running")
	p.Look("nobody")
	dark(false)
	p.ColorScheme("dark")
	dark(true)
	p.Click("#theme")
	dark(false)
	p.Navigate(d.URL()) // the choice is kept
	p.says("#theme", "light")
	dark(false)
	p.ColorScheme("light")
	p.Click("#theme")
	dark(true)
}

func TestBrowserSeesCutLinks(t *testing.T) {
	p := tab{browser.Start(t)}
	const size = 5
	network, err := netns.New(t.Context(), size)
	if err != nil {
		testenv.SkipOrFail(t, err.Error(), testenv.Bridges()...)
	}
	t.Cleanup(func() { network.Close() })
	c := newCluster(t, cluster.Config{Size: size, Place: network.Place})
	write(t, c)
	p.Navigate(start(t, dashboard.Config{Ask: firstOf(c)}).URL())
	p.has("#routes td.up", size*(size-1))
	members := c.Members()
	leader := slices.Index(members, must(c.Leader(t.Context()))(t))
	far, lone := (leader+1)%size, (leader+3)%size
	p.curves(3)

	check(t, network.Only(netns.Both(leader, far)))
	p.has("#routes td.relay", 2)
	p.says(".verdict", "by way of m")
	p.curves(3)
	check(t, network.Only(append(netns.Around(lone, size), netns.Both(leader, far)...)))
	p.has("#routes td.cut", 2*(size-1))
	p.says(".node.adrift", members[lone].Name)
	p.says(".tile", "4 of 5")
	p.curves(8)
	p.has("#routes td.cut", 2*(size-1)) // also when the routes have fallen back to rafthttp
	p.Look("cut")

	check(t, network.Only(nil))
	p.says(".pill", "Healthy")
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
	cmd := exec.CommandContext(t.Context(), c.Members()[0].Binary(), "--name="+name, "--data-dir="+t.TempDir(), "--max-learners=2", "--log-level=fatal",
		"--listen-client-urls="+urls[0], "--advertise-client-urls="+urls[0], "--listen-peer-urls="+urls[1], "--initial-advertise-peer-urls="+urls[1],
		"--initial-cluster="+strings.Join(all, ","), "--initial-cluster-state=existing")
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	cmd.Stderr = t.Output()
	check(t, cmd.Start())
	t.Cleanup(func() { cmd.Wait() })
}

// Nine members, of which some are stock etcd, one a learner with markup for a name, and one only added.
func TestBrowserSeesAllKindsOfMembers(t *testing.T) {
	p := tab{browser.Start(t)}
	const markup = `<img><script>alert(1)</script>`
	stock := must(cluster.Build(t.Context(), cluster.Etcd))(t)
	c := newCluster(t, cluster.Config{Size: 1})
	p.Navigate(start(t, dashboard.Config{Ask: firstOf(c)}).URL())
	p.says(".verdict", "only member")
	p.Look("one")

	c = newCluster(t, cluster.Config{Size: 7, Args: []string{"--max-learners=2", "--strict-reconfig-check=false"}, Place: func(i int, _ string) (p cluster.Place, _ error) {
		if i >= 5 {
			p.Binary = stock
		}
		return p, nil
	}})
	p.Navigate(start(t, dashboard.Config{Ask: firstOf(c)}).URL())
	p.has(".node", 7)
	addLearner(t, c, markup)
	p.has(".node.learner", 1)
	cli := must(c.Client(c.Members()[0]))(t)
	defer cli.Close()
	added := must(cli.MemberAddAsLearner(t.Context(), []string{"http://127.0.0.1:1"}))(t)
	p.has(".node", 9)
	p.has(".node.added", 1)
	p.says(".member", markup)
	p.says(".member", "stock etcd")
	p.says("#suspicions", "Not known from m6, m7")
	p.has("#routes td.absent", 2*8)
	p.has("#routes td.cut", 0)
	p.says("#routes td.up", "rafthttp")
	p.says("#routes td.unknown", "rafthttp?") // from a stock follower to another follower
	p.Wait(`!document.querySelector("main img, main script")`)
	p.Look("nine")

	must(cli.MemberRemove(t.Context(), added.Member.ID))(t)
	p.has(".node", 8)
	p.says("#incidents", "was removed")
}
