package measure

import (
	"cmp"
	"fmt"
	"html"
	"math"
	"slices"
	"strings"
	"unicode/utf8"
)

// These sizes of a grid of panels are in pixels.
const (
	panelWidth   = 360
	panelLeft    = 62  // margin for the vertical axis
	panelRight   = 18  // margin before the next panel
	panelHeight  = 180 // of the area in which points are drawn
	panelColumns = 3
	lineHeight   = 18
	seriesOffset = 5 // horizontal distance between the points of two series, which keeps equal values visible

	// panelTitleWidth leaves room for the bold letters of a title, which are a fifth wider than wrap assumes.
	panelTitleWidth = (panelWidth - panelLeft) * 5 / 6
)

// A Grid is a plot of several panels that share their horizontal axis and their legend.
type Grid struct {
	Title string
	Note  string // printed below the panels
	// XLabel names the horizontal axis, on which the Ticks are evenly spaced. Connected joins the points
	// of each series, which suits ticks that have an order.
	XLabel    string
	Ticks     []string
	Connected bool

	Legend []Legend
	// Panels fill rows of Columns panels. The default is 3. Panels with equal axes have the same scale.
	Panels  []Panel
	Columns int
}

// A Legend describes a series of points.
type Legend struct {
	Name   string
	Colour int  // zero-based index into the palette
	Hollow bool // draws rings and dashed lines
}

// A Panel is one chart of a Grid.
type Panel struct {
	Title string
	Y     Axis
	// Points is indexed like Grid.Legend and then like Grid.Ticks. A missing point has the median NaN.
	Points [][]Interval
}

// SVG renders the grid, which must have a panel and a tick.
func (g *Grid) SVG() []byte {
	columns := g.columns()
	rows := (len(g.Panels) + columns - 1) / columns
	width := max(columns, 2) * panelWidth

	var b strings.Builder
	top := g.drawLegend(&b, width)

	above, rowHeight := g.rowHeight()
	for i := range g.Panels {
		fmt.Fprintf(&b, `<g transform="translate(%d %d)">`, i%columns*panelWidth, top+i/columns*rowHeight+above)
		g.drawPanel(&b, &g.Panels[i])
		b.WriteString("</g>")
	}

	height := top + rows*rowHeight
	for _, line := range wrap(g.Note, width) {
		height += lineHeight
		fmt.Fprintf(&b, `<text class="faint" x="8" y="%d">%s</text>`, height, html.EscapeString(line))
	}

	var head strings.Builder
	open(&head, g.Title, "", width, height+lineHeight/2)
	return []byte(head.String() + b.String() + "</svg>\n")
}

func (g *Grid) columns() int { return min(cmp.Or(g.Columns, panelColumns), len(g.Panels)) }

// rowHeight returns the height of the panels' titles, and that of whole panels.
func (g *Grid) rowHeight() (titles, whole int) {
	lines := 0
	for _, p := range g.Panels {
		lines = max(lines, len(wrap(p.Title, panelTitleWidth)))
	}
	titles = (lines + 1) * lineHeight
	return titles, titles + panelHeight + g.tickHeight() + 2*lineHeight
}

// drawLegend returns the lower edge of the legend.
func (g *Grid) drawLegend(b *strings.Builder, width int) (bottom int) {
	const margin, gap = 16, 36

	x := margin
	y := plotTop
	for _, l := range g.Legend {
		if x > margin && x+textWidth(l.Name)+gap > width {
			x = margin
			y += lineHeight
		}

		l.drawPoint(b, float64(x), float64(y), l.Name)
		fmt.Fprintf(b, `<text x="%d" y="%d">%s</text>`, x+10, y+4, html.EscapeString(l.Name))
		x += textWidth(l.Name) + gap
	}
	return y + lineHeight/2
}

// drawPanel draws a panel whose area for points begins at the height 0.
func (g *Grid) drawPanel(b *strings.Builder, p *Panel) {
	const right = panelWidth - panelRight

	title := wrap(p.Title, panelTitleWidth)
	for i, line := range title {
		fmt.Fprintf(b, `<text x="%d" y="%d" font-weight="600">%s</text>`,
			panelLeft, (i-len(title))*lineHeight+6, html.EscapeString(line))
	}

	y := g.scale(p.Y)
	if len(y.ticks) == 0 {
		fmt.Fprintf(b, `<text class="faint" x="%d" y="%d" text-anchor="middle">no values</text>`,
			(panelLeft+right)/2, panelHeight/2)
	}
	for _, t := range y.ticks {
		fmt.Fprintf(b, `<path class="grid" d="M%d %.1fH%d"/>`, panelLeft, y.at(t), right)
		fmt.Fprintf(b, `<text class="faint" x="%d" y="%.1f" text-anchor="end">%s</text>`,
			panelLeft-6, y.at(t)+4, Format(t))
	}
	fmt.Fprintf(b, `<text transform="translate(13 %d) rotate(-90)" text-anchor="middle">%s</text>`,
		panelHeight/2, html.EscapeString(p.Y.Label))
	if p.Y.MarkText != "" {
		mark := y.at(p.Y.Mark)
		fmt.Fprintf(b, `<path class="mark" d="M%d %.1fH%d"/>`, panelLeft, mark, right)
		fmt.Fprintf(b, `<text x="%d" y="%.1f">%s</text>`, panelLeft+2, mark-4, html.EscapeString(p.Y.MarkText))
	}

	g.drawTicks(b)
	for series, points := range p.Points {
		g.drawSeries(b, series, points, y)
	}
}

