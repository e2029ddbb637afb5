package election

import (
	"bufio"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	binaries "github.com/raftdv/dv/internal/dev/fingerprint"
)

// A batch is a long run of simulated elections in clusters of all sizes. It is divided into chunks
// of chunkSize elections. Each finished chunk appends a line to a results file, and a later run
// skips the chunks that the file already contains.

var (
	results = flag.String("results", "",
		"results file of TestBatchOfElectionsKeepsInvariants, resumed if it exists; without it a small batch runs")
	most = flag.Int("elections", 120, "number of elections in TestBatchOfElectionsKeepsInvariants, divided among the cluster sizes")
)

const (
	chunkSize = 500
	// One in every stockShare seeds is also run with plain raft elections, for comparison.
	stockShare = 20
	// batchGCPercent is high because the simulation has few long-lived objects.
	batchGCPercent = 1000
)

var batchSizes = []int{3, 4, 5, 6, 7, 9}

// chunk holds the results of a series of elections with consecutive seeds. It is stored as one line
// of a results file.
type chunk struct {
	Members   int           `json:"members"`
	First     uint64        `json:"first"`
	Arbiter   tally         `json:"arbiter"`
	Stock     tally         `json:"stock"`
	Real      time.Duration `json:"real"`
	Violation []violation   `json:"violations,omitempty"`
}

// violation is an election that broke an invariant.
type violation struct {
	Seed  uint64 `json:"seed"`
	Error string `json:"error"`
}

func (c *chunk) replay(v violation) string {
	return fmt.Sprintf(
		"go test ./internal/core/election -run 'TestElectionTakesAtMostOneRoundPlusOnePerFailedCandidate/n=%d$' -trials 1 -seed %d -events",
		c.Members,
		v.Seed,
	)
}

type chunkKey struct {
	members int
	first   uint64
}

// batch runs the elections that its results file does not contain yet.
type batch struct {
	file    string
	version string
	first   uint64
	total   int
	chunk   int
	tamper  func(*electionRun) // plants a bug, if set
	done    func(k *chunk, all int)
}

// run returns after the first new chunk that has a violation. A later call continues after that
// chunk.
func (c *batch) run() (all []chunk, err error) {
	f, done, err := c.open()
	if err != nil {
		return nil, err
	}
	defer f.Close()
	for left, i := c.total, 0; left > 0; i++ {
		for _, n := range batchSizes {
			if left <= 0 {
				break
			}
			first := c.first + uint64(i*c.chunk)
			left -= c.chunk
			if old, ok := done[chunkKey{n, first}]; ok {
				all = append(all, old)
				continue
			}
			k := c.elect(n, first)
			if err := writeLine(f, k); err != nil {
				return all, err
			}
			all = append(all, k)
			if c.done != nil {
				c.done(&k, len(all)*c.chunk)
			}
			if len(k.Violation) > 0 {
				return all, nil
			}
		}
	}
	return all, nil
}

// elect simulates the elections of one chunk.
func (c *batch) elect(members int, first uint64) chunk {
	k, start := chunk{Members: members, First: first}, time.Now()
	for seed := first; seed < first+uint64(c.chunk); seed++ {
		e := batchScenario(seed, members, On)
		if c.tamper != nil {
			c.tamper(&e)
		}
		r, err := e.run()
		k.Arbiter.add(r)
		if err != nil {
			k.Violation = append(k.Violation, violation{seed, err.Error()})
		}
	}
	k.Real = time.Since(start)
	for seed := first; seed < first+uint64(max(1, c.chunk/stockShare)); seed++ {
		e := batchScenario(seed, members, Off)
		e.plan = nil
		r, err := e.run()
		k.Stock.add(r)
		if err != nil {
			k.Violation = append(k.Violation, violation{seed, "stock: " + err.Error()})
		}
	}
	return k
}

func writeLine(w io.Writer, v any) error {
	line, err := json.Marshal(v)
	if err == nil {
		_, err = w.Write(append(line, '\n'))
	}
	return err
}

var errOtherVersion = errors.New("the results file was written by a different version of the code")

// open opens the results file, reads its complete lines and truncates any partial last line.
func (c *batch) open() (*os.File, map[chunkKey]chunk, error) {
	f, err := os.OpenFile(c.file, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return nil, nil, err
	}
	done, whole, in := map[chunkKey]chunk{}, int64(0), bufio.NewReader(f)
	for {
		line, err := in.ReadBytes('\n')
		if err != nil {
			break // A partial line was left by an interrupted run.
		}
		if whole == 0 {
			var version string
			if err := json.Unmarshal(line, &version); err != nil || version != c.version {
				f.Close()
				return nil, nil, fmt.Errorf("%w: %s has version %q and the code has %q; use another file",
					errOtherVersion, c.file, version, c.version)
			}
		} else {
			var k chunk
			if err := json.Unmarshal(line, &k); err != nil {
				f.Close()
				return nil, nil, fmt.Errorf("%s: %w", c.file, err)
			}
			done[chunkKey{k.Members, k.First}] = k
		}
		whole += int64(len(line))
	}
	_, err = f.Seek(whole, io.SeekStart)
	if err = errors.Join(err, f.Truncate(whole)); err == nil && whole == 0 {
		err = writeLine(f, c.version)
	}
	return f, done, err
}

