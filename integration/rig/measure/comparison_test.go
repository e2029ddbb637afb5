package measure

import (
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"
)

func gapSample(system string, gaps ...float64) Sample {
	s := Sample{Name: "failover kill", System: system, Metrics: []Metric{{Name: "gap_ms", Title: "Gap", Less: true}}}
	for _, gap := range gaps {
		s.Measurements = append(s.Measurements, Numbers{"gap_ms": gap})
	}
	return s
}

func saved(t *testing.T, samples ...Sample) string {
	path := filepath.Join(t.TempDir(), "results.json")
	for _, s := range samples {
		if err := AppendSamples(path, s); err != nil {
			t.Fatal(err)
		}
	}
	return path
}

func TestComparisonPoolsRunsAndJudgesOnlyWithConfidence(t *testing.T) {
	before := saved(t, gapSample("replaced", 1), gapSample("stock", 100, 100), gapSample("stock", 100, 100))
	for want, after := range map[string]Sample{
		"gap_ms 100 25 0.25 (0.1–0.4) better": gapSample("dv", 10, 20, 30, 40),
		"gap_ms 100 200 2 (2–2) worse":        gapSample("dv", 200, 200, 200, 200),
		"0.8 (0.8–1.1) not resolved":          gapSample("dv", 80, 80, 80, 110),
		"0.1 (0.1–0.1, 60%) not resolved":     gapSample("dv", 10),
	} {
		c, err := CompareFiles(before, saved(t, after))
		if err != nil {
			t.Fatal(err)
		}

		var table strings.Builder
		c.WriteDetails(&table)
		if words := strings.Join(strings.Fields(table.String()), " "); !strings.Contains(words, want) {
			t.Errorf("the table lacks %q:\n%s", want, &table)
		}
	}
}

func TestIncomparableFilesAreRefused(t *testing.T) {
	otherSetting := gapSample("dv", 1)
	otherSetting.Setting = "--deadline=1s"

	empty := saved(t)
	if err := AppendSamples(empty); err != nil {
		t.Fatal(err)
	}

	for want, after := range map[string]string{
		"holds no results":      empty,
		"the same measurements": saved(t, gapSample("stock", 1)),
		"with the same flags":   saved(t, otherSetting),
		"have no row in common": saved(t, Sample{Name: "cost puts", Measurements: []Numbers{{}}}),
		"is not a result":       "comparison_test.go",
	} {
		_, err := CompareFiles(saved(t, gapSample("stock", 1)), after)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got the error %v, want one with %q", err, want)
		}
	}
}

func TestRatesDifferOnlyIfChanceCannotExplainIt(t *testing.T) {
	for _, tc := range []struct {
		before, after Count
		want          Change
	}{
		{before: Count{Seconds: 60}, after: Count{Seconds: 60}, want: Unresolved},
		{before: Count{Seconds: 60}, after: Count{Events: 5, Seconds: 60}, want: Unresolved},
		{before: Count{Seconds: 60}, after: Count{Events: 6, Seconds: 60}, want: Worse},
		{before: Count{Events: 6, Seconds: 60}, after: Count{Seconds: 60}, want: Better},
		{before: Count{Events: 2, Seconds: 60}, after: Count{Events: 9, Seconds: 60}, want: Unresolved},
		{before: Count{Events: 2, Seconds: 60}, after: Count{Events: 10, Seconds: 60}, want: Worse},
		{before: Count{Events: 2, Seconds: 60}, after: Count{Events: 20, Seconds: 600}, want: Unresolved},
		{before: Count{Events: 5_000_000, Seconds: 60}, after: Count{Events: 5_001_000, Seconds: 60}, want: Unresolved},
		{before: Count{Events: 5_000_000, Seconds: 60}, after: Count{Events: 5_010_000, Seconds: 60}, want: Worse},
	} {
		if got := ChangeOfRate(tc.before, tc.after); got != tc.want {
			t.Errorf("ChangeOfRate(%+v, %+v) = %q, want %q", tc.before, tc.after, got, tc.want)
		}
	}
}

func TestUnpairedIntervalHasItsConfidence(t *testing.T) {
	const trials = 4000
	rng := rand.New(rand.NewPCG(1, 2))
	draw := func(factor float64) (v Values) {
		for range 6 {
			v = append(v, factor*rng.ExpFloat64())
		}
		return v
	}

	hits := 0.0
	for range trials {
		if unpairedRatio(draw(3), draw(1)).Contains(3) {
			hits++
		}
	}
	if share := hits / trials; share < 0.95 || share > 0.97 {
		t.Errorf("%.3f of the intervals contain the true ratio, want about 0.959", share)
	}
}

func TestEndlessSampleIsRefused(t *testing.T) {
	if _, err := ReadSamples("/dev/zero"); err == nil || !strings.Contains(err.Error(), "limit of 64 MiB") {
		t.Errorf("ReadSamples() = %v, want an error that states the limit", err)
	}
}
