package measure

import (
	"fmt"
	"html"
	"math"
	"strings"
	"unicode/utf8"
)

const (
	gainRowHeight = 34
	// maxGainTicks bounds the intervals between the ticks of an axis, so that their labels do not overlap.
	maxGainTicks = 10
)

// changeColours holds indexes into the palette of plotStyle.
var changeColours = map[Change]int{Better: 0, Worse: 1, Unresolved: 6, NotMeasured: 6}

// triangleTips holds the horizontal extent of the triangle that takes the place of a bar.
var triangleTips = map[Change]int{Better: 2 * barHeight, Worse: -2 * barHeight}

// A GainBar is a row in the plot of [Gains].
type GainBar struct {
	// Name is printed to the left of the bar, and Text and Change to its right.
	Name, Text string
	Change     Change
	// Gain is the result of [Figure.Gain]. With the zero value, a triangle shows a resolved change.
	Gain Interval
}

// Gains returns an SVG plot whose bars begin at "no change". Gains extend to the right and losses to the left, by
// the logarithm of their factor.
func Gains(title, note string, bars []GainBar) []byte {
	nameLetters := 0
	textLetters := 0
	for _, bar := range bars {
		nameLetters = max(nameLetters, utf8.RuneCountInString(bar.Name))
		textLetters = max(textLetters, utf8.RuneCountInString(bar.Text), len(bar.Change))
	}
	left := 16 + int(float64(nameLetters)*plotLetter)
	right := left + barSpace
	width := right + 24 + int(float64(textLetters)*plotLetter)
	width = max(width, 16+int(float64(utf8.RuneCountInString(title))*1.2*plotLetter))
	top := plotTop + barHeight
	bottom := top + gainRowHeight*len(bars)

	var b strings.Builder
	open(&b, title, note, width, bottom+plotBottom-barHeight)
	a := gainAxis(bars, left, right)
	for _, tick := range a.ticks {
		fmt.Fprintf(&b, `<path class="grid" d="M%.1f %dV%d"/>`, a.at(tick), top, bottom)
		fmt.Fprintf(&b, `<text class="faint" x="%.1f" y="%d" text-anchor="middle">%s×</text>`,
			a.at(tick), bottom+18, Format(max(tick, 1/tick)))
	}

	equal := a.at(1)
	fmt.Fprintf(&b, `<path class="axis" d="M%.1f %dV%d"/>`, equal, top-barHeight, bottom)
	fmt.Fprintf(&b, `<text x="%.1f" y="%d" text-anchor="end">← worse</text>`, equal-8, top-4)
	fmt.Fprintf(&b, `<text x="%.1f" y="%d">better →</text>`, equal+8, top-4)

	for i, bar := range bars {
		middle := top + gainRowHeight*i + gainRowHeight/2
		colour := changeColours[bar.Change]
		fmt.Fprintf(&b, `<text x="8" y="%d">%s</text>`, middle+4, html.EscapeString(bar.Name))
		fmt.Fprintf(&b, `<text class="f%d" x="%d" y="%d" font-weight="600">%s</text>`,
			colour, right+16, middle-3, bar.Change)
		fmt.Fprintf(&b, `<text x="%d" y="%d">%s</text>`, right+16, middle+12, html.EscapeString(bar.Text))
		if bar.Gain == (Interval{}) {
			if tip, isResolved := triangleTips[bar.Change]; isResolved {
				fmt.Fprintf(&b, `<path class="f%d" d="M%.1f %dv%dl%d %dz"/>`,
					colour, equal, middle-barHeight/2, barHeight, tip, -barHeight/2)
			}
			continue
		}

		end := a.at(bar.Gain.Median)
		fmt.Fprintf(&b, `<rect class="f%d" x="%.1f" y="%d" width="%.1f" height="%d"/>`,
			colour, min(equal, end), middle-barHeight/2, max(math.Abs(end-equal), 1), barHeight)
		fmt.Fprintf(&b, `<path class="whisker" d="M%.1f %dH%.1f"/>`, a.at(bar.Gain.Lo), middle, a.at(bar.Gain.Hi))
	}
	b.WriteString("</svg>\n")
	return []byte(b.String())
}

// gainAxis returns a logarithmic axis that covers all intervals, and at least one tick on each side of 1.
func gainAxis(bars []GainBar, left, right int) *axis {
	low := 0.5
	high := 2.0
	for _, bar := range bars {
		if bar.Gain != (Interval{}) {
			low = min(low, bar.Gain.Lo)
			high = max(high, bar.Gain.Hi)
		}
	}

	doublingsPerTick := math.Ceil(math.Log2(high/low) / maxGainTicks)
	first := math.Floor(math.Log2(low) / doublingsPerTick)
	last := math.Ceil(math.Log2(high) / doublingsPerTick)

	a := &axis{Axis: Axis{Logarithmic: true}, from: float64(left), to: float64(right)}
	for i := first; i <= last; i++ {
		a.ticks = append(a.ticks, math.Exp2(i*doublingsPerTick))
	}
	a.low = a.ticks[0]
	a.high = a.ticks[len(a.ticks)-1]
	return a
}
