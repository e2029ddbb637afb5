package storm

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// problemsOf returns the problems of a scenario that must be invalid.
func problemsOf(t *testing.T, text string) []Problem {
	t.Helper()
	_, err := Parse("x.yaml", []byte(text))
	e, ok := errors.AsType[*SpecError](err)
	if !ok {
		t.Fatalf("Parse() = %v for\n%s", err, text)
	}
	return e.Problems
}

// The last key of each step is wrong. If another value would suit it, it is also tried as a variable.
func TestProblemOfAStepHasTheLineOfItsKeyOrValue(t *testing.T) {
	for _, tt := range []struct{ keys, valid string }{
		{keys: "target: leader, fault: crsh", valid: "kill"},
		{keys: "fault: kill, target: m4", valid: "m3"},
		{keys: "fault: kill, target: boss", valid: "leader"},
		{keys: "fault: kill, target: m1->m2", valid: "m1"},
		{keys: "fault: ring, target: leader"},
		{keys: "fault: kill, target: leader, at: 9s", valid: "1s"},
		{keys: "fault: kill, target: leader, at: soon", valid: "1s"},
		{keys: "fault: kill, target: leader, delay: 5ms"},
		{keys: "fault: kill, target: leader, limit: 5"},
		{keys: "fault: kill, target: leader, phase: victory"},
		{keys: "fault: kill, target: nominee, phase: late", valid: "victory"},
		{keys: "fault: kill, target: leader, count: 2", valid: "1"},
		{keys: "fault: loss, target: leader, loss: 2", valid: "0.1"},
		{keys: "fault: delay, target: leader, delay: 5ms, jitter: 9ms", valid: "1ms"},
		{keys: "fault: pause, target: leader, for: 1s, vary: 2s", valid: "1ms"},
		{keys: "fault: pause, target: leader, for: 1ms, every: 2ms", valid: "1s"},
		{keys: "fault: pause, target: leader, every: 1s, for: 2s", valid: "1ms"},
		{keys: "fault: campaign, target: follower, for: 2s"},
	} {
		step := "timeline:\n  - " + strings.ReplaceAll(tt.keys, ", ", "\n    ")
		scenarios := []string{"name: x\n" + step}
		if i := strings.LastIndex(step, " "); tt.valid != "" {
			scenarios = append(scenarios, fmt.Sprintf("name: x\n%s $v\nmatrix:\n  v:\n  - %s\n  -%s", step[:i], tt.valid, step[i:]))
		}

		for _, text := range scenarios {
			last := 1 + strings.Count(text, "\n")
			if got := problemsOf(t, text); slices.ContainsFunc(got, func(p Problem) bool { return p.Line != last }) {
				t.Errorf("the problems are %+v, want them in the last line of\n%s", got, text)
			}
		}
	}
}

func TestProblemOfAListedValueHasItsLine(t *testing.T) {
	for keys, values := range map[string]string{
		"workload: {rate: $v}":                                  "v: [5,\n0]",
		"first_leader: $v":                                      "v: [m1,\nm4]",
		"priorities: {m1: $v}":                                  "v: [5,\n999]",
		"sites: {a: m1+m2, b: $v}\ndistances: {a<->b: 5ms}":     "v: [m3,\nm4]",
		"sites: {a: m1+m2, b: m3}\ndistances: {a<->b: $v}":      "v: [5ms,\nfar]",
		"claim: A preset needs more members.":                   "members: 1, fault: [none,\nchained]",
		"claim: The timeout is no multiple of the heartbeat.  ": "election: [1s,\n1050ms]",
	} {
		text := fmt.Sprintf("name: x\n%s\nmatrix: {%s}", keys, values)
		if got := problemsOf(t, text); got[0].Line != 1+strings.Count(text, "\n") {
			t.Errorf("the problems are %+v, want them in the last line of\n%s", got, text)
		}
	}
}

// Each key gets a value of the wrong type, and then the example that the error suggests.
func TestValueOfTheWrongFormGetsAnExampleThatWorks(t *testing.T) {
	context := map[string]string{
		"exclude":   "matrix: {members: [3, 5], rtt: 30ms}",
		"sites":     "distances: {east<->west: 40ms}",
		"distances": "sites: {east: m1+m2, west: m3}",
		"baseline":  "matrix: {transport: stock}",
	}
	for _, key := range known(nil) {
		others := "name: x\n" + context[key] + "\n"
		if key == "name" {
			others = ""
		}

		what := problemsOf(t, others+key+": true")[0].What
		_, example, _ := strings.Cut(what, ", like ")
		if key == "warm_up" || key == "duration" {
			example = key + ": " + strings.Fields(example)[0]
		}
		if _, err := Parse("x.yaml", []byte(others+example)); err != nil || !strings.HasPrefix(example, key+": ") {
			t.Errorf("%s gets the advice %q, which yields the error %v", key, what, err)
		}
	}
}

func TestMisspelledVariableGetsTheRightForm(t *testing.T) {
	for value, want := range map[string]string{"${len}": "like $len", "$(len)": "like $len", "$": "like $length"} {
		got := problemsOf(t, "name: x\ntimeline:\n- fault: pause\n  target: leader\n  for: "+value)
		if len(got) != 1 || !strings.HasSuffix(got[0].What, want) {
			t.Errorf("%s has the problems %+v, want one that ends with %q", value, got, want)
		}
	}
}