// summary aggregates the results of a batch by cluster size.
type summary struct {
	arbiter, stock map[int]*tally
	real           map[int]time.Duration
	broken         []string
}

func summarize(all []chunk) *summary {
	s := &summary{map[int]*tally{}, map[int]*tally{}, map[int]time.Duration{}, nil}
	for _, n := range append([]int{0}, batchSizes...) { // Size 0 stands for the total.
		s.arbiter[n], s.stock[n] = &tally{}, &tally{}
	}
	for _, k := range all {
		for _, n := range []int{0, k.Members} {
			s.arbiter[n].merge(&k.Arbiter)
			s.stock[n].merge(&k.Stock)
			s.real[n] += k.Real
		}
		for _, v := range k.Violation {
			s.broken = append(s.broken, fmt.Sprintf("%s: %s", k.replay(v), v.Error))
		}
	}
	return s
}

// above returns the number of elections that took more than 1 + f campaigns with f failed candidates,
// and the highest number of campaigns.
func (y *tally) above() (above, worst int) {
	for failed, by := range y.Campaigns {
		for n, count := range by {
			if count > 0 {
				worst = max(worst, n)
			}
			if n > 1+failed {
				above += count
			}
		}
	}
	return above, worst
}

// beyond returns the percentage of elections that took more than n campaigns.
func (y *tally) beyond(n int) float64 {
	count := 0
	for _, by := range y.Campaigns {
		for campaigns, c := range by {
			if campaigns > n {
				count += c
			}
		}
	}
	return 100 * float64(count) / float64(max(1, y.Elections))
}

func (s *summary) write(w io.Writer) {
	fmt.Fprintln(w, "Elections by their delivered campaigns. Several campaigns for one term are a single round.")
	tab := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(tab,
		"n\telections\tnone fails: 1\tone: 1 / 2\ttwo: 1 / 2 / 3\tabove\tmost\tmean\treal time each\tstock: >1 / >2 / >3 (most) of")
	for _, n := range append(batchSizes, 0) {
		a, k, name := s.arbiter[n], s.stock[n], fmt.Sprint(n)
		if n == 0 {
			name = "all"
		}
		above, worst := a.above()
		_, stockWorst := k.above()
		each := func(d time.Duration) time.Duration { return d / time.Duration(max(1, a.Elections)) }
		fmt.Fprintf(tab, "%s\t%d\t%d\t%d / %d\t%d / %d / %d\t%d\t%d\t%v\t%v\t%.1f / %.1f / %.1f %% (%d) of %d\n", name, a.Elections,
			a.Campaigns[0][1], a.Campaigns[1][1], a.Campaigns[1][2], a.Campaigns[2][1], a.Campaigns[2][2], a.Campaigns[2][3], above, worst,
			each(a.Took).Round(time.Millisecond), each(s.real[n]).Round(10*time.Microsecond),
			k.beyond(1), k.beyond(2), k.beyond(3), stockWorst, k.Elections)
	}
	tab.Flush()
	fmt.Fprintln(w)
	fmt.Fprintln(tab, "nominees failed at\t3\t4\t5\t6\t7\t9\tall")
	for p := range phases {
		fmt.Fprintf(tab, "%v", p)
		for _, n := range append(batchSizes, 0) {
			fmt.Fprintf(tab, "\t%d", s.arbiter[n].Phases[p])
		}
		fmt.Fprintln(tab)
	}
	tab.Flush()
}

// This test runs or resumes a long series of simulated elections, and fails if any of them violated
// an invariant.
func TestBatchOfElectionsKeepsInvariants(t *testing.T) {
	version, err := binaries.Self()
	if err != nil {
		t.Fatal(err)
	}

	c := batch{file: *results, version: version, first: *firstSeed, total: *most, chunk: chunkSize}
	if c.file == "" {
		c.file, c.chunk = filepath.Join(t.TempDir(), "results"), 20
	} else {
		c.done = func(k *chunk, all int) {
			above, worst := k.Arbiter.above()
			fmt.Printf("%d of %d: n=%d from seed %d, %d elections, %d above the bound, at most %d campaigns, %v each\n", all, c.total,
				k.Members, k.First, k.Arbiter.Elections, above, worst,
				(k.Real / time.Duration(k.Arbiter.Elections)).Round(10*time.Microsecond))
		}
	}
	defer debug.SetGCPercent(debug.SetGCPercent(batchGCPercent))
	all, err := c.run()
	if err != nil {
		t.Fatal(err)
	}
	s := summarize(all)
	var out strings.Builder
	s.write(&out)
	t.Logf("code version %s\n%s", c.version, &out)
	for _, b := range s.broken {
		t.Error(b)
	}
}

