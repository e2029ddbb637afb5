//go:build e2e

package jepsen

import (
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/raftdv/dv/integration/rig/browser"
)

func TestBrowserShowsWholeAnomalyAfterItsLink(t *testing.T) {
	page := browser.Start(t)
	for _, p := range plantedAnomalies() {
		dir, id := p.report(t)
		for _, width := range []int{390, 1280} {
			page.Viewport(width, 800)
			page.Navigate("file://" + filepath.Join(dir, ReportFile))

			var fits bool
			page.Eval(`document.querySelector("#checkers").getBoundingClientRect().right <= innerWidth &&
				document.documentElement.scrollWidth <= innerWidth`, &fits)
			page.Click(fmt.Sprintf(`a[href$="#%s"]`, id))
			page.Wait(`document.readyState == "complete" && document.querySelector(":target")`)

			var visible bool
			page.Eval(`(() => {
				const boxes = [...document.querySelectorAll(":target .why, :target .marked")].map(e => e.getBoundingClientRect())
				return boxes.length > 1 && boxes.every(r => r.top >= 0 && r.left >= 0 && r.bottom <= innerHeight && r.right <= innerWidth)
			})()`, &visible)
			if !fits || !visible {
				t.Errorf("%s, %s, %d pixels: the report fits: %v; the anomaly is on the screen: %v", p.checker, p.kind, width, fits, visible)
			}
		}
	}
}

func TestBrowserFollowsLinkToOtherTransportFromLatest(t *testing.T) {
	page, s := browser.Start(t), Store(t.TempDir())
	_, stock := storeBoth(t, s, faultHistory())
	root, err := os.OpenRoot(string(s))
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	server := httptest.NewServer(s.Handler(root))
	defer server.Close()

	for _, url := range []string{
		"file://" + filepath.Join(string(s), latest, ReportFile),
		"file://" + filepath.Join(stock.Dir, ReportFile),
		server.URL + "/" + latest + "/",
	} {
		page.Navigate(url)
		page.CheckLayout("jepsen-fault")
		page.Viewport(390, 800)
		var scrolls bool
		page.Eval(`[...document.querySelectorAll("table")].some(e => e.getBoundingClientRect().right > innerWidth)`, &scrolls)
		if scrolls {
			t.Error("a table is wider than a narrow screen")
		}

		page.Click("nav a")
		page.Wait(`document.querySelector("h1").textContent.startsWith("dv")`)
	}
}
