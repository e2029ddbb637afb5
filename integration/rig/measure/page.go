package measure

import (
	"fmt"
	"html"
	"html/template"
	"strings"
)

// An image shrinks with the page, and so does its text. This file renders plots that are rearranged instead.

// PageStyle is the style sheet of a page that includes the HTML of a Grid or of Lanes.
const PageStyle template.CSS = plotStyle + `
.plot figcaption{font-weight:600}.plot p{font-size:13px;margin:4px 0}
.plot .legend{display:flex;flex-wrap:wrap;gap:0 16px;font-size:13px}.plot .legend svg{width:14px;vertical-align:middle}
.plot .panels{display:grid;grid-template-columns:repeat(auto-fill,minmax(max(270px,99%/var(--columns)),1fr))}
.plot .panels svg{overflow:visible;background:none}
.lanes{overflow-x:auto}.lanes svg{display:block}.lanes.wide{display:none}
.lanes.narrow svg{min-width:calc(var(--width)*.9);max-width:calc(var(--width)*1.5)}
@media (min-width:1000px){.lanes.wide{display:block}.lanes.narrow{display:none}}
@media print{.lanes.narrow svg{min-width:0}}`

// HTML renders the grid with an image for each panel, so that a narrow page has fewer columns.
func (g *Grid) HTML() template.HTML {
	var b strings.Builder
	fmt.Fprintf(&b, `<figure class="plot"><figcaption>%s</figcaption><div class="legend">`, html.EscapeString(g.Title))
	for _, l := range g.Legend {
		b.WriteString(`<span><svg viewBox="-7 -7 14 14" aria-hidden="true">`)
		l.drawPoint(&b, 0, 0, l.Name)
		fmt.Fprintf(&b, `</svg> %s</span>`, html.EscapeString(l.Name))
	}

	above, height := g.rowHeight()
	fmt.Fprintf(&b, `</div><div class="panels" style="--columns:%d">`, max(g.columns(), 2))
	for i := range g.Panels {
		p := &g.Panels[i]
		label := html.EscapeString(strings.TrimSpace(p.Y.Label + " " + p.Title))
		fmt.Fprintf(&b, `<svg viewBox="0 %d %d %d" role="img" aria-label="%s"><g>`, -above, panelWidth, height, label)
		g.drawPanel(&b, p)
		b.WriteString("</g></svg>")
	}

	fmt.Fprintf(&b, `</div><p class="faint">%s</p></figure>`, html.EscapeString(g.Note))
	return template.HTML(b.String())
}

// HTML renders the diagram in two widths, of which the page shows one. The narrow one scrolls if it has too many lanes.
func (l *Lanes) HTML() template.HTML {
	narrow := max(panelWidth, l.width(narrowLane))
	return template.HTML(fmt.Sprintf(
		`<figure><div class="lanes wide">%s</div><div class="lanes narrow" style="--width:%dpx">%s</div></figure>`,
		l.SVG(), narrow, l.draw(narrow)))
}
