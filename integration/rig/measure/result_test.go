package measure

import (
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/golden"
)

var someMetrics = []Metric{
	{Name: "puts_per_s", Title: "Puts per second"},
	{Name: "p50_ms", Of: "ms", Title: "Median time of a put", Less: true},
	{Name: "max_ms", Of: "ms", Stat: "max"},
	{Name: "lost", Stat: "sum"},
}

func someResults() []Result {
	results := make([]Result, 4)
	for i := range results {
		r := &results[i]
		r.Bench, r.Name, r.Setting = "etcd", fmt.Sprintf("%d members, 32 clients < & 'more'", 1+2*i), map[string]any{"members": 1 + 2*i}
		if i == 3 {
			r.Skipped = "it needs root"
			continue
		}
		ours, base := &System{Name: "dv"}, &System{Name: "stock"}
		for k := range 6 {
			x := float64(k + 1)
			ours.Pairs = append(ours.Pairs, Numbers{"puts_per_s": 110 + 10*x*float64(i), "ms": x, "lost": 0})
			base.Pairs = append(base.Pairs, Numbers{"puts_per_s": 100 + x, "ms": 2 * x})
		}
		r.Compare(someMetrics, ours, base)
		r.Origin = Origin{
			"v0.0.0-20260102030405-0123456789ab+dirty",
			"2 processors, amd64, Linux 6.18.44-a-rather-long-name-of-a-kernel, go1.26.8",
		}
	}
	return results
}

func TestResultFormatsTableCSVAndJSON(t *testing.T) {
	results := someResults()
	r := results[0]
	if r.Pairs != 6 {
		t.Errorf("Pairs = %v, want 6", r.Pairs)
	}
	if got := r.Ours["p50_ms"]; got != 3.5 {
		t.Errorf("our p50_ms = %v, want 3.5", got)
	}
	if got := r.Base["max_ms"]; got != 12 {
		t.Errorf("the baseline's max_ms = %v, want 12", got)
	}
	if got := r.Ratio["p50_ms"].String(); got != "0.5 (0.5–0.5)" {
		t.Errorf("the ratio of p50_ms = %v, want 0.5 (0.5–0.5)", got)
	}
	if got := len(r.Ratio); got != 2 {
		t.Errorf("the number of ratios = %v, want 2", got)
	}
	if _, ok := r.Base["lost"]; ok && r.Base["lost"] != 0 {
		t.Errorf("%+v", r.Base)
	}
	var table strings.Builder
	if err := Write(&table, results); err != nil {
		t.Fatal(err)
	}
	golden.Compare(t, "testdata/etcd.table", table.String())
	var lines strings.Builder
	for i := range results {
		if err := results[i].WriteCSV(&lines, i == 0); err != nil {
			t.Fatal(err)
		}
	}
	if all := strings.Split(lines.String(), "\n"); len(all) != 1+3*12+1 ||
		all[0] != "name,system,number,puts_per_s,ms,lost" || !strings.HasSuffix(all[7], ",stock,1,101,2,") {
		t.Errorf("%s", lines.String())
	}
	if err := r.WriteCSV(brokenWriter{}, true); err == nil {
		t.Error("WriteCSV() to a broken writer = nil, want an error")
	}
	if _, err := json.Marshal(results); err != nil {
		t.Error(err)
	}
}

type brokenWriter struct{}

func (brokenWriter) Write([]byte) (int, error) { return 0, io.ErrClosedPipe }

// A picture holds the elements parsed from an SVG plot.
type picture struct {
	width, height   float64
	texts           []placed
	bars, whiskers  [][2]float64 // start and end x coordinates
	ticks           map[float64]float64
	labels, numbers []string
}

type placed struct {
	anchor, text string
	x, y         float64
}

