package storm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// randomRunner is a Runner whose results are a pseudorandom function of the simulation number. If
// slow is set, some results are delayed.
type randomRunner struct {
	broken func(trial uint64) bool // selects the simulations that return an error
	slow   bool
}

func (d *randomRunner) Try(trial uint64) (r Result, err error) {
	h := fnv.New64a()
	fmt.Fprint(h, trial)
	rng := rand.New(rand.NewPCG(h.Sum64(), 1))
	if wait := rng.IntN(1200); d.slow && wait < 300 {
		time.Sleep(time.Duration(wait) * time.Microsecond)
	}
	if d.broken != nil && d.broken(trial) {
		return r, errors.New("the runner\nis broken")
	}
	for i := range metrics {
		v := float64(rng.IntN(1000)) / 8
		if i == 5 && rng.IntN(3) == 0 {
			v = math.NaN()
		}
		r.Values = append(r.Values, v)
	}
	if trial%97 == 0 {
		r.Failure = `it "failed", badly`
	}
	return r, nil
}

func (d *randomRunner) Close() error { return nil }

func smallSpec(t *testing.T) *Spec {
	t.Helper()
	s, err := Parse("small.yaml",
		[]byte("name: small\nclaim: x\nmatrix: {transport: [stock, dv], members: [3, 5, 7]}\nseeds: {count: 101}\nexpect: []\n"))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func results(t *testing.T, dir string) []byte {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, resultsFile))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// Parallel, repeatedly interrupted, killed and sharded runs must produce the same results file as a
// sequential run.
func TestParallelResumedAndShardedRunsMatchSequentialRun(t *testing.T) {
	s := smallSpec(t)
	whole := t.TempDir()
	if err := s.Run(t.Context(), RunConfig{Dir: whole, New: func() (Runner, error) { return &randomRunner{}, nil }}); err != nil {
		t.Fatal(err)
	}
	want := results(t, whole)
	if n := uint64(bytes.Count(want, []byte{'\n'})); n != s.Trials()+1 {
		t.Fatalf("results file has %d lines for %d simulations", n, s.Trials())
	}
	same := func(t *testing.T, dir string) {
		t.Helper()
		if !bytes.Equal(results(t, dir), want) {
			t.Error("results differ from those of the sequential run")
		}
		if all, err := os.ReadDir(dir); err != nil || len(all) != 2 { // the results and the lock file
			t.Errorf("%v, %v", all, err)
		}
	}
	slow := func() (Runner, error) { return &randomRunner{slow: true}, nil }
	t.Run("jobs", func(t *testing.T) {
		dir := t.TempDir()
		if err := s.Run(t.Context(), RunConfig{Dir: dir, Jobs: 8, New: slow}); err != nil {
			t.Fatal(err)
		}
		same(t, dir)
	})
	t.Run("interrupted", func(t *testing.T) {
		dir := t.TempDir()
		tries := uint64(0)
		for err := ErrInterrupted; err != nil; {
			ctx, cancel := context.WithCancel(t.Context())
			n := 0
			if err = s.Run(ctx, RunConfig{Dir: dir, Jobs: 3, New: slow, Progress: func(p Progress) {
				if tries++; p.Done > p.Total || p.Done <= p.Before {
					t.Errorf("%+v", p)
				}
				if n++; n == 40 {
					cancel()
				}
			}}); err != nil && !errors.Is(err, ErrInterrupted) {
				t.Fatal(err)
			}
			cancel()
		}
		if tries != s.Trials() {
			t.Errorf("ran %d simulations, want %d without repeats", tries, s.Trials())
		}
		same(t, dir)
	})
	t.Run("killed", func(t *testing.T) {
		rng := rand.New(rand.NewPCG(1, 2))
		for range 20 {
			dir := t.TempDir()
			ctx, cancel := context.WithCancel(t.Context())
			n := 0
			_ = s.Run(ctx, RunConfig{Dir: dir, Jobs: 4, New: slow, Progress: func(Progress) {
				if n++; n == 100 {
					cancel()
				}
			}})
			cancel()
			// Simulate a kill: the lines are unsorted and the file ends at a random byte.
			lines := bytes.SplitAfter(results(t, dir), []byte{'\n'})
			rng.Shuffle(len(lines)-2, func(i, j int) { lines[1+i], lines[1+j] = lines[1+j], lines[1+i] })
			text := bytes.Join(lines, nil)
			if err := os.WriteFile(filepath.Join(dir, resultsFile), text[:rng.IntN(len(text))], 0o644); err != nil {
				t.Fatal(err)
			}
			if err := s.Run(t.Context(), RunConfig{Dir: dir, Jobs: 2, New: slow}); err != nil {
				t.Fatal(err)
			}
			same(t, dir)
		}
	})
	t.Run("shards", func(t *testing.T) {
		var dirs []string
		for i := range 4 {
			dir := t.TempDir()
			dirs = append(dirs, dir)
			total := uint64(0)
			if err := s.Run(t.Context(), RunConfig{
				Dir:      dir,
				Jobs:     2,
				Shard:    Shard{i + 1, 4},
				New:      slow,
				Progress: func(p Progress) { total = p.Total },
			}); err != nil {
				t.Fatal(err)
			}
			if n := uint64(bytes.Count(results(t, dir), []byte{'\n'})) - 1; n != total {
				t.Errorf("shard %d has %d results but reports a total of %d", i+1, n, total)
			}
		}
		merged := t.TempDir()
		if err := s.Merge(merged, dirs); err != nil {
			t.Fatal(err)
		}
		same(t, merged)
		for what, bad := range map[string][]string{
			"is in none":       dirs[:3],
			"more than one":    append(dirs, dirs[0]),
			"nothing to merge": nil,
		} {
			if err := s.Merge(t.TempDir(), bad); err == nil || !strings.Contains(err.Error(), what) {
				t.Errorf("%s: %v", what, err)
			}
		}
	})
}

