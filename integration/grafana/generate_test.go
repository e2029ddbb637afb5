package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/golden"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/raftdv/status"
)

func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// variables maps the names of dashboard variables to their values.
type variables map[string]string

// fill replaces the variables in a query. Like Grafana, it leaves other names such as $1 alone.
func (v variables) fill(expr string) string {
	return os.Expand(expr, func(name string) string { return cmp.Or(v[name], "$"+name) })
}

func TestOverviewOpensWithAtMostTwelvePanels(t *testing.T) {
	var overview struct{ Panels []struct{ Type string } }
	if err := json.Unmarshal(must(shipped.files())(t)["raftdv-overview.json"], &overview); err != nil {
		t.Fatal(err)
	}

	open := 0
	for _, p := range overview.Panels {
		if p.Type != "row" {
			open++
		}
	}
	if open == 0 || open > 12 {
		t.Errorf("the overview has %d panels outside collapsed rows, want 1 to 12", open)
	}
}

func TestScrapeExamplesAreValid(t *testing.T) {
	testenv.Require(t, testenv.Programs("promtool")...)

	// The examples expect the rules in their own directory.
	dir := t.TempDir()
	if err := errors.Join(shipped.write(dir), os.CopyFS(dir, os.DirFS("../deploy/prometheus"))); err != nil {
		t.Fatal(err)
	}

	check := exec.CommandContext(t.Context(), "promtool", "check", "config", "systemd.yaml", "kubeadm.yaml")
	check.Dir = dir
	if output, err := check.CombinedOutput(); err != nil {
		t.Errorf("promtool rejects the examples: %v: %s", err, output)
	}
}

func TestGeneratedDashboardsAndAlertsAreUpToDate(t *testing.T) {
	for name, text := range must(shipped.files())(t) {
		golden.Compare(t, filepath.Join("dashboards", name), string(text))
	}
}

func TestCustomSettingsAreApplied(t *testing.T) {
	custom := site{clusterLabels: []string{"k8s_cluster", "namespace"}, runbookURL: "https://example.com/book"}
	defaults := regexp.MustCompile(`\bjob\b|github|CLUSTER|IDENTITY|MEMBERS|RUNBOOK`)
	for name, text := range must(custom.files())(t) {
		if left := defaults.Find(text); left != nil {
			t.Errorf("%s still contains %q", name, left)
		}
		for _, label := range custom.clusterLabels {
			if !strings.Contains(string(text), label) {
				t.Errorf("%s does not use the label %s", name, label)
			}
		}
	}

	if _, err := (site{clusterLabels: []string{`a"b`}}).files(); err == nil {
		t.Error("files() accepted an invalid cluster label")
	}
}

// remedyLabel begins the remedy in an entry of the runbook. The text before it says what has happened.
const remedyLabel = "**Do:**"

// checkRunbook returns an error unless the runbook's third-level sections are exactly the entries that the rules link
// to, in the same order, and each has a description and a remedy.
func checkRunbook(rules, book string) error {
	var linked []string
	for _, m := range regexp.MustCompile(`runbook_url: \S+/runbook\.md#(\S+)`).FindAllStringSubmatch(rules, -1) {
		linked = append(linked, m[1])
	}
	if len(linked) != len(alerts) {
		return fmt.Errorf("%d of %d alerts link to the runbook", len(linked), len(alerts))
	}

	var anchors []string
	var errs []error
	for _, section := range strings.Split(book, "\n### ")[1:] {
		entry, _, _ := strings.Cut(section, "\n## ")
		heading, body, _ := strings.Cut(entry, "\n")
		anchors = append(anchors, strings.ToLower(strings.ReplaceAll(heading, " ", "-")))

		description, _, found := strings.Cut(body, "\n"+remedyLabel+" ")
		if !found || strings.TrimSpace(description) == "" {
			errs = append(errs, fmt.Errorf("the entry %q needs a description, followed by %s", heading, remedyLabel))
		}
	}
	if !slices.Equal(linked, anchors) {
		errs = append(errs, fmt.Errorf("the alerts link to %v, but the runbook has entries for %v", linked, anchors))
	}
	return errors.Join(errs...)
}

func TestRunbookCoversEveryAlert(t *testing.T) {
	rules := string(must(shipped.rules(alerts))(t))
	book := string(must(os.ReadFile("../../docs/operators/runbook.md"))(t))
	if err := checkRunbook(rules, book); err != nil {
		t.Fatal(err)
	}

	// The section after this entry has the same parts, which must not count for the entry.
	const heading = "### Lossy link"
	start := strings.Index(book, heading)
	description, _, _ := strings.Cut(book[start+len(heading)+1:], "\n"+remedyLabel)
	for _, removed := range []string{heading, description, remedyLabel} {
		planted := book[:start] + strings.Replace(book[start:], removed, "", 1)
		if checkRunbook(rules, planted) == nil {
			t.Errorf("the check wrongly accepted an entry from which %q was removed", removed)
		}
	}
}

// Together with TestRunbookCoversEveryAlert, this shows that the runbook has an entry for every cause.
func TestEveryCauseHasAlertThatLinksToItsEntry(t *testing.T) {
	rules := string(must(shipped.rules(alerts))(t))
	for _, cause := range status.Causes() {
		if n := strings.Count(rules, "runbook_url: "+cause.Runbook()+"\n"); n != 1 {
			t.Errorf("%d alerts link to %s, want 1", n, cause.Runbook())
		}
	}
}

// promtool runs a file of tests against the given alerts.
func promtool(t *testing.T, tests string, all []alert) error {
	dir := t.TempDir()
	for name, text := range map[string][]byte{
		"alerts.yaml":      must(shipped.rules(all))(t),
		"alerts_test.yaml": must(os.ReadFile(tests))(t),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if out, err := exec.CommandContext(t.Context(), "promtool", "test", "rules",
		filepath.Join(dir, "alerts_test.yaml")).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

// The rules must pass alerts_test.yaml. As a negative control, that file must fail for every alert
// that never fires or fires without delay.
func TestRulesPassPromtoolTests(t *testing.T) {
	testenv.Require(t, testenv.Programs("promtool")...)
	const tests = "dashboards/alerts_test.yaml"
	if err := promtool(t, tests, alerts); err != nil {
		t.Fatal(err)
	}
	for fault, plant := range map[string]func(*alert){
		"never fires":         func(a *alert) { a.expr = "nothing" },
		"fires without delay": func(a *alert) { a.lasts = "0m" },
	} {
		broken := slices.Clone(alerts)
		for i := range broken {
			plant(&broken[i])
		}
		said := fmt.Sprint(promtool(t, tests, broken))
		for _, a := range alerts {
			if !strings.Contains(said, `alertname="`+a.name+`"`) {
				t.Errorf("alerts_test.yaml does not detect that the alert %s %s", a.name, fault)
			}
		}
	}
}

func TestAlertsFireOnceForEventsThatNoScrapeSawHappen(t *testing.T) {
	testenv.Require(t, testenv.Programs("promtool")...)
	if err := promtool(t, "testdata/events_test.yaml", alerts); err != nil {
		t.Error(err)
	}
}
