//go:build long

package jepsen

import (
	"bufio"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/raftdv/dv/integration/rig/browser"
)

// The test navigates from the list of tests to the report of the other transport, to an anomaly in
// the timeline, and to porcupine's visualization.
func TestBrowserReportLinksLeadToAnomaly(t *testing.T) {
	p, u := browser.Start(t), newUser(t)
	u.needsNamespaces()
	u.jepsen(1,
		"--transport dv,stock --serializable --concurrency 10n --nemesis partition,kill --nemesis-interval 2.5 --time-limit 20 --seed 1")
	serve := u.command(filepath.Join(u.dir, "raftdv-lab"), "jepsen", "serve", "--port=0")
	out, err := serve.StdoutPipe()
	if err != nil || serve.Start() != nil {
		t.Fatal("start jepsen serve: ", err)
	}
	defer serve.Wait()
	defer serve.Process.Signal(os.Interrupt)
	line, _ := bufio.NewReader(out).ReadString('\n')
	look := func(name, shown string) {
		t.Helper()
		p.Wait(`document.readyState == "complete" && ` + shown)
		p.CheckLayout("jepsen-" + name)
	}
	p.Navigate(regexp.MustCompile(`http://\S+`).FindString(line))
	look("tests", `document.querySelectorAll("td a").length == 2`)
	p.Click(`a[href^="stock-3"]`)
	p.Wait(`document.querySelector("h1")?.textContent.startsWith("stock")`)
	p.Click(".related")
	look(
		"report",
		`document.querySelector("h1").textContent == "dv, 3 members: invalid" && [...document.images].filter(i => i.naturalWidth > 0).length == 2`,
	)
	p.Click("#checkers a")
	p.Wait(`document.querySelector(":target .marked") != null`)
	p.CheckLayout("jepsen-timeline")
	p.Click(`#register-0 a`)
	p.Wait(`document.querySelectorAll("svg rect").length > 10`)
}