// A simulation whose runner fails must be retried once and then recorded as failed, without
// affecting other simulations.
func TestRunRetriesSimulationOnceAfterRunnerError(t *testing.T) {
	s := smallSpec(t)
	dir := t.TempDir()
	var mu sync.Mutex
	once := map[uint64]int{}
	made := 0
	err := s.Run(t.Context(), RunConfig{Dir: dir, Jobs: 2, New: func() (Runner, error) {
		mu.Lock()
		made++
		mu.Unlock()
		return &randomRunner{broken: func(i uint64) bool {
			mu.Lock()
			defer mu.Unlock()
			once[i]++
			return i == 20 || i == 10 && once[i] == 1
		}}, nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	// a worker creates no replacement runner if the failing simulation was its last
	if made != 2+3 && made != 2+2 {
		t.Errorf("created %d runners, want 4 or 5", made)
	}
	rows := strings.Split(string(results(t, dir)), "\n")
	if strings.Contains(rows[11], "broken") || !strings.HasSuffix(rows[21], ",,,,,,,,,,,1,the runner is broken") {
		t.Errorf("%s\n%s", rows[11], rows[21])
	}
	wrong := errors.New("cannot create runner")
	if err := s.Run(t.Context(), RunConfig{Dir: t.TempDir(), New: func() (Runner, error) { return nil, wrong }}); !errors.Is(err, wrong) {
		t.Errorf("%v", err)
	}
}

// Run must reject a directory with results of another specification or shard, and leave it
// unchanged.
func TestRunRejectsResultsOfAnotherSpecOrShard(t *testing.T) {
	s := smallSpec(t)
	dir := t.TempDir()
	ctx, cancel := context.WithCancel(t.Context())
	_ = s.Run(ctx, RunConfig{Dir: dir, New: func() (Runner, error) { return &randomRunner{}, nil }, Progress: func(p Progress) {
		if p.Done == 10 {
			cancel()
		}
	}})
	before := results(t, dir)
	other, err := Parse("other.yaml",
		[]byte("name: small\nclaim: x\nmatrix: {transport: [dv, stock], members: [3, 5, 7]}\nseeds: {count: 101}\nexpect: []\n"))
	if err != nil {
		t.Fatal(err)
	}
	for what, run := range map[string]func() error{
		"spec":  func() error { return other.Run(t.Context(), RunConfig{Dir: dir}) },
		"shard": func() error { return s.Run(t.Context(), RunConfig{Dir: dir, Shard: Shard{2, 3}}) },
	} {
		if err := run(); !errors.Is(err, errRow) || !strings.Contains(err.Error(), "use a different directory") {
			t.Errorf("%s: %v", what, err)
		}
		if !bytes.Equal(results(t, dir), before) {
			t.Errorf("%s: the results have changed", what)
		}
	}
	bad := RunConfig{Dir: filepath.Join(dir, "no"), Jobs: -1, Shard: Shard{5, 4}}
	err = s.Run(t.Context(), bad)
	for _, want := range []string{"not a directory", "-1 jobs", "shard 5/4"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error does not contain %q: %v", want, err)
		}
	}
}

func TestEverySimulationBelongsToExactlyOneShard(t *testing.T) {
	for n := 1; n < 6; n++ {
		seen := map[uint64]bool{}
		for i := 1; i <= n; i++ {
			h := Shard{i, n}
			for k := h.next(0); k < 100; k = h.next(k + 1) {
				if seen[k] {
					t.Fatalf("shard %v: simulation %d is a duplicate", h, k)
				}
				seen[k] = true
			}
		}
		if len(seen) != 100 {
			t.Errorf("%d shards cover %d of 100 simulations", n, len(seen))
		}
	}
}

func TestResumedRunCountsStoredFailuresAndLeavesNoOutdatedReport(t *testing.T) {
	s := mustParse(t, "{name: x, seeds: {count: 3}}")
	dir := newRun(t, s)
	fail := func(trial uint64) (Result, error) { return failed(trial, "planted"), nil }
	if err := summarize(t, s, dir, Selection{Seeds: 2}, fail).Report(); err != nil {
		t.Fatal(err)
	}

	err := s.Run(t.Context(), RunConfig{
		Dir: dir,
		New: func() (Runner, error) { return tryFunc(fail), nil },
		Progress: func(p Progress) {
			if p.Done != 3 || p.Failed != 3 {
				t.Errorf("the progress is %+v, want three failed trials", p)
			}

			// The process could be killed now.
			for _, name := range []string{ReportFile, jsonFile, replayFile, "outages.svg"} {
				if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
					t.Errorf("%s still describes two trials", name)
				}
			}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
}
