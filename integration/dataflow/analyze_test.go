package dataflow

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

const examples = "flows/"

func readFile(t testing.TB, name string) string {
	t.Helper()
	data, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func mustParse(t *testing.T, text string) *Flow {
	t.Helper()
	f, err := Parse("f", []byte(text))
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	return f
}

func TestExamplesHaveExpectedResults(t *testing.T) {
	for _, c := range []struct{ file, old, new, want string }{
		{file: "wordcount", want: "Run / seal tweets on (batch) / Async"},
		{file: "wordcount-sealed", want: "Async / none / Async"},
		{file: "ads-threshold", want: "Async / none / Async"},
		{file: "ads-poor", want: "Diverge / total order at report / Run"},
		{file: "ads-campaign", want: "Async / none / Async"},
		{file: "ads-campaign-window", want: "Diverge / seal clicks on (campaign) / Async"},
		{file: "raft", want: "Diverge / total order at voter / Run"},

		// The following cases change one annotation on which the result depends.
		{"wordcount", "[[batch]]", "[[user]]", "Run / none / Run"},
		{"wordcount", "[[batch]]", "[[user], [word], [batch]]", "Run / seal tweets on (word) / Async"},
		{"wordcount-sealed", "[word, batch]", "[word]", "Run / none / Run"},
		{"ads-threshold", "CR", "OR", "Diverge / total order at report / Run"},
		{"ads-campaign-window", "[id, campaign]", "[id, window]", "Async / none / Async"},
		{"raft", "order: fixed", "order: any", "Diverge / total order at log, voter / Run"},
	} {
		r := Analyze(mustParse(t, strings.Replace(readFile(t, examples+c.file+".yaml"), c.old, c.new, 1)))
		got := fmt.Sprintf("%s / %s / %s", r.Label, r.Plan, r.WithPlan)
		if got != c.want {
			t.Errorf("%s %s: got %s, want %s", c.file, c.new, got, c.want)
		} else if c.old == "" {
			t.Logf("%s: %s", c.file, got)
		}
	}
}

func TestEveryInputLabelAndPathTypeGivesExpectedLabel(t *testing.T) {
	// The first component gives stream b the named label. The results are for CR, CW, OR(k) and OW(k).
	const flow = `
inputs: {a: {seal: [%s]}}
components:
  first: {replicated: %t, paths: [{from: a, to: b, type: %s}]}
  second: {%s, paths: [{from: b, to: c, type: %s}]}`
	for _, c := range []struct{ label, key, first, single, replicated, total, fixed string }{
		{"Seal(k)", "k", "CR", "SSAA", "SSAA", "SSAA", "SSAA"},
		{"Seal(j)", "j", "CR", "SSRR", "SSID", "SSRR", "SSAA"},
		{"Seal(j, k)", "k, j", "CR", "SSRR", "SSID", "SSRR", "SSAA"},
		{"Async", "k", "CR, drops: [k]", "AARR", "AAID", "AARR", "AAAA"},
		{"Run", "k", "OW, gate: '*'", "RRRR", "RRID", "RRRR", "RRRR"},
		{"Inst", "k", "OR", "IIII", "IDID", "IDID", "IDID"},
		{"Diverge", "k", "OW", "DDDD", "DDDD", "DDDD", "DDDD"},
	} {
		for options, want := range map[string]string{
			"replicated: false":              c.single,
			"replicated: true":               c.replicated,
			"replicated: true, order: total": c.total,
			"replicated: true, order: fixed": c.fixed,
		} {
			for i, kind := range []string{"CR", "CW", "OR, gate: [k]", "OW, gate: [k]"} {
				s := Analyze(mustParse(t, fmt.Sprintf(flow, c.key, c.label != "Run", c.first, options, kind))).Streams
				if s[1].fullLabel() != c.label || s[2].Label.String()[0] != want[i] {
					t.Errorf("%s, %s: got %s -> %s, want %s -> %c", kind, options, s[1].fullLabel(), s[2].Label, c.label, want[i])
				}
			}
		}
	}
}

func TestCombinedPathsGiveExpectedLabel(t *testing.T) {
	// Each component is a list of paths, and each path has the form "from to type".
	const header = `
inputs: {sealed: {seal: [k]}, async: {}}
injective: [{from: [m], to: [n]}, {from: [k], to: [m]}, {from: [j], to: [k]}, {from: [n], to: [m]}, {from: [j], to: [i]}]
components:
  sink: {paths: [{from: sealed, to: x, type: CR}, {from: async, to: x, type: CR}]}
`
	for _, c := range []struct {
		name, components string
		want             Label
	}{
		{"dependencies are transitive", "sealed out OW, gate: [n]", Async},
		{"dependencies have a direction", "sealed out OW, gate: [j]", Diverge},
		{"a dependency needs a seal on its source", "sealed out OW, gate: [i]", Diverge},
		{"a derived key outlasts its source", "sealed a CR, drops: [k] | a out OW, gate: [m]", Async},
		{"a dropped key is not derived again", "sealed a CR, drops: [m] | a out OW, gate: [m]", Diverge},
		{"a seal is consumed", "sealed a OW, gate: [k] | a out OW, gate: [k]", Diverge},
		{"all producers seal", "sealed out CR | sealed out CW", Seal},
		{"one producer does not seal", "sealed out CR | async out CR", Async},
		{"unsealed state removes a seal", "sealed out CR; async a CW", Async},
		{"sealed requests do not protect a read", "async a CW; sealed out OR, gate: [k]", Inst},
		{"one unsealed writer affects a read", "sealed a CW; async a CW; async out OR, gate: [k]", Inst},
		{"one unsealed writer affects a write", "async a CW; sealed out OW, gate: [k]", Diverge},
		{"a write affects other outputs", "async a OW; async out CR", Diverge},
		{"a read does not affect other outputs", "async a OR; async out CR", Async},
		{"a confluent cycle is safe but not sealed", "sealed out CR | out a CW | a out CW", Async},
		{"a label travels around a cycle", "async out CR | out a CR | b out CR | a b OR", Inst},
		{"a cycle stores a nondeterministic read", "async a CR | a out OR | out a CW", Diverge},
	} {
		text := []byte(header)
		for i, paths := range strings.Split(c.components, " | ") {
			text = fmt.Appendf(text, "  c%d:\n    replicated: true\n    paths:\n", i)
			for p := range strings.SplitSeq(paths, "; ") {
				w := strings.SplitN(p, " ", 3)
				text = fmt.Appendf(text, "    - {from: %s, to: %s, type: %s}\n", w[0], w[1], w[2])
			}
		}
		if got := mustParse(t, string(text)).label(Plan{})["out"].Label; got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

func TestDocumentationShowsCurrentOutput(t *testing.T) {
	page := readFile(t, "../testdata/docs/research/coordination.md")
	flow := readFile(t, examples+"wordcount.yaml")
	for _, want := range []string{flow, Analyze(mustParse(t, flow)).String()} {
		if !strings.Contains(page, want) {
			t.Errorf("coordination.md does not contain:\n%s", want)
		}
	}
	if got := Analyze(mustParse(t, readFile(t, examples+"raft.yaml"))).DOT(); got != readFile(t, "testdata/raft.dot") {
		t.Errorf("the drawing changed: update testdata/raft.dot, and render it as docs/images/raft-flow.svg:\n%s", got)
	}
}
