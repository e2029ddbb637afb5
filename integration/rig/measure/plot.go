package measure

import (
	"errors"
	"fmt"
	"html"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"
)

// Plots are self-contained SVG files that adapt to light and dark themes. Colors are CSS classes,
// which the embedded style sheet defines for both themes. A plotting library such as gonum/plot
// would add fonts and other formats to the binary, and could not follow the reader's theme.

// plotStyle uses a palette that is safe for red-green color blindness (Okabe and Ito, Color
// Universal Design, 2008), with darker shades for the light theme and lighter ones for the dark
// theme.
const plotStyle = `
svg{font:13px system-ui,sans-serif;background:#fff}
text{fill:#222}.faint{fill:#666}.axis{stroke:#888;fill:none}.grid{stroke:#e4e4e4;fill:none}.mark{stroke:#222;stroke-dasharray:5 4;fill:none}
.line{fill:none;stroke-width:2}.whisker{stroke:#222;fill:none}
.s0{stroke:#0072b2}.s1{stroke:#d55e00}.s2{stroke:#009e73}.s3{stroke:#b0558a}.s4{stroke:#a87900}.s5{stroke:#3d8fc4}.s6{stroke:#555}
.f0{fill:#0072b2}.f1{fill:#d55e00}.f2{fill:#009e73}.f3{fill:#b0558a}.f4{fill:#a87900}.f5{fill:#3d8fc4}.f6{fill:#555}
@media (prefers-color-scheme:dark){
svg{background:#14171a}text{fill:#e6e6e6}.faint{fill:#a0a0a0}.axis{stroke:#8a8a8a}.grid{stroke:#2b3036}.mark,.whisker{stroke:#e6e6e6}
.s0{stroke:#56b4e9}.s1{stroke:#ff8c42}.s2{stroke:#3ecf9e}.s3{stroke:#e39ac3}.s4{stroke:#e6c14d}.s5{stroke:#9fd3f3}.s6{stroke:#bbb}
.f0{fill:#56b4e9}.f1{fill:#ff8c42}.f2{fill:#3ecf9e}.f3{fill:#e39ac3}.f4{fill:#e6c14d}.f5{fill:#9fd3f3}.f6{fill:#bbb}}
@media print{svg{background:#fff}text{fill:#000}.grid{stroke:#ddd}}`

const (
	plotWidth   = 760
	plotHeight  = 380
	plotLeft    = 64
	plotRight   = 190 // right margin, which holds the legend
	plotTop     = 44
	plotBottom  = 52
	plotLetter  = 7.4 // width of a wide character
	barHeight   = 16
	barGap      = 12  // vertical space between groups
	barSpace    = 440 // width of the bar area
	barValue    = 215 // width reserved for the value next to a bar
	infinityGap = 40  // between the last finite tick of an axis and that of infinity
)

// Colours is the number of colors in the palette.
const Colours = 7

// A Curve is a distribution in a plot.
type Curve struct {
	Name   string
	Colour int // zero-based index into the palette
	Values Values
}

// An Axis describes a plot axis. Its Label should include the unit.
type Axis struct {
	Label       string
	Logarithmic bool
	// Whole restricts the ticks to integers.
	Whole bool
	// Mark is the position of a reference line that is labeled with MarkText. No line is drawn if
	// MarkText is empty.
	Mark     float64
	MarkText string
}

// Distributions returns an SVG plot of the cumulative distribution function of each curve. A curve with
// infinite values ends below 1.
func Distributions(title string, x Axis, curves []Curve) []byte {
	low, high := math.Inf(1), math.Inf(-1)
	for _, c := range curves {
		for _, v := range c.Values.Finite() {
			low, high = min(low, v), max(high, v)
		}
	}
	a := newAxis(low, high, x, plotLeft, plotWidth-plotRight)
	y := func(share float64) float64 { return plotHeight - plotBottom - share*(plotHeight-plotBottom-plotTop) }
	var b strings.Builder
	open(&b, title, "", plotWidth, plotHeight)
	for _, share := range []float64{0, 0.25, 0.5, 0.75, 1} {
		fmt.Fprintf(&b, `<path class="grid" d="M%d %.1fH%d"/><text class="faint" x="%d" y="%.1f" text-anchor="end">%g</text>`,
			plotLeft, y(share), plotWidth-plotRight, plotLeft-8, y(share)+4, share)
	}
	a.draw(&b, plotTop, plotHeight-plotBottom)
	fmt.Fprintf(&b, `<text class="faint" transform="translate(16 %d) rotate(-90)" text-anchor="middle">share of trials</text>`,
		(plotHeight-plotBottom+plotTop)/2)
	for i, c := range curves {
		sorted := slices.Sorted(slices.Values(c.Values.Finite()))
		fmt.Fprintf(&b, `<path class="line s%d"%s d="M%.1f %.1f`, c.Colour%Colours, dash(i), a.at(slices.Min(c.Values)), y(0))
		for k, last := range sorted {
			// Values that map to the same position are drawn as one step.
			if k+1 == len(sorted) || math.Round(10*a.at(last)) != math.Round(10*a.at(sorted[k+1])) {
				fmt.Fprintf(&b, `H%.1fV%.1f`, a.at(last), y(float64(k+1)/float64(len(c.Values))))
			}
		}
		fmt.Fprintf(&b, `H%d"/>`, plotWidth-plotRight)
		ly := plotTop + 10 + 20*i
		fmt.Fprintf(&b, `<path class="line s%d"%s d="M%d %dh22"/><text x="%d" y="%d">%s</text>`,
			c.Colour%Colours, dash(i), plotWidth-plotRight+14, ly, plotWidth-plotRight+42, ly+4,
			html.EscapeString(c.Name))
	}
	b.WriteString("</svg>\n")
	return []byte(b.String())
}