// read parses an SVG plot. It fails if the XML is not well-formed.
func read(svg string) (p picture, err error) {
	p.ticks = map[float64]float64{}
	d := xml.NewDecoder(strings.NewReader(svg))
	for text := (*placed)(nil); ; {
		token, err := d.Token()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return p, fmt.Errorf("not well-formed: %w", err)
		}
		switch token := token.(type) {
		case xml.StartElement:
			a := map[string]string{}
			for _, attr := range token.Attr {
				a[attr.Name.Local] = attr.Value
			}
			number := func(name string) float64 { x, _ := strconv.ParseFloat(a[name], 64); return x }
			switch {
			case token.Name.Local == "svg":
				fmt.Sscanf(a["viewBox"], "0 0 %f %f", &p.width, &p.height)
			case token.Name.Local == "text" && a["transform"] == "":
				p.texts = append(p.texts, placed{anchor: a["text-anchor"], x: number("x"), y: number("y")})
				text = &p.texts[len(p.texts)-1]
			case token.Name.Local == "rect":
				p.bars = append(p.bars, [2]float64{number("x"), number("x") + number("width")})
			case a["class"] == "whisker":
				var from, y, to float64
				fmt.Sscanf(a["d"], "M%f %fH%f", &from, &y, &to)
				p.whiskers = append(p.whiskers, [2]float64{from, to})
			}
		case xml.EndElement:
			text = nil
		case xml.CharData:
			if text != nil {
				text.text += string(token)
			}
		}
	}
	for _, t := range p.texts {
		x, err := strconv.ParseFloat(t.text, 64)
		switch {
		case strings.Contains(t.text, "–") && strings.HasSuffix(t.text, ")"):
			p.numbers = append(p.numbers, t.text)
		case t.anchor == "end":
			p.labels = append(p.labels, t.text)
		case t.anchor == "middle" && err == nil:
			p.ticks[x] = t.x
		}
	}
	return p, nil
}

// at converts an x coordinate on a linear axis to a value, using only the tick labels.
func (p *picture) at(x float64) float64 {
	low, high := math.Inf(1), math.Inf(-1)
	for t := range p.ticks {
		low, high = min(low, t), max(high, t)
	}
	return low + (x-p.ticks[low])/(p.ticks[high]-p.ticks[low])*(high-low)
}

// checkPlot checks a plot against the table of the same results. The plot must have want bars, each
// bar must match its label and the table, and no text may be clipped or overlap other text.
func checkPlot(svg, table string, want int) error {
	p, err := read(svg)
	if err != nil {
		return err
	}
	if len(p.bars) != want || len(p.whiskers) != want || len(p.numbers) != want || len(p.labels) != want || len(p.ticks) < 2 {
		return fmt.Errorf("%d bars, %d intervals, %d numbers, %d labels and %d ticks for %d comparisons",
			len(p.bars), len(p.whiskers), len(p.numbers), len(p.labels), len(p.ticks), want)
	}
	for i, text := range p.numbers {
		if !strings.Contains(table, text) {
			return fmt.Errorf("row %d: the table does not contain %s", i, text)
		}
		var median, lo, hi float64
		if _, err := fmt.Sscanf(text, "%f (%f–%f", &median, &lo, &hi); err != nil {
			return fmt.Errorf("row %d: %q: %w", i, text, err)
		}
		for what, is := range map[string][2]float64{
			"bar":       {p.at(p.bars[i][1]), median},
			"lower end": {p.at(p.whiskers[i][0]), lo},
			"upper end": {p.at(p.whiskers[i][1]), hi},
		} {
			if math.Abs(is[0]-is[1]) > 0.01 {
				return fmt.Errorf("row %d: the %s is at %.3f, but its label is %s", i, what, is[0], text)
			}
		}
	}
	type box struct{ left, right, y float64 }
	var boxes []box
	for _, t := range p.texts {
		w := 6.6 * float64(len([]rune(t.text))) // a character is about half as wide as it is high
		b := box{t.x, t.x + w, t.y}
		switch t.anchor {
		case "end":
			b.left, b.right = t.x-w, t.x
		case "middle":
			b.left, b.right = t.x-w/2, t.x+w/2
		}
		if b.left < 0 || b.right > p.width || b.y < 10 || b.y > p.height-4 {
			return fmt.Errorf("%q is clipped: %v in %v × %v", t.text, b, p.width, p.height)
		}
		for i, o := range boxes {
			if math.Abs(o.y-b.y) < 13 && o.left < b.right && b.left < o.right {
				return fmt.Errorf("%q overlaps %q", t.text, p.texts[i].text)
			}
		}
		boxes = append(boxes, b)
	}
	return nil
}

