//go:build long

package dashboard

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/dashboard"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

// A script makes up the answers of three members, of which the first leads, and passes them to a dashboard's model.
type script struct {
	model  *dashboard.Model
	now    time.Time
	states []status.Member
	silent []int
	// added is a problem that the survey does not know yet.
	added *survey.Problem
}

// The names are not to be capitalized, split or taken for markup.
var scriptNames = []string{"m1", "db 👩\u200d💻", "<b>x</b>"}

func scriptID(i int) fabric.MemberID { return 0xabcdef0123456780 + fabric.MemberID(i) }

func newScript() *script {
	s := &script{now: time.Now()}
	s.model = dashboard.NewModel(s.now)
	s.heal()
	return s
}

func (s *script) heal() {
	*s = script{model: s.model, now: s.now}
	for i := range scriptNames {
		state := status.Member{Member: scriptID(i), Cluster: "1", Health: &status.Health{Term: 2, Leader: scriptID(0)}}
		for j, name := range scriptNames {
			state.Health.Members = append(state.Health.Members, status.MemberHealth{Member: scriptID(j), Name: name})
			state.Peers = append(state.Peers, status.Peer{Member: scriptID(j), Route: "udp"})
		}
		state.Space = &status.Space{DataFree: new(uint64(1 << 40)), WALFree: new(uint64(1 << 40))}
		s.states = append(s.states, state)
	}
}

func (s *script) impair(cause status.Cause, members ...int) {
	for _, i := range members {
		for _, state := range s.states {
			state.Health.Members[i].Cause = cause
		}
	}
	if cause == status.Unreachable {
		s.silent = members
	}
}

func (s *script) findInData(fault status.DataCheckFault, members ...int) {
	for _, i := range members {
		f := status.DataCheckFinding{Member: scriptID(i), Fault: fault, Since: s.now, Text: "a record differs"}
		s.states[i].DataCheck = &status.DataCheck{Findings: []status.DataCheckFinding{f}}
	}
}

func (s *script) assess() *survey.Assessment {
	e := survey.Evidence{Asked: s.now, Time: s.now}
	for i := range s.states {
		answer := survey.Answer{States: s.states[i : i+1]}
		if slices.Contains(s.silent, i) {
			answer = survey.Answer{Err: errors.New("connection refused")}
		}
		e.Answers = append(e.Answers, answer)
	}

	a := survey.Assess(e)
	if s.added != nil {
		a.Problems = []survey.Problem{*s.added}
		a.Verdict = verdictOf[s.added.Severity]
	}
	return a
}

var verdictOf = map[survey.Severity]survey.Verdict{
	survey.Outage:   survey.Unavailable,
	survey.Critical: survey.Degraded,
	survey.Warning:  survey.Degraded,
	survey.Notice:   survey.Healthy,
}

// play lets the present answers last long enough for an incident, and returns the view.
func (s *script) play() *dashboard.View {
	for range 5 {
		s.now = s.now.Add(dashboard.PollInterval)
		s.model.Update(s.assess(), s.now)
	}
	return s.model.View(s.now, time.Minute)
}

// A scene causes problems. Those that concern single members or links concern the members listed in cards.
type scene struct {
	begin func(*script)
	cards []int
}

// knownScenes returns scenes for the problems that the survey finds in the members' states.
func knownScenes() map[string]scene {
	second := []int{1}
	both := []int{1, 2}
	audit := func(verdict status.Verdict, member fabric.MemberID) func(*script) {
		return func(s *script) {
			s.states[0].Audit = &status.Audit{Reports: []status.AuditReport{{Member: member, Verdict: verdict, Time: s.now}}}
		}
	}

	scenes := map[string]scene{
		"silence":         {begin: func(s *script) { s.silent = []int{0, 1, 2} }},
		"alarm":           {begin: func(s *script) { s.states[0].Health.Alarms = []string{"NOSPACE"} }},
		"joint":           {begin: func(s *script) { s.states[0].Health.Joint = true }},
		"conflict":        {begin: audit("fork", 0)},
		"exposed":         {begin: audit(status.VerdictExposed, scriptID(1)), cards: second},
		"suspected":       {begin: audit("mismatch", scriptID(1)), cards: second},
		"lost quorum":     {begin: func(s *script) { s.impair(status.Unreachable, 1, 2) }, cards: both},
		"hidden":          {begin: func(s *script) { s.silent = second }, cards: second},
		"behind":          {begin: func(s *script) { s.states[1].Health.Leader = 0 }, cards: second},
		"disruptive":      {begin: func(s *script) { s.states[0].Peers[1].Disruptive = "terms" }, cards: second},
		"cut link":        {begin: func(s *script) { s.states[1].Peers[2].Route = "relay" }, cards: both},
		"new connections": {begin: func(s *script) { s.states[1].Peers[2].NewConnectionError = "expired" }, cards: both},
		"rolled back": {cards: second, begin: func(s *script) {
			s.states[0].Rollbacks = []status.Rollback{{Member: scriptID(1), Time: s.now}}
		}},
		"bypassing": {cards: second, begin: func(s *script) {
			s.states[1].Order = &status.Order{Delivery: "ordered", Bypassing: "stalled"}
		}},
		"shared damage": {cards: both, begin: func(s *script) {
			s.impair(status.DamagedData, both...)
			s.findInData(status.DataDamaged, both...)
		}},
	}
	for name, free := range map[string]uint64{"out of space": 0, "low on space": 2 * survey.MinWALSpace} {
		scenes[name] = scene{cards: second, begin: func(s *script) { s.states[1].Space = &status.Space{DataFree: &free, WALFree: &free} }}
	}
	scenes["twin"] = scene{cards: second, begin: func(s *script) { s.states[1].Twin = &status.Twin{Cluster: "2", Founded: s.now} }}
	scenes["withheld"] = scene{cards: both, begin: func(s *script) {
		for _, i := range both {
			s.states[i].Rollbacks = []status.Rollback{{Member: scriptID(i), Time: s.now, WaitsFor: []fabric.MemberID{scriptID(0)}}}
		}
		for i := range s.states {
			s.states[i].Health.Leader = 0
		}
	}}
	for _, cause := range append(status.Causes(), "from a later version") {
		scenes[string(cause)] = scene{begin: func(s *script) { s.impair(cause, 1) }, cards: second}
	}
	for _, fault := range []status.DataCheckFault{status.DataDamaged, status.DataDiverged, status.DataDisputed, status.DataUnfit} {
		scenes[string(fault)] = scene{begin: func(s *script) { s.findInData(fault, 1) }, cards: second}
	}
	return scenes
}