// dash returns the dash pattern of the i'th curve, so that overlapping curves remain visible.
func dash(i int) string {
	if i == 0 {
		return ""
	}
	return fmt.Sprintf(` stroke-dasharray="%s"`, [...]string{"9 4", "3 3", "9 3 3 3"}[(i-1)%3])
}

// A Bar is a median with its confidence interval.
type Bar struct {
	Name   string
	Colour int // zero-based index into the palette
	Interval
}

// A BarGroup is a set of bars that are compared with each other.
type BarGroup struct {
	Name string
	Bars []Bar
}

// Bars returns an SVG bar chart of medians with their confidence intervals. note is printed
// below the chart.
func Bars(title, note string, x Axis, groups []BarGroup) []byte {
	height, low, high, label := plotTop+plotBottom, math.Inf(1), math.Inf(-1), 0
	for _, g := range groups {
		height += barGap + barHeight*len(g.Bars)
		for _, r := range g.Bars {
			low, high = min(low, r.Lo), max(high, r.Hi)
			label = max(label, utf8.RuneCountInString(g.Name)+utf8.RuneCountInString(r.Name)+2)
		}
	}
	left := 16 + int(float64(label)*plotLetter)
	width := left + barSpace + barValue
	for _, text := range []string{title, note} {
		width = max(width, 16+int(float64(utf8.RuneCountInString(text))*1.2*plotLetter))
	}
	x.Logarithmic = low > 0 && high/low > 20
	a := newAxis(low, high, x, left, left+barSpace)
	var b strings.Builder
	open(&b, title, note, width, height)
	bottom := height - plotBottom
	a.draw(&b, plotTop, bottom)
	y := plotTop + barGap/2
	for _, g := range groups {
		if g.Name != "" {
			fmt.Fprintf(&b, `<text x="8" y="%d" font-weight="600">%s</text>`, y+12, html.EscapeString(g.Name))
		}
		for _, r := range g.Bars {
			from, to := a.at(a.low), a.at(r.Median)
			fmt.Fprintf(&b, `<text class="faint" x="%d" y="%d" text-anchor="end">%s</text>`, left-8, y+12, html.EscapeString(r.Name))
			fmt.Fprintf(&b, `<rect class="f%d" x="%.1f" y="%d" width="%.1f" height="%d" rx="2"/>`,
				r.Colour%Colours, from, y+2, max(to-from, 1), barHeight-5)
			fmt.Fprintf(&b, `<path class="whisker" d="M%.1f %.1fH%.1f"/>`, a.at(r.Lo), float64(y)+7.5, a.at(r.Hi))
			fmt.Fprintf(&b, `<text class="faint" x="%.1f" y="%d">%s</text>`, a.at(r.Hi)+6, y+12, r.Interval)
			y += barHeight
		}
		y += barGap
	}
	b.WriteString("</svg>\n")
	return []byte(b.String())
}

// open begins an image. If the title needs several lines, it extends the image upward.
func open(b *strings.Builder, title, note string, width, height int) {
	if note != "" {
		height += barHeight
	}

	lines := titleLines(title, width)
	top := -max(len(lines)-1, 0) * lineHeight
	fmt.Fprintf(b, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 %d %d %d" role="img" aria-label="%s">`,
		top, width, height-top, html.EscapeString(title))
	fmt.Fprintf(b, `<style>%s</style>`, plotStyle)
	for i, line := range lines {
		fmt.Fprintf(b, `<text x="8" y="%d" font-size="15" font-weight="600">%s</text>`,
			top+24+i*lineHeight, html.EscapeString(line))
	}
	if note != "" {
		fmt.Fprintf(b, `<text class="faint" x="8" y="%d">%s</text>`, height-8, html.EscapeString(note))
	}
}

// titleLines breaks a title, whose letters are large and bold, into lines. It also breaks a word that is too wide.
func titleLines(title string, width int) (lines []string) {
	const letter = 14 // the width of a wide one

	room := width * 2 / 3
	for _, line := range wrap(title, room) {
		if textWidth(line) <= room {
			lines = append(lines, line)
			continue
		}
		for part := range slices.Chunk([]rune(line), width/letter) {
			lines = append(lines, string(part))
		}
	}
	return lines
}

