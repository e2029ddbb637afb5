package main

import (
	"slices"
)

// A history holds the results of one test against one server (stock etcd or etcd-dv): the most
// recent regular run, and any reruns after it.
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

// A verdict is the outcome of comparing a test's results against stock etcd and against etcd-dv.
type verdict string

const (
	same       verdict = "same"
	notRun     verdict = "not run"               // stock etcd or etcd-dv has no result
	worse      verdict = "fails with dv only"    // also if the test fails more often with etcd-dv than with stock etcd
	skipsMore  verdict = "skips with dv only"    // only etcd-dv skips the test or one of its subtests
	failsBoth  verdict = "fails with both"       //
	flaky      verdict = "flaky"                 // passes when it is rerun in isolation
	stockOnly  verdict = "fails with stock only" //
	unresolved verdict = "failed, not yet run again"
	unmatched  verdict = "fails with dv; stock is not known"
	stockFails verdict = "fails with stock; dv is not known"
)

// bad reports whether the verdict makes the tool exit with status 1.
func (v verdict) bad() bool { return v == worse || v == skipsMore || v == unresolved || v == unmatched }

// compare returns the verdict for a test, given its results with stock etcd (s) and with etcd-dv
// (d). After a failure, only the reruns count, because other tests may have disturbed the first
// run.
//
// The rule is strict. The verdict is worse if the test fails in any rerun with etcd-dv and in none
// with stock etcd, or if it always fails with etcd-dv but not always with stock etcd.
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

// compareSkips checks whether etcd-dv skipped a test or subtest that stock etcd ran.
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