// laterScenes returns scenes for every shape that a problem may have, so that one that is added later is covered too.
func laterScenes() map[string]scene {
	scenes := make(map[string]scene)
	for _, kind := range []survey.Kind{survey.KindCluster, survey.KindMember, survey.KindFinding, "later"} {
		for severity := range verdictOf {
			for _, cards := range [][]int{nil, {1}} {
				p := &survey.Problem{
					Kind:     kind,
					Severity: severity,
					Title:    "the moon is <i>full</i>",
					Detail:   "it was half a week ago",
					Advice:   "Wait for it to wane.",
					Runbook:  status.RunbookURL + "#moon",
				}
				if cards != nil {
					p.Member = scriptID(1)
					p.Title = scriptNames[1] + " howls"
				}
				scenes[fmt.Sprint("later ", kind, " ", severity, len(cards))] = scene{begin: func(s *script) { s.added = p }, cards: cards}
			}
		}
	}
	return scenes
}

// show waits until the page shows a view, with all its problems listed.
func (s *stage) show(v *dashboard.View, mark string) {
	v.Cluster = mark + "."
	v.ValidFor = 1e6
	s.edit(func() { s.view = v })
	s.waitForText("#cluster", "cluster "+v.Cluster)
	s.Eval(`document.querySelector(".more[aria-expanded=false]")?.click()`, nil)
}

func (p tab) checkHas(t *testing.T, selector, want string) {
	t.Helper()
	if text := p.text(selector); !strings.Contains(text, want) {
		t.Errorf("%s lacks %q:\n%s", selector, want, text)
	}
}

// checkAdvice checks that a part of the page says what to do about a problem.
func (p tab) checkAdvice(t *testing.T, selector string, problem *survey.Problem) {
	t.Helper()
	if problem.Advice != "" {
		p.checkHas(t, selector+" .advice", "What to do: "+problem.Advice)
	}
	if problem.Runbook != "" {
		p.checkHas(t, fmt.Sprintf("%s a[href=%q]", selector, problem.Runbook), "Runbook")
	}
}

// checkSummary checks that the headline has the problem behind the verdict, and that the others follow.
func (p tab) checkSummary(t *testing.T, a *survey.Assessment) {
	t.Helper()
	others := a.Problems
	if a.Verdict != survey.Healthy {
		first := &a.Problems[0]
		others = others[1:]

		want := strings.ToUpper(first.Title[:1]) + first.Title[1:]
		if slices.ContainsFunc(a.Members, func(m *survey.Member) bool { return strings.HasPrefix(first.Title, m.Name) }) {
			want = first.Title
		}
		p.checkHas(t, "h1", want)
		p.checkAdvice(t, ".verdict", first)
	}

	for _, problem := range others {
		p.checkHas(t, ".verdict li", problem.Title)
	}
}

// checkTab checks that the browser's tab shows the first problem that warns, if there is one.
func (p tab) checkTab(t *testing.T, a *survey.Assessment) {
	t.Helper()
	want := " is the leader"
	i := slices.IndexFunc(a.Problems, func(p survey.Problem) bool { return p.Warns() })
	if i >= 0 {
		want = a.Problems[i].Title[1:]
	}

	var title string
	p.Eval("document.title", &title)
	if !strings.Contains(title, want) || strings.HasPrefix(title, "▲") != (i >= 0) {
		t.Errorf("the tab is called %q, want %q, and a sign only for a warning", title, want)
	}
}

