package measure

import (
	"fmt"
	"html"
	"strings"
)

// These sizes of a diagram of lanes are in pixels.
const (
	lanesWidth  = panelColumns * panelWidth // the least width
	lanesLeft   = 84                        // margin for the times
	laneWidth   = 140                       // the least width
	narrowLane  = 96                        // the least width on a small screen
	laneSpace   = 4
	lanePad     = 5 // around the text of a cell
	lanesMargin = 8
)

// Lanes is a diagram in which time runs downward, in rows that are not to scale. Each lane is shaded in the
// color of its state.
type Lanes struct {
	Title string
	Note  string // printed below the charts
	// States explains the colors.
	States []Legend
	// Names holds the heading of each lane.
	Names  []string
	Charts []LaneChart
}

// A LaneChart is one sequence of events in the lanes.
type LaneChart struct {
	Title string
	Rows  []LaneRow
}

// A LaneRow has either a cell for each lane, or a text that spans them all.
type LaneRow struct {
	Time  string
	Cells []LaneCell
	Text  string
}

// A LaneCell is the part of a lane in one row.
type LaneCell struct {
	// State is an index into Lanes.States.
	State int
	Texts []string
}

// SVG renders the diagram, which must have a lane.
func (l *Lanes) SVG() []byte { return l.draw(max(lanesWidth, l.width(laneWidth))) }

// width returns the width of the diagram, given that of a lane.
func (l *Lanes) width(lane int) int { return lanesLeft + len(l.Names)*lane + lanesMargin }

func (l *Lanes) draw(width int) []byte {
	d := lanesDrawing{Lanes: l, width: width}
	d.drawLegend()
	for _, chart := range l.Charts {
		d.drawChart(chart)
	}

	d.y += lineHeight / 2
	d.drawText(`class="faint"`, lanesMargin, d.width-2*lanesMargin, l.Note)

	var head strings.Builder
	open(&head, l.Title, "", d.width, d.y+lineHeight/2)
	return []byte(head.String() + d.body.String() + "</svg>\n")
}

// A lanesDrawing is a diagram that is being rendered from the top down.
type lanesDrawing struct {
	*Lanes
	width int
	body  strings.Builder
	y     int // lower edge of what has been drawn
}

// lane returns the left edge and the width of a lane.
func (d *lanesDrawing) lane(i int) (x, width int) {
	spacing := (d.width - lanesLeft - lanesMargin) / len(d.Names)
	return lanesLeft + i*spacing, spacing - laneSpace
}

func (d *lanesDrawing) shade(state, x, y, width, height int) {
	fmt.Fprintf(&d.body, `<rect class="f%d" opacity=".3" shape-rendering="crispEdges" `, d.States[state].Colour%Colours)
	fmt.Fprintf(&d.body, `x="%d" y="%d" width="%d" height="%d"/>`, x, y, width, height)
}

func (d *lanesDrawing) print(attributes string, x, y int, text string) {
	fmt.Fprintf(&d.body, "<text %s x=\"%d\" y=\"%d\">%s</text>\n", attributes, x, y, html.EscapeString(text))
}

// drawText adds a paragraph.
func (d *lanesDrawing) drawText(attributes string, x, width int, text string) {
	for _, line := range wrap(text, width) {
		d.y += lineHeight
		d.print(attributes, x, d.y, line)
	}
}

func (d *lanesDrawing) drawLegend() {
	const swatch = 14

	x := lanesMargin
	d.y = plotTop + lanePad
	for i, state := range d.States {
		if x+swatch+lanePad+textWidth(state.Name) > d.width {
			x = lanesMargin
			d.y += lineHeight
		}
		d.shade(i, x, d.y-swatch+2, swatch, swatch)
		d.print("", x+swatch+lanePad, d.y, state.Name)
		x += textWidth(state.Name) + 3*swatch
	}
}

func (d *lanesDrawing) drawChart(chart LaneChart) {
	const bold = `font-weight="600"`

	d.y += lineHeight
	d.drawText(bold, lanesMargin, d.width*9/10, chart.Title)

	d.y += lineHeight + lanePad
	for i, name := range d.Names {
		x, width := d.lane(i)
		d.print(bold+` text-anchor="middle"`, x+width/2, d.y, name)
	}
	d.y += lanePad

	for _, row := range chart.Rows {
		fmt.Fprintf(&d.body, `<path class="grid" d="M%d %dH%d"/>`, lanesMargin, d.y, d.width-lanesMargin)
		d.print(`class="faint" text-anchor="end"`, lanesLeft-lanesMargin, d.y+lineHeight, row.Time)
		if row.Cells != nil {
			d.drawCells(row.Cells)
			continue
		}
		d.drawText(`font-style="italic"`, lanesLeft+lanePad, d.width-lanesLeft-2*lanesMargin, row.Text)
		d.y += 2 * lanePad
	}
}

func (d *lanesDrawing) drawCells(cells []LaneCell) {
	_, width := d.lane(0)

	lines := make([][]string, len(cells))
	most := 1
	for i, cell := range cells {
		for _, text := range cell.Texts {
			lines[i] = append(lines[i], wrap(text, width+laneSpace)...)
		}
		most = max(most, len(lines[i]))
	}
	height := most*lineHeight + 2*lanePad

	for i, cell := range cells {
		x, _ := d.lane(i)
		d.shade(cell.State, x, d.y, width, height)
		for k, line := range lines[i] {
			d.print(`font-size="12"`, x+lanePad, d.y+(k+1)*lineHeight, line)
		}
	}
	d.y += height
}