// scale returns a vertical axis that covers the points of all panels with the given axis. If any reaches infinity,
// that has its own tick at the top.
func (g *Grid) scale(y Axis) *axis {
	var all Values
	for _, p := range g.Panels {
		for _, point := range slices.Concat(p.Points...) {
			if p.Y == y {
				all = append(all, point.Lo, point.Median, point.Hi)
			}
		}
	}

	low := math.Inf(1)
	high := math.Inf(-1)
	for _, x := range all.Finite() {
		low = min(low, x)
		high = max(high, x)
	}

	a := newAxis(low, high, y, panelHeight, 0)
	if slices.Contains(all, math.Inf(1)) {
		a.to += infinityGap
		a.ticks = append(a.ticks, math.Inf(1))
	}
	return a
}

func (g *Grid) tickSpacing() float64 {
	return float64(panelWidth-panelLeft-panelRight) / float64(len(g.Ticks))
}

func (g *Grid) tickAt(i int) float64 { return panelLeft + (float64(i)+0.5)*g.tickSpacing() }

// tickLines breaks the label of a tick into lines that fit between its neighbors, unless a word is too wide.
func (g *Grid) tickLines(tick string) (lines []string, fits bool) {
	room := int(0.7 * g.tickSpacing())
	lines = wrap(tick, room)
	return lines, !slices.ContainsFunc(lines, func(line string) bool { return textWidth(line) > room })
}

// slantsTicks reports whether the ticks' labels must be slanted to fit.
func (g *Grid) slantsTicks() bool {
	return slices.ContainsFunc(g.Ticks, func(tick string) bool {
		_, fits := g.tickLines(tick)
		return !fits
	})
}

// tickHeight returns the height of the ticks' labels.
func (g *Grid) tickHeight() int {
	widest := 0
	mostLines := 1
	for _, t := range g.Ticks {
		lines, _ := g.tickLines(t)
		mostLines = max(mostLines, len(lines))
		widest = max(widest, textWidth(t))
	}

	if g.slantsTicks() {
		return lineHeight + widest*4/5
	}
	return mostLines * lineHeight
}

func (g *Grid) drawTicks(b *strings.Builder) {
	const upright = `<text class="faint" transform="translate(%.1f %d)" text-anchor="middle">%s</text>`
	const slanted = `<text class="faint" transform="translate(%.1f %d) rotate(-55)" text-anchor="end">%s</text>`
	slants := g.slantsTicks()

	// Even slanted labels need a line's height, so a crowded axis omits some.
	stride := int(math.Ceil(lineHeight / g.tickSpacing()))
	for i := 0; i < len(g.Ticks); i += stride {
		if slants {
			fmt.Fprintf(b, slanted, g.tickAt(i), panelHeight+lineHeight, html.EscapeString(g.Ticks[i]))
			continue
		}
		lines, _ := g.tickLines(g.Ticks[i])
		for k, line := range lines {
			fmt.Fprintf(b, upright, g.tickAt(i), panelHeight+(k+1)*lineHeight, html.EscapeString(line))
		}
	}

	fmt.Fprintf(b, `<text x="%d" y="%d" text-anchor="middle">%s</text>`,
		(panelLeft+panelWidth-panelRight)/2, panelHeight+g.tickHeight()+lineHeight, html.EscapeString(g.XLabel))
}

func (g *Grid) drawSeries(b *strings.Builder, series int, points []Interval, y *axis) {
	l := g.Legend[series]
	offset := (float64(series) - float64(len(g.Legend)-1)/2) * min(seriesOffset, g.tickSpacing()/float64(len(g.Legend)+1))
	style := fmt.Sprintf(`class="line s%d"`, l.Colour%Colours)
	pattern := ""
	if l.Hollow {
		pattern = dash(2)
	}

	for i, p := range points {
		if math.IsNaN(p.Median) {
			continue
		}

		x := g.tickAt(i) + offset
		hasPrevious := i > 0 && finite(points[i-1].Median)
		if g.Connected && hasPrevious && finite(p.Median) {
			fmt.Fprintf(b, `<path %s%s d="M%.1f %.1fL%.1f %.1f"/>`,
				style, pattern, x-g.tickSpacing(), y.at(points[i-1].Median), x, y.at(p.Median))
		}
		fmt.Fprintf(b, `<path %s d="M%.1f %.1fV%.1f"/>`, style, x, y.at(p.Lo), y.at(p.Hi))
		if math.IsInf(p.Hi, 1) {
			fmt.Fprintf(b, `<path %s d="M%.1f %.1fv-16m-4 6l4-6l4 6"/>`, style, x, y.at(p.Hi)+20) // an arrow
		}
		l.drawPoint(b, x, y.at(p.Median), fmt.Sprintf("%s at %s: %s", l.Name, g.Ticks[i], Format(p.Median)))
	}
}

func (l Legend) drawPoint(b *strings.Builder, x, y float64, tooltip string) {
	shape := fmt.Sprintf(`class="f%d" r="3.5"`, l.Colour%Colours)
	if l.Hollow {
		shape = fmt.Sprintf(`class="line s%d" r="5"`, l.Colour%Colours)
	}
	fmt.Fprintf(b, `<circle %s cx="%.1f" cy="%.1f"><title>%s</title></circle>`, shape, x, y, html.EscapeString(tooltip))
}

func textWidth(text string) int { return int(float64(utf8.RuneCountInString(text)) * plotLetter) }

// wrap breaks text into lines of at most the given width, unless a word is wider.
func wrap(text string, width int) (lines []string) {
	for word := range strings.FieldsSeq(text) {
		last := len(lines) - 1
		if last >= 0 && textWidth(lines[last]+" "+word) <= width {
			lines[last] += " " + word
		} else {
			lines = append(lines, word)
		}
	}
	return lines
}
