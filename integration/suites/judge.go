package main

import (
	"slices"
)

// A history holds the results of one test with one kind. It consists of the first run of the latest
// attempt and the reruns that followed.
type history struct {
	first  *result
	reruns []result
}

// newHistory builds a history from results in chronological order.
func newHistory(results []result) history {
	var h history
	for _, r := range results {
		if r.Rerun == 0 {
			h = history{first: &r}
		} else if h.first != nil {
			h.reruns = append(h.reruns, r)
		}
	}
	return h
}

// failures counts the reruns that failed.
func (h history) failures() (n int) {
	for _, r := range h.reruns {
		if r.Outcome == failed {
			n++
		}
	}
	return n
}

// resolved reports whether the first run did not fail, or all of its reruns have been completed.
func (h history) resolved(reruns int) bool {
	return h.first.Outcome != failed || len(h.reruns) >= reruns
}

// settled reports whether the test needs no further runs, because it passed, was skipped, or passed
// all of its reruns.
func (h history) settled(reruns int) bool {
	if h.first == nil {
		return false
	}
	return h.first.Outcome != failed || len(h.reruns) >= reruns && h.failures() == 0
}

// A verdict is the outcome of comparing a test's results for the two kinds.
type verdict string

const (
	same       verdict = "same"
	notRun     verdict = "not run"               // at least one kind has no result
	worse      verdict = "fails with dv only"    // or fails more often with dv
	skipsMore  verdict = "skips with dv only"    // the test or one of its subtests
	failsBoth  verdict = "fails with both"       //
	flaky      verdict = "flaky"                 // passes when it is rerun in isolation
	stockOnly  verdict = "fails with stock only" //
	unresolved verdict = "failed, not yet run again"
	unmatched  verdict = "fails with dv; stock is not known"
	stockFails verdict = "fails with stock; dv is not known"
)

// bad reports whether the verdict makes the tool exit with status 1.
func (v verdict) bad() bool { return v == worse || v == skipsMore || v == unresolved || v == unmatched }

// compare returns the verdict for a test's histories with stock etcd and with dv. After a failure,
// only the reruns count, because other tests may have disturbed the first run.
//
// The rule is strict. A test is worse if it fails in any rerun with dv and in none with stock etcd,
// or if it always fails with dv but not always with stock etcd.
func compare(s, d history, reruns int) verdict {
	if s.first == nil || d.first == nil {
		return notRun
	}
	if s.first.Outcome != failed && d.first.Outcome != failed {
		return compareSkips(*s.first, *d.first)
	}
	if !s.resolved(reruns) || !d.resolved(reruns) {
		return unresolved
	}
	sf, df := s.failures(), d.failures()
	dAlways := df > 0 && df == len(d.reruns)
	sAlways := sf > 0 && sf == len(s.reruns)
	switch {
	case df > 0 && sf == 0, dAlways && !sAlways:
		return worse
	case df == 0 && sAlways:
		return stockOnly
	case sAlways:
		return failsBoth
	}
	return flaky
}

// compareSkips checks whether dv skipped a test or subtest that stock etcd ran.
func compareSkips(s, d result) verdict {
	if s.Outcome == passed && d.Outcome == skipped {
		return skipsMore
	}
	for _, name := range d.Skips {
		if !slices.Contains(s.Skips, name) {
			return skipsMore
		}
	}
	return same
}
