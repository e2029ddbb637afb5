package main

import (
	"regexp"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// An outcome is the result of one run of a test.
type outcome string

const (
	passed  outcome = "pass"
	skipped outcome = "skip"
	failed  outcome = "fail"
)

// A tally summarizes the output of a test binary for one test and its subtests.
type tally struct {
	top     outcome // empty if the output has no result for the test
	passes  int     // number of subtests that passed
	skips   []string
	fails   []string
	problem string // the line that most likely explains a failure
	finding string // the first line in which a server reports a faulty member
}

// With -test.v=test2json, the testing package prefixes its own lines with a control character, so
// they can be found even after an unterminated line of a server's log.
var (
	resultLine = regexp.MustCompile(`(?m)(?:^|\x16)[ \t]*--- (PASS|SKIP|FAIL): (\S+) \(`)
	crashLine  = regexp.MustCompile(`(?m)^.*(?:panic: |fatal error: |WARNING: DATA RACE).*$`)
	assertLine = regexp.MustCompile(`(?m)^\s+Error:\s+(.*\n.*)$`)
	errorLine  = regexp.MustCompile(`(?m)^\s+\S+_test\.go:\d+: .*$`)
)

// markers removes the control characters with which the testing package marks its own lines, and errors.
var markers = strings.NewReplacer("\x16", "", "\x0f", "", "\x0e", "")

// readOutput finds the results of a test and its subtests.
func readOutput(text []byte, name string) tally {
	var t tally
	for _, m := range resultLine.FindAllSubmatch(text, -1) {
		result, of := string(m[1]), string(m[2])
		switch {
		case of == name:
			t.top = outcome(strings.ToLower(result))
		case !strings.HasPrefix(of, name+"/"):
		case result == "PASS":
			t.passes++
		case result == "SKIP":
			t.skips = append(t.skips, of)
		case result == "FAIL":
			t.fails = append(t.fails, of)
		}
	}
	slices.Sort(t.skips)
	slices.Sort(t.fails)
	t.problem = problem(text)
	if findings := cluster.Findings(text); len(findings) > 0 {
		t.finding = findings[0]
	}
	return t
}

// problemBytes is the maximum length of a failure reason.
const problemBytes = 200

// problem returns the first crash message, or else the first failed assertion, or else the last
// line that the test logged.
func problem(text []byte) string {
	text = []byte(markers.Replace(string(text)))
	line := crashLine.Find(text)
	if m := assertLine.FindSubmatch(text); line == nil && m != nil {
		line = m[1]
	}
	if all := errorLine.FindAll(text, -1); line == nil && len(all) > 0 {
		line = all[len(all)-1]
	}
	words := strings.Join(strings.Fields(string(line)), " ")
	return words[:min(len(words), problemBytes)]
}

// judgeRun derives an outcome and a reason from a test's exit status and output. Exit status 0 is
// not sufficient, because a pattern that matches no test also exits with 0.
//
// If a test passes but its binary then reports leaked goroutines, the test counts as failed only if
// the server is linked into the binary. For the other suites, the leak check is designed to run
// after a whole package, when the processes that earlier tests stopped have had time to exit.
func judgeRun(e exitReport, t tally, one test) (outcome, string) {
	linked := one.suite.linked
	switch {
	case e.TimedOut:
		return failed, "timed out"
	case one.suite.honest && t.finding != "":
		return failed, "a server reports a faulty member: " + t.finding
	case e.Exit != 0 && t.top == passed && !linked:
		return passed, "the test binary failed after the test had passed"
	case e.Exit != 0 && t.top == passed:
		return failed, "passed, but its process failed (a leak?): " + t.problem
	case e.Exit != 0:
		return failed, t.problem
	case t.top == "", t.top == passed && strings.Contains(one.run, "/") && t.passes == 0:
		return failed, "the test binary did not run it"
	}
	return t.top, ""
}