func TestPlotNamesEveryBaseline(t *testing.T) {
	results := someResults()
	results[1].Systems[1] = "tuned"

	const want = "dv ÷ stock or tuned"
	if svg := string(plotOf(someMetrics[0], results)); !strings.Contains(svg, want) {
		t.Errorf("the plot does not contain %q:\n%s", want, svg)
	}
}

// Each metric with ratios must have a plot that matches the table. As a negative control, checkPlot
// must reject corrupted plots.
func TestPlotsMatchTable(t *testing.T) {
	results, dir := someResults(), filepath.Join(t.TempDir(), "new", "directory")
	names, err := SavePlots(dir, results)
	if err != nil || !slices.Equal(names, []string{filepath.Join(dir, "etcd-puts_per_s.svg"), filepath.Join(dir, "etcd-p50_ms.svg")}) {
		t.Fatal(names, err)
	}
	var table strings.Builder
	if err := Write(&table, results); err != nil {
		t.Fatal(err)
	}
	var good string
	for _, name := range names {
		svg, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		good = string(svg)
		if err := checkPlot(good, table.String(), 3); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		for _, want := range []string{
			"dv ÷ stock", "median of 6 pairs", results[0].Machine, results[0].Version, "prefers-color-scheme:dark",
		} {
			if !strings.Contains(good, want) {
				t.Errorf("%s does not contain %q", name, want)
			}
		}
	}
	for old, c := range map[string]struct{ now, want string }{
		">0.5 (":               {">0.51 (", "the table does not contain 0.51"},
		"<rect":                {"<ellipse", "2 bars"},
		` width="`:             {` width="9`, "the bar is at"},
		`class="whisker" d="M`: {`class="whisker" d="M1`, "the lower end is at"},
		"</svg>":               {"", "not well-formed"},
		">1 members":           {">" + strings.Repeat("long ", 20), "is clipped"},
		">equal<":              {">" + strings.Repeat("equal ", 60) + "<", "is clipped"},
		">0.4<":                {">" + strings.Repeat("x", 30) + "<", "overlaps"},
	} {
		changed := strings.Replace(good, old, c.now, 1)
		if err := checkPlot(changed, table.String(), 3); changed == good || err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: got %v, want %q", old, err, c.want)
		}
	}
	if _, err := SavePlots(names[0], results); err == nil {
		t.Error("SavePlots() succeeded although the directory is a file")
	}
}

func TestAxisCoversRange(t *testing.T) {
	for _, c := range []struct {
		low, high float64
		x         Axis
		ticks     int // minimum number of ticks
	}{
		{0, 1, Axis{}, 3},
		{1, 3, Axis{}, 4},
		{0, 0, Axis{}, 2},
		{0.3, 9000, Axis{Logarithmic: true}, 5},
		{5, 5, Axis{Logarithmic: true}, 2},
		{math.Inf(1), math.Inf(-1), Axis{}, 0}, {900, 1234, Axis{}, 3}, {0.2, 0.4, Axis{Mark: 1, MarkText: "equal"}, 4},
	} {
		a := newAxis(c.low, c.high, c.x, 10, 110)
		if len(a.ticks) < c.ticks || len(a.ticks) > 14 {
			t.Errorf("%+v: got %d ticks, want %d to 14", c, len(a.ticks), c.ticks)
		}
		if a.at(a.low) != 10 || a.at(a.high) != 110 {
			t.Errorf("%+v: the axis is drawn from %v to %v, want 10 to 110", c, a.at(a.low), a.at(a.high))
		}
		if !math.IsInf(c.low, 0) && (a.low > c.low || a.high < c.high) {
			t.Errorf("%+v: the axis covers only %v to %v", c, a.low, a.high)
		}
	}
	if a := newAxis(1, 3, Axis{Whole: true}, 0, 100); !slices.Equal(a.ticks, []float64{0, 1, 2, 3}) {
		t.Errorf("ticks of an integer axis = %v, want [0 1 2 3]", a.ticks)
	}
}
