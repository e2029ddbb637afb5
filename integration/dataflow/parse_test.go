package dataflow

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestParseReportsAllProblemsWithFileAndLine(t *testing.T) {
	text := readFile(t, "testdata/invalid.yaml")
	var want []string
	for i, line := range strings.Split(text, "\n") {
		if _, message, ok := strings.Cut(line, " # "); ok {
			want = append(want, fmt.Sprintf("invalid.yaml:%d: %s", i+1, message))
		}
	}
	_, err := Parse("invalid.yaml", []byte(text))
	got := strings.Split(fmt.Sprint(err), "\n")
	if len(got) != len(want) {
		t.Fatalf("got %d problems, want %d:\n%v", len(got), len(want), err)
	}
	for i := range got {
		if !strings.HasPrefix(got[i], want[i]) {
			t.Errorf("got %q, want %q", got[i], want[i])
		}
	}
}

func TestParseReportsMalformedFilesWithFileAndLine(t *testing.T) {
	for text, want := range map[string]string{
		"":                          "f:1: the file is empty",
		"---":                       `missing field "inputs"`,
		"\n[a]":                     "f:2: expected a mapping",
		"inputs: {a: }":             `f:1: missing field "components"`,
		"inputs: {}\ncomponents:":   "f:1: expected at least one entry\nf:2: expected at least one entry",
		"a: b\n---\nc: d":           "f:2: unexpected second document",
		"a: b: c\nd: e":             "f:1: invalid YAML",
		"a: b\nc: d\ne: {f\ng: h\n": "f:3: invalid YAML",
		"a:\n\tb: c\nd: e":          "f:2: invalid YAML",
		"a: b\ngate: *\nd: e":       "f:2: invalid YAML",
		"a: b\nc: *x\nd: e":         "f:2: invalid YAML: unknown anchor",
		"a: b\nc: \xff\nd: e":       "f:2: invalid YAML",
	} {
		if _, err := Parse("f", []byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func FuzzParseAndAnalyze(f *testing.F) {
	files, _ := filepath.Glob(examples + "*.yaml")
	for _, name := range append(files, "testdata/invalid.yaml") {
		f.Add(readFile(f, name))
	}
	located := regexp.MustCompile(`^(f:[1-9]\d*: .+\n)+$`)
	f.Fuzz(func(t *testing.T, text string) {
		flow, err := Parse("f", []byte(text))
		if err != nil {
			if !located.MatchString(err.Error() + "\n") {
				t.Fatalf("error without file and line: %v", err)
			}
			return
		}
		r, again := Analyze(flow), Analyze(flow)
		if r.WithPlan > min(r.Label, Run) {
			t.Errorf("the plan turns %s into %s", r.Label, r.WithPlan)
		}
		if r.String() != again.String() || r.DOT() != again.DOT() {
			t.Error("two analyses of the same flow differ")
		}
	})
}
