package main

import (
	"embed"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"text/template"

	"github.com/raftdv/dv/integration/bench/clusterbench"
)

const (
	markerPrefix = "<!-- measure:"
	endMarker    = "<!-- /measure -->"

	performancePage = "docs/operators/performance.md"
	benchmarksPage  = "docs/research/benchmarks.md"
	electionsPage   = "docs/research/elections.md"
	libraryPage     = "docs/library/README.md"

	failoverPlot  = "docs/images/failover.svg"
	roundsPlot    = "docs/images/rounds.svg"
	lossPlot      = "docs/images/rounds-under-loss.svg"
	distancePlot  = "docs/images/distance.svg"
	farVoterPlot  = "docs/images/far-voter.svg"
	placementPlot = "docs/images/placement.svg"
	// longestBar is the width in pixels of the longest bar of failoverPlot.
	longestBar = 440
)

//go:embed *.tmpl
var templateFiles embed.FS

var functions = template.FuncMap{
	"whole":           whole,
	"tenths":          func(x float64) string { return fmt.Sprintf("%.1f", x) },
	"hundredths":      func(x float64) string { return fmt.Sprintf("%.2f", x) },
	"lightRows":       clusterbench.LightRows,
	"costRows":        clusterbench.BusyRows,
	"kubernetesLimit": func() float64 { return clusterbench.MaxKubernetesIdleCost },
	"largeLimit":      clusterbench.LargeLimit,
	"bars":            bars,
}

// With missingkey=error, a metric that was not measured cannot be published as zero.
var templates = template.Must(template.New("").Option("missingkey=error").Funcs(functions).ParseFS(templateFiles, "*"))

// A bar is a value and its width in pixels.
type bar struct{ Value, Width float64 }

// bars draws the values to one linear scale.
func bars(values ...float64) (all []bar) {
	for _, v := range values {
		all = append(all, bar{Value: v, Width: longestBar * v / slices.Max(values)})
	}
	return all
}

func (r results) render(name string) (string, error) {
	var b strings.Builder
	err := templates.ExecuteTemplate(&b, name, r)
	return strings.TrimSpace(b.String()) + "\n", err
}

// plot returns the image that a template or a step draws.
func (r results) plot(source string) (string, error) {
	if strings.HasSuffix(source, ".tmpl") {
		return r.render(source)
	}
	svg, err := r.read(source, ".svg")
	return string(svg), err
}

// publish rewrites the pages and plots. It writes nothing unless it can render all of them.
func (sc scope) publish(commit string) error {
	r := results{Commit: commit}
	files, err := sc.fillPages(r.render)
	if err != nil {
		return err
	}
	for _, g := range sc {
		for path, source := range g.plots {
			files[path], err = r.plot(source)
			if err != nil {
				return err
			}
		}
	}

	for path, text := range files {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			return err
		}
		log.Printf("wrote %s", path)
	}
	return nil
}

// checkMarkers fails unless each block has its place.
func (sc scope) checkMarkers() error {
	_, err := sc.fillPages(func(string) (string, error) { return "", nil })
	return err
}

// fillPages returns the text of each page with new blocks.
func (sc scope) fillPages(render func(block string) (string, error)) (map[string]string, error) {
	files := map[string]string{}
	for path, blocks := range sc.pages() {
		page, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		files[path] = string(page)

		for _, name := range blocks {
			block, err := render(name)
			if err != nil {
				return nil, err
			}
			files[path], err = replaceBlock(files[path], name, block)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", path, err)
			}
		}
	}
	return files, nil
}

func replaceBlock(page, name, block string) (string, error) {
	marker := markerPrefix + name + " -->"
	before, rest, _ := strings.Cut(page, marker)
	old, after, ends := strings.Cut(rest, endMarker)

	closed := ends && !strings.Contains(old, markerPrefix)
	if !closed || strings.Count(page, marker) != 1 {
		return "", fmt.Errorf("the page must have exactly one %s, followed by %s", marker, endMarker)
	}
	return before + marker + "\n\n" + block + "\n" + endMarker + after, nil
}
