package measure

import (
	"cmp"
	"fmt"
	"html"
	"math"
	"slices"
	"strings"
)

const (
	timelineWidth  = 1100
	timelineHeight = 340
	timelineRight  = 130 // right margin, which holds the legend
	// timelineDot is the size of a point in pixels. Only one of several overlapping points is
	// drawn.
	timelineDot = 2
	// laneHeight is the height in pixels of each row of bars below a plot, and laneGap the space between bars.
	laneHeight = 18
	laneGap    = 3
)

// A Point is a value at a time in seconds.
type Point struct{ Time, Value float64 }

// A Series is a named time series.
type Series struct {
	Name   string
	Colour int // zero-based index into the palette
	Points []Point
	// Joined connects the points with a line.
	Joined bool
}

// A Band is a highlighted time interval, in seconds.
type Band struct {
	Name     string
	From, To float64
}

// Course returns an SVG plot of time series from 0 to the given number of seconds, with the bands
// shaded in the background. If bands overlap, each also gets a bar with its name below the plot.
func Course(title string, seconds float64, y Axis, series []Series, bands []Band) []byte {
	low, high := math.Inf(1), math.Inf(-1)
	for _, s := range series {
		for _, p := range s.Points {
			low, high = min(low, p.Value), max(high, p.Value)
		}
	}
	const bottom, right = timelineHeight - plotBottom, timelineWidth - timelineRight
	across, up := newAxis(0, seconds, Axis{Label: "seconds"}, plotLeft, right), newAxis(low, high, y, bottom, plotTop)
	var b strings.Builder
	var bars []bar
	height := timelineHeight
	if overlap(bands) {
		var lanes int
		bars, lanes = arrange(bands, across)
		height += lanes * laneHeight
	}
	open(&b, title, "", timelineWidth, height)
	for _, bar := range bars {
		bar.draw(&b)
	}
	for _, t := range up.ticks {
		fmt.Fprintf(&b, `<path class="grid" d="M%d %.1fH%d"/><text class="faint" x="%d" y="%.1f" text-anchor="end">%s</text>`,
			plotLeft, up.at(t), right, plotLeft-8, up.at(t)+4, Format(t))
	}
	across.draw(&b, plotTop, bottom)
	fmt.Fprintf(&b, `<text class="faint" transform="translate(16 %d) rotate(-90)" text-anchor="middle">%s</text>`,
		(bottom+plotTop)/2, html.EscapeString(y.Label))
	for _, band := range bands {
		x, name := across.at(band.From), html.EscapeString(band.Name)
		width := max(across.at(band.To)-x, 1)
		fmt.Fprintf(&b, `<rect class="f6" opacity=".16" x="%.1f" y="%d" width="%.1f" height="%d"><title>%s</title></rect>`,
			x, plotTop, width, bottom-plotTop, name)
		if bars == nil && width > 1.5*plotLetter {
			fmt.Fprintf(&b, `<text class="faint" font-size="11" transform="translate(%.1f %d) rotate(-90)" text-anchor="end">%s</text>`,
				x+width-3, plotTop+4, name)
		}
	}
	for i, s := range series {
		s.draw(&b, across, up)
		ly := plotTop + 10 + 20*i
		fmt.Fprintf(&b, `<circle class="f%d" cx="%d" cy="%d" r="4"/><text x="%d" y="%d">%s</text>`,
			s.Colour%Colours, right+20, ly, right+32, ly+4, html.EscapeString(s.Name))
	}
	b.WriteString("</svg>\n")
	return []byte(b.String())
}

func overlap(bands []Band) bool {
	for i, a := range bands {
		if slices.ContainsFunc(bands[:i], func(b Band) bool { return a.From < b.To && b.From < a.To }) {
			return true
		}
	}
	return false
}

// A bar shows a band in a lane below the plot. x and width are in pixels.
type bar struct {
	name     string
	lane     int
	x, width float64
}

// arrange puts the bands into as few lanes as possible, so that neither their bars nor their names overlap.
func arrange(bands []Band, across *axis) (bars []bar, lanes int) {
	byStart := func(a, b Band) int { return cmp.Compare(a.From, b.From) }

	var freeFrom []float64 // for each lane
	for _, band := range slices.SortedStableFunc(slices.Values(bands), byStart) {
		x := across.at(band.From)
		width := max(across.at(band.To)-x, 1)

		lane := slices.IndexFunc(freeFrom, func(free float64) bool { return free <= x })
		if lane < 0 {
			lane = len(freeFrom)
			freeFrom = append(freeFrom, 0)
		}
		freeFrom[lane] = x + max(width, plotLetter*float64(len(band.Name))) + laneGap

		bars = append(bars, bar{name: band.Name, lane: lane, x: x, width: width})
	}
	return bars, len(freeFrom)
}

func (r bar) draw(b *strings.Builder) {
	const height = laneHeight - laneGap
	y := timelineHeight + r.lane*laneHeight

	fmt.Fprintf(b, `<rect class="f6" opacity=".3" x="%.1f" y="%d" width="%.1f" height="%d"/>`, r.x, y, r.width, height)
	fmt.Fprintf(b, `<text font-size="11" x="%.1f" y="%d">%s</text>`,
		r.x+laneGap, y+height-laneGap, html.EscapeString(r.name))
}

func (s *Series) draw(b *strings.Builder, across, up *axis) {
	fmt.Fprintf(b, `<path class="line s%d" stroke-linecap="round" stroke-linejoin="round" d="`, s.Colour%Colours)
	drawn := map[[2]int]bool{}
	for i, p := range s.Points {
		x, y := across.at(p.Time), up.at(p.Value)
		switch place := [2]int{int(x / timelineDot), int(y / timelineDot)}; {
		case s.Joined && i > 0:
			fmt.Fprintf(b, "L%.1f %.1f", x, y)
		case !drawn[place]:
			drawn[place] = true
			fmt.Fprintf(b, "M%.1f %.1fh.5", x, y)
		}
	}
	b.WriteString(`"/>`)
}
