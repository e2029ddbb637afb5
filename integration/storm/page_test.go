//go:build e2e

package storm

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/browser"
)

// layoutFaults is a script that lists what makes the page hard to read.
const layoutFaults = `(() => {
	const faults = [], box = e => e.getBoundingClientRect()
	if (document.documentElement.scrollWidth > innerWidth) faults.push("the page is too wide")
	for (const e of document.querySelectorAll("table, pre, figure")) {
		if (box(e).right > innerWidth || e.scrollWidth > e.clientWidth + 1) faults.push("too wide: " + e.textContent)
	}
	for (const svg of document.querySelectorAll("svg")) {
		for (const text of svg.querySelectorAll("text")) {
			if (box(text).right > box(svg).right || box(text).top < box(svg).top) faults.push("cut: " + text.textContent)
			const size = parseFloat(getComputedStyle(text).fontSize) * box(svg).width / svg.viewBox.baseVal.width
			if (size > 0 && size < 9.5) faults.push("text of " + size.toFixed(1) + " pixels")
		}
	}
	for (const legend of document.querySelectorAll(".legend")) {
		const colours = [...legend.querySelectorAll("circle")].map(c => getComputedStyle(c).fill)
		if (new Set(colours).size < colours.length) faults.push("two series have one color")
	}
	for (const a of document.querySelectorAll("g > text.faint[transform]")) {
		const b = a.nextElementSibling, slanted = a.getAttribute("transform").includes("rotate")
		if (!b.matches(".faint") || a.getCTM().e == b.getCTM().e) continue
		const distance = (b.getCTM().e - a.getCTM().e) / Math.hypot(a.getCTM().a, a.getCTM().b)
		const needed = slanted ? a.getBBox().height : (a.getBBox().width + b.getBBox().width) / 2 + 4
		if (distance < needed) faults.push("ticks run together: " + a.textContent)
	}
	return [...new Set(faults)]
})()`

func TestPageIsReadableOnPhonesPaperAndScreens(t *testing.T) {
	var skews []string
	for i := range 30 {
		skews = append(skews, fmt.Sprint(i))
	}

	page := browser.Start(t)
	for name, matrix := range map[string]string{
		"series": "rtt: [80ms, 2ms, auto, 10ms, 20ms, 30ms, 50ms, 5ms], loss: [0, 1e-5, 0.001, 0.01, 0.02, 0.05, 0.1, 0.2]",
		"ticks":  "transport: [stock, dv], skew: [" + strings.Join(skews, ", ") + "]",
		"labels": "transport: [stock, dv-no-retransmission], members: [3, 5], suspect_after: [auto, 400ms], " +
			"delivery: [direct, ordered], checkquorum: [true, false]",
	} {
		s := mustParse(t, fmt.Sprintf(`
name: %s
matrix: {%s}
timeline: [{at: 100ms, fault: kill, target: leader}]
workload: {rate: 5}
warm_up: 200ms
duration: 400ms
seeds: {count: 2}
expect: [time_to_leader.max < 1ms]
`, strings.Repeat("name", 16), matrix))

		dir := t.TempDir()
		if err := s.Create(dir, Shard{}); err != nil {
			t.Fatal(err)
		}
		sum := summarize(t, s, dir, Selection{Seeds: 1}, s.Simulate)
		if err := sum.Report(); err != nil {
			t.Fatal(err)
		}

		page.Navigate("file://" + filepath.Join(dir, ReportFile))
		if name == "ticks" {
			page.CheckLayout("storm") // The other pages are so long that their screenshots take seconds.
		}

		const a4 = 700 // pixels between the margins
		for _, width := range []int{390, a4, 1280} {
			var faults []string
			page.Viewport(width, 800)
			page.Eval(layoutFaults, &faults)
			for _, fault := range faults {
				t.Errorf("%s at %d pixels: %.200s", name, width, fault)
			}
		}

		var text string
		page.Eval("document.body.textContent", &text)
		wanted := []string{
			fmt.Sprintf("Incomplete: %d of %d simulated trials", len(s.Cells), s.Trials()),
			"but not all trials have run", "ops.p50 (1/s)", "results.csv", "kill leader at m", sum.Verdicts[0].Replay,
		}
		if name == "series" {
			wanted = append(wanted, "auto2ms5ms10ms20ms30ms50ms80ms")
		}
		for _, want := range wanted {
			if !strings.Contains(text, want) {
				t.Errorf("%s: the page lacks %q", name, want)
			}
		}
	}
}