// An interrupted batch keeps its results and counts no election twice.
func TestInterruptedSimulationBatchResumesWithoutRepeatingElections(t *testing.T) {
	small := batch{file: filepath.Join(t.TempDir(), "results"), version: "1", first: 70, total: 60, chunk: 5}
	whole, err := small.run()
	must(err)
	b, err := os.ReadFile(small.file)
	must(err)
	lines := strings.SplitAfter(string(b), "\n")
	must(os.WriteFile(small.file, []byte(strings.Join(lines[:6], "")+lines[6][:20]), 0o644))
	again, err := small.run()
	must(err)
	a, o := summarize(whole), summarize(again)
	for n, y := range a.arbiter {
		if y.String() != o.arbiter[n].String() || y.Elections != map[bool]int{true: 60, false: 10}[n == 0] {
			t.Errorf("n=%d: uninterrupted: %v\nresumed: %v", n, y, o.arbiter[n])
		}
	}
	if old, err := os.ReadFile(small.file); err != nil || strings.Count(string(old), "\n") != 13 {
		t.Errorf("the results file has %d lines (error %v), want 13", strings.Count(string(old), "\n"), err)
	}
	small.version = "2"
	if _, err := small.run(); !errors.Is(err, errOtherVersion) {
		t.Errorf("run() with the results of another version = %v, want errOtherVersion", err)
	}
}

// A violation stops a batch, is reported with the command that replays it, and is still reported
// when the batch is resumed.
func TestInvariantViolationStopsSimulationBatchAndIsReportedOnResume(t *testing.T) {
	bad := batch{file: filepath.Join(t.TempDir(), "results"), version: "1", first: 1, total: 360, chunk: 20}
	bad.tamper = func(k *electionRun) {
		k.plan = nil
		k.setup.tamper = func(a *Arbiter) { a.cfg.ElectionTimeout = 2 * time.Millisecond }
	}
	all, err := bad.run()
	must(err)
	s := summarize(all)
	if len(s.broken) == 0 || s.arbiter[0].Elections == 360 || len(all[len(all)-1].Violation) == 0 {
		t.Fatalf("ran %d elections with violations %v, want an early stop at a violation", s.arbiter[0].Elections, s.broken)
	}
	v := all[len(all)-1].Violation[0]
	if want := fmt.Sprintf("-run 'TestElectionTakesAtMostOneRoundPlusOnePerFailedCandidate/n=%d$' -trials 1 -seed %d",
		all[len(all)-1].Members, v.Seed); !strings.Contains(s.broken[0], want) {
		t.Errorf("%q does not contain %q", s.broken[0], want)
	}
	if above, worst := s.arbiter[0].above(); above == 0 || worst < 2 {
		t.Errorf("%d elections above the bound and at most %d campaigns, want the violation to be counted", above, worst)
	}
	more, err := bad.run()
	must(err)
	if len(more) <= len(all) || len(summarize(more).broken) < len(s.broken) {
		t.Errorf("the first run had %d chunks and the resumed run %d, want more chunks and the same violations", len(all), len(more))
	}
}

func TestSimulationSummaryAddsUpPartialResults(t *testing.T) {
	one := chunk{Members: 3, Arbiter: tally{Elections: 3, Took: 3 * time.Second}}
	one.Arbiter.Campaigns[0][1], one.Arbiter.Campaigns[1][2], one.Arbiter.Campaigns[2][3] = 1, 1, 1
	one.Arbiter.Phases[atElected] = 3
	two := chunk{Members: 5, Arbiter: tally{Elections: 2}, Stock: tally{Elections: 4}, Violation: []violation{{9, "E1"}}}
	two.Arbiter.Campaigns[0][1], two.Arbiter.Campaigns[1][4] = 1, 1
	two.Stock.Campaigns[0][1], two.Stock.Campaigns[0][2], two.Stock.Campaigns[0][5] = 2, 1, 1
	s := summarize([]chunk{one, two, one})
	if a, w := s.arbiter[3].above(); a != 0 || w != 3 || s.arbiter[3].Elections != 6 || s.arbiter[3].Phases[atElected] != 6 {
		t.Errorf("n=3: %d above the bound and at most %d campaigns, want 0 and 3: %v", a, w, s.arbiter[3])
	}
	if a, w := s.arbiter[0].above(); a != 1 || w != 4 || s.arbiter[0].Elections != 8 {
		t.Errorf("total: %d above the bound and at most %d campaigns, want 1 and 4: %v", a, w, s.arbiter[0])
	}
	if b := s.stock[0]; b.beyond(1) != 50 || b.beyond(2) != 25 || b.beyond(5) != 0 {
		t.Errorf("percentages for stock raft = %v, %v, %v, want 50, 25, 0", b.beyond(1), b.beyond(2), b.beyond(5))
	}
	var out strings.Builder
	if s.write(&out); !strings.Contains(out.String(), "50.0 / 25.0 / 25.0 % (5) of 4") || len(s.broken) != 1 {
		t.Errorf("%s\n%v", &out, s.broken)
	}
}
