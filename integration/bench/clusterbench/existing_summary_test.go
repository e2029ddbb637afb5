package clusterbench

import (
	"encoding/xml"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/internal/dev/golden"
)

func summarizeFiles(t *testing.T, before, after string) (*Summary, string) {
	t.Helper()
	c, err := measure.CompareFiles(before, after)
	if err != nil {
		t.Fatal(err)
	}

	s := Summarize(c)
	var screen strings.Builder
	if err := s.Write(&screen); err != nil {
		t.Fatal(err)
	}
	return s, screen.String()
}

// The files have the format that --save writes, with typical but invented values.
func TestSummaryFitsOneScreen(t *testing.T) {
	const maxLines = 24
	t.Chdir("testdata")

	for _, name := range []string{"dv", "dv-pausing"} {
		t.Run(name, func(t *testing.T) {
			_, screen := summarizeFiles(t, "stock.json", name+".json")

			golden.Compare(t, name+".summary", screen)
			if lines := strings.Count(screen, "\n"); lines > maxLines {
				t.Errorf("the summary has %d lines, want at most %d", lines, maxLines)
			}
		})
	}
}

// An edit changes a saved row. A row without measurements is omitted.
type edit func(*measure.Sample)

func scaled(row, metric string, factor float64) edit {
	return func(s *measure.Sample) {
		for _, n := range s.Measurements {
			if s.Name == row {
				n[metric] *= factor
			}
		}
	}
}

func shortened(rowPrefix string, measurements int) edit {
	return func(s *measure.Sample) {
		if strings.HasPrefix(s.Name, rowPrefix) {
			s.Measurements = s.Measurements[:measurements]
		}
	}
}

func withElections(count float64) edit {
	return func(s *measure.Sample) {
		if s.Name == "cost puts" {
			s.Measurements[0][calmElections] = count
		}
	}
}

// fasterFailover divides all outages by 20.
func fasterFailover(s *measure.Sample) {
	if strings.HasPrefix(s.Name, "failover") {
		scaled(s.Name, "gap_ms", 0.05)(s)
	}
}

// summarizeEdits compares a saved run with an edited copy of itself.
func summarizeEdits(t *testing.T, edits ...edit) (*Summary, string) {
	t.Helper()
	const original = "testdata/stock.json"
	samples, err := measure.ReadSamples(original)
	if err != nil {
		t.Fatal(err)
	}

	for i := range samples {
		samples[i].System = "dv"
		for _, apply := range edits {
			apply(&samples[i])
		}
	}
	samples = slices.DeleteFunc(samples, func(s measure.Sample) bool { return len(s.Measurements) == 0 })

	edited := filepath.Join(t.TempDir(), "dv.json")
	if err := measure.AppendSamples(edited, samples...); err != nil {
		t.Fatal(err)
	}
	return summarizeFiles(t, original, edited)
}