// axis maps values to pixel coordinates.
type axis struct {
	Axis
	low, high float64
	from, to  float64
	infinity  float64 // the coordinate of +Inf
	ticks     []float64
}

// newAxis returns an axis that covers the range from low to high, and also the reference line at
// x.Mark.
func newAxis(low, high float64, x Axis, from, to int) *axis {
	least := 0.0 // minimum distance between ticks
	if x.Whole {
		least = 1
	}
	if x.MarkText != "" {
		// leave space for values that fall on the reference line
		low, high = min(low, x.Mark), max(high, x.Mark+least)
	}
	a := &axis{Axis: x, from: float64(from), to: float64(to), infinity: float64(to)}
	if low > high { // There are no values, so any ticks would be made up.
		a.Logarithmic = false
		a.high = 1
		return a
	}
	if math.IsInf(low, 0) || math.IsInf(high, 0) {
		low, high = 0, 1
	}
	a.Logarithmic = x.Logarithmic && low > 0
	if a.Logarithmic {
		a.low, a.high = math.Pow(10, math.Floor(math.Log10(low))), math.Pow(10, math.Ceil(math.Log10(high*1.0001)))
		for t := a.low; t <= a.high*1.0001; t *= 10 {
			a.ticks = append(a.ticks, t)
		}
		return a
	}
	low = min(low, 0)
	if high <= low {
		high = low + 1
	}
	step := math.Pow(10, math.Floor(math.Log10(max(high-low, 1e-9)/4)))
	for _, k := range []float64{5, 2} { // pick the largest step that leaves at least four ticks
		if (high-low)/(k*step) >= 4 {
			step *= k
			break
		}
	}
	step = max(step, least)
	a.low = math.Floor(low/step) * step
	for t := a.low; ; t += step {
		a.ticks = append(a.ticks, t)
		if t >= high {
			a.high = t
			return a
		}
	}
}

func (a *axis) at(x float64) float64 {
	if math.IsInf(x, 1) {
		return a.infinity
	}

	share := (x - a.low) / (a.high - a.low)
	if a.Logarithmic {
		share = math.Log(x/a.low) / math.Log(a.high/a.low)
	}
	return a.from + min(max(share, 0), 1)*(a.to-a.from)
}

func (a *axis) draw(b *strings.Builder, top, bottom int) {
	for _, t := range a.ticks {
		fmt.Fprintf(b, `<path class="grid" d="M%.1f %dV%d"/><text class="faint" x="%.1f" y="%d" text-anchor="middle">%s</text>`,
			a.at(t), top, bottom, a.at(t), bottom+18, Format(t))
	}
	fmt.Fprintf(b, `<path class="axis" d="M%.1f %dH%.1f"/><text class="faint" x="%.1f" y="%d" text-anchor="middle">%s</text>`,
		a.from, bottom, a.to, (a.from+a.to)/2, bottom+38, html.EscapeString(a.Label))
	if a.MarkText != "" {
		fmt.Fprintf(b, `<path class="mark" d="M%.1f %dV%d"/><text x="%.1f" y="%d" text-anchor="middle">%s</text>`,
			a.at(a.Mark), top, bottom, a.at(a.Mark), top-4, html.EscapeString(a.MarkText))
	}
}

// SavePlots writes one SVG file to dir for each metric that has ratios, and returns the file names.
// It creates dir if necessary.
func SavePlots(dir string, results []Result) (names []string, err error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, fmt.Errorf("create plot directory: %w", err)
	}
	drawn := map[string]bool{}
	var errs []error
	for _, with := range results {
		for _, m := range with.metrics {
			name := filepath.Join(dir, with.Bench+"-"+m.Name+".svg")
			if _, ok := with.Ratio[m.Name]; !ok || drawn[name] {
				continue
			}
			drawn[name] = true
			if err := os.WriteFile(name, plotOf(m, results), 0o644); err != nil {
				errs = append(errs, fmt.Errorf("write a plot: %w", err))
				continue
			}
			names = append(names, name)
		}
	}
	return names, errors.Join(errs...)
}

func plotOf(m Metric, results []Result) []byte {
	var all BarGroup
	var of Result
	var baselines []string
	for _, r := range results {
		if i, ok := r.Ratio[m.Name]; ok {
			all.Bars, of = append(all.Bars, Bar{r.Name, 0, i}), r
			if !slices.Contains(baselines, r.Systems[1]) {
				baselines = append(baselines, r.Systems[1])
			}
		}
	}
	better := "higher is better"
	if m.Less {
		better = "lower is better"
	}
	label := fmt.Sprintf("ratio, median of %d pairs with its confidence interval; %s", of.Pairs, better)
	title := fmt.Sprintf("%s, %s ÷ %s", m.Title, of.Systems[0], strings.Join(baselines, " or "))
	return Bars(title, "raftdv "+of.Version+"; "+of.Machine,
		Axis{Label: label, Mark: 1, MarkText: "equal"}, []BarGroup{all})
}
