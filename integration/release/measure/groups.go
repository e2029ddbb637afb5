package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/bench/clusterbench"
)

// A group is a set of tables and plots that can be renewed without the others.
type group struct {
	name string
	// steps names the steps whose results the group publishes.
	steps []string
	// pages lists the blocks of each page. A block is named after its template.
	pages map[string][]string
	// plots gives the source of each image: a template, or else the step that draws it.
	plots map[string]string
}

// A scope is the list of groups that one run measures and publishes.
type scope []group

var everything = scope{
	{
		// These tables share their results with the README's.
		name: "summary",
		steps: []string{
			"latency", "failover", "failover-distant", "failover-tuned", "light", "cost", "cost-split", "cost-tuned", "quiet-tuned",
		},
		pages: map[string][]string{
			"README.md":     {"summary"},
			performancePage: {"machine", "latency", "failover", "tuned", "cost", "split"},
		},
		plots: map[string]string{failoverPlot: "failover.svg.tmpl"},
	},
	{
		name:  "light",
		steps: []string{"light"},
		pages: map[string][]string{performancePage: {"light"}},
	},
	{
		name:  "kubernetes",
		steps: []string{"kubernetes"},
		pages: map[string][]string{performancePage: {"kubernetes"}},
	},
	{
		name:  "large",
		steps: []string{"large"},
		pages: map[string][]string{performancePage: {"large"}},
	},
	{
		name:  "partitions",
		steps: []string{"partitions"},
		pages: map[string][]string{performancePage: {"partitions"}},
	},
	{
		name:  "features",
		steps: []string{"udp", "quorum-reads", "early-commit", "early-answers"},
		pages: map[string][]string{performancePage: {"features"}},
	},
	{
		name:  "ordered",
		steps: []string{"ordered"},
		pages: map[string][]string{performancePage: {"ordered"}},
	},
	{
		name:  "library",
		steps: []string{"raft"},
		pages: map[string][]string{libraryPage: {"raft"}},
	},
	{
		name:  "barrier",
		steps: []string{"barrier"},
		pages: map[string][]string{performancePage: {"barrier"}},
	},
	{
		name:  "simulated",
		steps: []string{"storm", "nominees", "loss", "distance", "far-voter", "placement"},
		pages: map[string][]string{benchmarksPage: {"storm", "rounds"}, electionsPage: {"loss"}},
		plots: map[string]string{
			roundsPlot:    "storm",
			lossPlot:      "loss",
			distancePlot:  "distance",
			farVoterPlot:  "far-voter",
			placementPlot: "placement",
		},
	},
}

// parseScope returns the groups in a comma-separated list, or all groups if that is empty.
func parseScope(list string) (sc scope, err error) {
	if list == "" {
		return everything, nil
	}

	var known []string
	for _, g := range everything {
		known = append(known, g.name)
	}
	for name := range strings.SplitSeq(list, ",") {
		i := slices.Index(known, name)
		if i < 0 {
			return nil, fmt.Errorf("cannot measure only %q: use any of %s", name, strings.Join(known, ", "))
		}
		sc = append(sc, everything[i])
	}
	return sc, nil
}

// steps returns the steps of all groups, in the order in which they run.
func (sc scope) steps() (selected []step) {
	for _, s := range steps {
		needsStep := func(g group) bool { return slices.Contains(g.steps, s.name) }
		if slices.ContainsFunc(sc, needsStep) {
			selected = append(selected, s)
		}
	}
	return selected
}

// pages returns the blocks of each page.
func (sc scope) pages() map[string][]string {
	pages := map[string][]string{}
	for _, g := range sc {
		for path, blocks := range g.pages {
			pages[path] = append(pages[path], blocks...)
		}
	}
	return pages
}

// needsRoot reports whether any step runs real processes, with emulated disks or links.
func (sc scope) needsRoot() bool {
	return slices.ContainsFunc(sc.steps(), func(s step) bool { return !s.simulated() })
}

// programs returns the commands that the steps need and that this repository does not build.
func (sc scope) programs() []string {
	if slices.ContainsFunc(sc.steps(), func(s step) bool { return s.name == "kubernetes" }) {
		return []string{clusterbench.DefaultKubernetes().APIServer}
	}
	return nil
}

// startsClusters reports whether any step needs the servers.
func (sc scope) startsClusters() bool {
	return slices.ContainsFunc(sc.steps(), step.startsClusters)
}