func TestConclusionFollowsTheLeastFavorableFigure(t *testing.T) {
	for name, tc := range map[string]struct {
		edits []edit
		want  []string
	}{
		"no difference": {
			want: []string{"No reason to switch was found."},
		},
		"only a gain": {
			edits: []edit{fasterFailover},
			want:  []string{"better 20× less", "Switch. After the fault", "not resolved none seen"},
		},
		"only a loss": {
			edits: []edit{scaled("cost puts", opsPerSecond, 0.1)},
			want:  []string{"worse 10× less", "Do not switch."},
		},
		"a gain and a loss": {
			edits: []edit{fasterFailover, scaled("cost puts-light", costCPU, 1.9)},
			want:  []string{"worse 90% more", "Switch, if you can afford"},
		},
		"a loss that has no row": {
			edits: []edit{fasterFailover, scaled("cost puts", "p99_ms", 30)},
			want:  []string{"Also worse: 99th percentile of the latency (64 clients put", "Switch, if you can afford"},
		},
		"one fault takes longer": {
			edits: []edit{fasterFailover, scaled("failover cut", "gap_ms", 200)},
			want:  []string{"Write outage, leader cut off", "Do not switch. etcd-dv takes longer"},
		},
		"one election": {
			edits: []edit{fasterFailover, withElections(1)},
			want:  []string{"not resolved the difference may be chance", "Do not switch yet."},
		},
		"many elections": {
			edits: []edit{fasterFailover, withElections(9)},
			want:  []string{"worse the difference is beyond chance", "Do not switch with these settings."},
		},
		"one measurement": {
			edits: []edit{fasterFailover, shortened("", 1)},
			want:  []string{"not resolved too few measurements", "Cannot tell yet."},
		},
		"no failover": {
			edits: []edit{shortened("failover", 0)},
			want:  []string{"– – not measured", "Cannot tell yet.", "has failover kill."},
		},
		"one fault is missing": {
			edits: []edit{fasterFailover, shortened("failover cut", 0)},
			want:  []string{"Cannot tell yet. One file lacks rows", "has failover cut."},
		},
		"no cost": {
			edits: []edit{fasterFailover, shortened("cost", 0)},
			want:  []string{"Cannot tell yet. Save the results of bench cost"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			_, screen := summarizeEdits(t, tc.edits...)
			words := strings.Join(strings.Fields(screen), " ")
			for _, want := range tc.want {
				if !strings.Contains(words, want) {
					t.Errorf("the summary lacks %q:\n%s", want, screen)
				}
			}
		})
	}
}

func TestSummarySaysIfItJudgesASwitchBack(t *testing.T) {
	_, screen := summarizeFiles(t, "testdata/dv.json", "testdata/stock.json")
	if want := reversedNote + "\n\nDo not switch."; !strings.Contains(screen, want) {
		t.Errorf("the summary lacks %q:\n%s", want, screen)
	}
}

func TestMissingFigureHasTheColorOfAnUnresolvedOne(t *testing.T) {
	s, _ := summarizeEdits(t, shortened("failover", 0))

	var plot struct {
		Labels []struct {
			Class string `xml:"class,attr"`
			Text  string `xml:",chardata"`
		} `xml:"text"`
	}
	if err := xml.Unmarshal(s.Plot(), &plot); err != nil {
		t.Fatal(err)
	}

	classes := make(map[measure.Change]string)
	for _, label := range plot.Labels {
		classes[measure.Change(label.Text)] = label.Class
	}
	if got, want := classes[measure.NotMeasured], classes[measure.Unresolved]; got != want {
		t.Errorf("the label of the missing figure has the class %q, want %q", got, want)
	}
}

func TestLargestGainHasTheLongestBar(t *testing.T) {
	s, _ := summarizeEdits(t,
		fasterFailover, scaled("cost puts-light", costCPU, 2), scaled("cost puts", opsPerSecond, 3))

	var plot struct {
		Bars []struct {
			X     float64 `xml:"x,attr"`
			Width float64 `xml:"width,attr"`
		} `xml:"rect"`
	}
	if err := xml.Unmarshal(s.Plot(), &plot); err != nil {
		t.Fatal(err)
	}
	if len(plot.Bars) != 4 {
		t.Fatalf("the plot has %d bars, want 4", len(plot.Bars))
	}

	outage := plot.Bars[0]
	cpu := plot.Bars[2]
	writes := plot.Bars[3]
	if outage.Width <= writes.Width || writes.Width <= cpu.Width {
		t.Errorf("the factors 20, 3 and 2 have the widths %v, %v and %v", outage.Width, writes.Width, cpu.Width)
	}
	if outage.X != writes.X {
		t.Errorf("the two gains begin at %v and %v, want the same line", outage.X, writes.X)
	}
	if cpu.X >= outage.X {
		t.Errorf("the loss begins at %v, want it to the left of %v", cpu.X, outage.X)
	}
}

func TestFiguresHaveTwoSignificantDigits(t *testing.T) {
	for x, want := range map[float64]string{0.04567: "0.046", 1: "1.0", 9.96: "10", 57.4: "57", 12345: "12000"} {
		if got := twoDigits(x); got != want {
			t.Errorf("twoDigits(%v) = %q, want %q", x, got, want)
		}
	}
}
