package measure

import (
	"fmt"
	"html"
	"math"
	"strings"
)

const (
	timelineWidth  = 1100
	timelineHeight = 340
	timelineRight  = 130 // right margin, which holds the legend
	// timelineDot is the size of a point in pixels. Only one of several overlapping points is
	// drawn.
	timelineDot = 2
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
// shaded in the background.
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
	open(&b, title, "", timelineWidth, timelineHeight)
	for _, t := range up.ticks {
		fmt.Fprintf(&b, `<path class="grid" d="M%d %.1fH%d"/><text class="faint" x="%d" y="%.1f" text-anchor="end">%s</text>`, plotLeft, up.at(t), right, plotLeft-8, up.at(t)+4, Format(t))
	}
	across.draw(&b, plotTop, bottom)
	fmt.Fprintf(&b, `<text class="faint" transform="translate(16 %d) rotate(-90)" text-anchor="middle">%s</text>`, (bottom+plotTop)/2, html.EscapeString(y.Label))
	for _, band := range bands {
		x, name := across.at(band.From), html.EscapeString(band.Name)
		width := max(across.at(band.To)-x, 1)
		fmt.Fprintf(&b, `<rect class="f6" opacity=".16" x="%.1f" y="%d" width="%.1f" height="%d"><title>%s</title></rect>`, x, plotTop, width, bottom-plotTop, name)
		if width > 1.5*plotLetter {
			fmt.Fprintf(&b, `<text class="faint" font-size="11" transform="translate(%.1f %d) rotate(-90)" text-anchor="end">%s</text>`, x+width-3, plotTop+4, name)
		}
	}
	for i, s := range series {
		s.draw(&b, across, up)
		ly := plotTop + 10 + 20*i
		fmt.Fprintf(&b, `<circle class="f%d" cx="%d" cy="%d" r="4"/><text x="%d" y="%d">%s</text>`, s.Colour%colours, right+20, ly, right+32, ly+4, html.EscapeString(s.Name))
	}
	b.WriteString("</svg>\n")
	return []byte(b.String())
}

func (s *Series) draw(b *strings.Builder, across, up *axis) {
	fmt.Fprintf(b, `<path class="line s%d" stroke-linecap="round" stroke-linejoin="round" d="`, s.Colour%colours)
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
