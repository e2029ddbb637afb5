//go:build long

package dashboard

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/raftdv/dv/integration/rig/browser"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/ops/dashboard"
	"github.com/raftdv/dv/internal/ops/survey"
)

// A stage serves the dashboard's page with a view that the test edits.
type stage struct {
	tab
	mu   sync.Mutex
	view *dashboard.View // nil while the server is down
}

// newStage shows the view of a healthy cluster.
func newStage(t *testing.T) *stage {
	c := newCluster(t, cluster.Config{})
	d := start(t, dashboard.Config{Client: firstEndpoint(c)})
	view := await(t, d, "health", func(v *dashboard.View) bool { return v.Verdict == survey.Healthy })
	c.Close()
	return stageView(t, d, view)
}

// stageView shows a healthy view in the page that d serves.
func stageView(t *testing.T, d *dashboard.Dashboard, view *dashboard.View) *stage {
	s := &stage{tab: tab{browser.Start(t)}, view: view}
	s.view.ValidFor = 1e6

	mux := http.NewServeMux()
	mux.Handle("/", httputil.NewSingleHostReverseProxy(must(url.Parse(d.URL()))(t)))
	mux.HandleFunc("/view", func(w http.ResponseWriter, _ *http.Request) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.view != nil {
			json.NewEncoder(w).Encode(s.view)
		}
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)

	s.Navigate(server.URL)
	s.waitForText(".pill", "Healthy")
	return s
}

func (s *stage) edit(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

func TestBrowserGivesLongNamesLabelsThatDiffer(t *testing.T) {
	const family = "👩‍👩‍👧‍👦"
	s := newStage(t)
	for _, names := range [][]string{
		{"ip-10-0-1-11.ec2.internal", "ip-10-0-2-12.ec2.internal", "ip-10-0-3-13.ec2.internal"},
		{"etcd.zone-a.example.com", "etcd.zone-b.example.com", "8e9e05c52164694d"},
		{"production-1-control-plane", "production-2-control-plane", "production-3-control-plane"},
		{"192.168.100.101", "192.168.101.101", "192.168.102.101"},
		{"same-long-name-twice", "same-long-name-twice", "m"},
		{strings.Repeat(family, 13) + "1", strings.Repeat(family, 13) + "2", "x" + strings.Repeat(family, 13)},
	} {
		s.edit(func() {
			for i, name := range names {
				s.view.Members[i].Name = name
			}
		})
		s.waitForText(".member b", names[0])

		for _, selector := range []string{".node .name", ".chart .name", "th[scope=row]", "th[scope=col]"} {
			labels := strings.Split(s.text(selector), "\n")
			if len(slices.Compact(slices.Sorted(slices.Values(labels)))) != len(names) {
				t.Errorf("%s has the labels %q for %q", selector, labels, names)
			}
			rest := strings.ReplaceAll(strings.Join(labels, ""), family, "")
			if strings.ContainsAny(rest, family+"\ufffd") {
				t.Errorf("%s splits an emoji: %q", selector, labels)
			}
		}
	}
}

func TestBrowserKeepsFocusAndPositionOnSmallScreen(t *testing.T) {
	s := newStage(t)
	s.Viewport(400, 600)
	elect := func(term uint64) {
		s.edit(func() {
			var e dashboard.Election
			check(t, json.Unmarshal(fmt.Appendf(nil, `{"term": %d, "leader": "m1", "steps": []}`, term), &e))
			s.view.Elections = append(s.view.Elections, e)
		})
		s.waitForCount(fmt.Sprintf(`.election[data-election="%d"]`, term), 1)
	}
	holds := func(what, expression string) {
		t.Helper()
		var ok bool
		if s.Eval(expression, &ok); !ok {
			t.Errorf("it is not true that %s", what)
		}
	}
	holds("the cluster's ID is whole", `(e => e.scrollWidth <= e.clientWidth)(document.getElementById("cluster"))`)

	elect(100)
	s.Eval(`document.querySelector('.election[data-election="100"]').focus()`, nil)
	elect(101)
	holds("a new election leaves the focus", `document.activeElement.dataset.election == "100"`)

	// The server stops, starts without knowing anything, and then has the members again.
	s.Eval(`window.node = document.querySelector(".node"); node.focus(); scrollBy(0, node.getBoundingClientRect().top)`, nil)
	view := s.view
	s.edit(func() { s.view = nil })
	s.waitForText("#lost", "Lost the connection")
	s.waitForText(".pill", "Not observed")
	s.Wait(`node.getBoundingClientRect().top >= document.querySelector("#lost p").getBoundingClientRect().bottom`)
	holds("the text keeps its contrast", `getComputedStyle(document.querySelector("main")).opacity == 1`)

	s.edit(func() { s.view = new(dashboard.View) })
	s.waitForCount("#lost p", 0)
	s.edit(func() { s.view = view })
	s.waitForText(".pill", "Healthy")
	holds("the focus has stayed", `document.activeElement == node`)
	holds("the node is in view", `(r => r.bottom > 0 && r.top < innerHeight)(node.getBoundingClientRect())`)
}

func TestBrowserOpensFurtherProblemsWithTheKeyboard(t *testing.T) {
	s := newStage(t)
	s.edit(func() { s.view.Failures = []string{"first", "second", "third"} })
	s.waitForText(".more", "and 1 more")
	s.checkLacks(t, ".verdict", "third")

	s.Eval(`document.querySelector(".more").focus()`, nil)
	s.Press("\r")
	s.waitForText(".verdict li", "third")
	s.Wait(`document.activeElement.matches(".more")`)
}