// checkCards checks that the cards of the given members show their problems, and that the others show none.
func (p tab) checkCards(t *testing.T, a *survey.Assessment, members []int) {
	t.Helper()
	for i, name := range scriptNames {
		card := fmt.Sprintf(`.members > li[key="%s"]`, scriptID(i))
		if !slices.Contains(members, i) {
			p.checkLacks(t, card+".ill", name)
			continue
		}

		for rank, problem := range a.Problems {
			ofWholeCluster := problem.Kind == survey.KindCluster && problem.Member == 0
			if ofWholeCluster || !strings.Contains(problem.Title, name) {
				continue
			}
			p.checkHas(t, card, strings.TrimPrefix(problem.Title, name+": ")+problem.Detail)
			if rank > 0 || a.Verdict == survey.Healthy {
				p.checkAdvice(t, card, &problem)
			}
			if problem.Warns() {
				p.checkHas(t, card+".ill", name)
				p.checkHas(t, fmt.Sprintf(`.node.ill[key="%s"]`, scriptID(i)), name)
			}
		}
	}
}

// stageScript returns a page for the views of scripts.
func stageScript(t *testing.T) *stage {
	// This dashboard serves only the page's files.
	nobody := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(nobody.Close)
	d := start(t, dashboard.Config{Client: adminclient.Config{Endpoints: []string{nobody.URL}}})
	return stageView(t, d, newScript().play())
}

func TestBrowserShowsEveryProblemInHeadlineCardsIncidentsAndHistory(t *testing.T) {
	page := stageScript(t)
	for _, scenes := range []map[string]scene{knownScenes(), laterScenes()} {
		for name, scene := range scenes {
			s := newScript()
			s.play()
			scene.begin(s)
			a := s.assess()
			if len(a.Problems) == 0 {
				t.Fatalf("%s: the survey finds no problem", name)
			}

			t.Log("the scene is:", name)
			page.show(s.play(), name)
			page.checkSummary(t, a)
			page.checkCards(t, a, scene.cards)
			page.checkTab(t, a)
			for _, p := range a.Problems {
				page.checkHas(t, "#incidents li:not(.over)", p.Text())
				page.checkAdvice(t, "#incidents", &p)
			}

			s.heal()
			page.show(s.play(), name+" healed")
			page.checkCards(t, a, nil)
			for _, p := range a.Problems {
				page.checkHas(t, "#incidents .over", p.Text())
			}
		}
	}
}

func (s *script) leaveSpace(member int, megabytes uint64) {
	free := megabytes * 1e6
	s.states[member].Space = &status.Space{DataFree: &free, WALFree: &free}
}

func TestBrowserWarnsOfAHealthyClusterAndFollowsTheIncident(t *testing.T) {
	page := stageScript(t)
	s := newScript()
	s.leaveSpace(0, 150)
	s.play()
	s.leaveSpace(0, 187)
	page.show(s.play(), "low")
	page.checkHas(t, ".pill.good", "Healthy")
	page.checkHas(t, ".pill.warn", "1 warning")
	page.checkHas(t, ".verdict li.warn", "▲ m1 is low on disk space")
	page.checkHas(t, ".members > .warn", "187 MB")
	page.checkHas(t, "#incidents li.warn", "At its worst: it has 150 MB")
	page.CheckLayout("low")

	s.leaveSpace(0, 10)
	page.show(s.play(), "full")
	page.checkHas(t, "#incidents .over", "worsened after 10 s: m1 is out of disk space")
	page.checkLacks(t, "#incidents", "resolved")
	page.CheckLayout("worsened")
}

func TestBrowserListsTheWorstIncidentFirst(t *testing.T) {
	page := stageScript(t)
	s := newScript()
	s.impair(status.Unreachable, 1, 2)
	s.play()
	s.leaveSpace(0, 187)
	page.show(s.play(), "lost")

	page.checkHas(t, "#incidents li:first-child", "the quorum is lost")
	page.checkHas(t, "#incidents li:last-child", "low on disk space")
	page.CheckLayout("worst-first")
}

func TestBrowserKeepsWideNamesInsideTheirCards(t *testing.T) {
	const overflowing = `[...document.querySelectorAll("svg .name")].filter(e => {
		const name = e.getBoundingClientRect(), card = e.closest(".card").getBoundingClientRect()
		return name.left < card.left + 4 || name.right > card.right - 4
	}).map(e => e.textContent)`

	page := stageScript(t)
	for i, prefix := range []string{"北京数据中心第一机房的主节点", "WWWWWWWWWWWWWW", strings.Repeat("🦫", 14)} {
		v := newScript().play()
		for j := range v.Members {
			v.Members[j].Name = fmt.Sprint(prefix, j)
		}
		page.show(v, prefix)

		for _, width := range []int{390, 1280} {
			page.Viewport(width, 800)
			page.Eval("onresize()", nil)

			var names []string
			if page.Eval(overflowing, &names); len(names) > 0 {
				t.Errorf("at a width of %d pixels, the names %q stick out", width, names)
			}
		}
		page.CheckLayout(fmt.Sprint("wide-names-", i))
	}
}
