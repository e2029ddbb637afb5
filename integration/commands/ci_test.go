package commands

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	// shellSeparator matches the text that may precede a command in a script or workflow.
	shellSeparator = regexp.MustCompile(`&&|\|\||\brun: `)
	testFunction   = regexp.MustCompile(`(?m)^func (Test\w*)\(`)
	// runAlternatives splits a -run pattern of the form prefix(a|b)suffix.
	runAlternatives = regexp.MustCompile(`^([^()]*)\(([^()]*)\)([^()]*)$`)
)

// ciCommands returns the commands that .ci/run and the GitHub workflows run.
func ciCommands() (all []command, err error) {
	files, err := filepath.Glob(filepath.Join(root, ".github/workflows/*.yml"))
	if err != nil {
		return nil, err
	}
	for _, file := range append(files, filepath.Join(root, ".ci/run")) {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(string(text)) {
			for _, part := range shellSeparator.Split(line, -1) {
				if c := parse(part); c != nil {
					all = append(all, c)
				}
			}
		}
	}
	return all, nil
}

// checkRunByCI returns an error unless CI runs a command that contains the given words.
func checkRunByCI(words string) error {
	all, err := ciCommands()
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(all, func(c command) bool { return c.contains(strings.Fields(words)) }) {
		return fmt.Errorf("neither .ci/run nor a workflow runs %q: update sizes_test.go", words)
	}
	return nil
}

// variable returns the value of the make variable name in c, or "" if c does not set it.
func (c command) variable(name string) string {
	for _, w := range c {
		if value, ok := strings.CutPrefix(w, name+"="); ok {
			return value
		}
	}
	return ""
}

// checkSelectsTests verifies that the directory in PKG exists, and that each alternative in RUN
// matches a test in it. go test succeeds silently when a renamed test no longer matches.
func checkSelectsTests(c command) error {
	pkg, run := c.variable("PKG"), c.variable("RUN")
	if pkg == "" && run == "" {
		return nil
	}
	tests, err := testNames(filepath.Join(root, strings.TrimSuffix(pkg, "...")))
	if err != nil {
		return fmt.Errorf("%s: %w", c, err)
	}
	run, _, _ = strings.Cut(run, "/")
	prefix, suffix := "", ""
	if m := runAlternatives.FindStringSubmatch(run); m != nil {
		prefix, run, suffix = m[1], m[2], m[3]
	}
	for alternative := range strings.SplitSeq(run, "|") {
		pattern, err := regexp.Compile(prefix + alternative + suffix)
		if err != nil {
			return fmt.Errorf("%s: %w", c, err)
		}
		if !slices.ContainsFunc(tests, pattern.MatchString) {
			return fmt.Errorf("%s: no test matches %s", c, pattern)
		}
	}
	return nil
}

// testNames returns the names of the test functions in dir and its subdirectories.
func testNames(dir string) (names []string, err error) {
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && path != dir && strings.HasPrefix(d.Name(), ".") {
			return fs.SkipDir
		}
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := os.ReadFile(path)
		for _, m := range testFunction.FindAllSubmatch(text, -1) {
			names = append(names, string(m[1]))
		}
		return err
	})
	return names, err
}

func TestCICommandsSelectExistingTests(t *testing.T) {
	all, err := ciCommands()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range all {
		if err := checkSelectsTests(c); err != nil {
			t.Error(err)
		}
	}
}

func TestStaleTestSelectionInCommandIsDetected(t *testing.T) {
	for line, want := range map[string]string{
		"make test-long PKG=./missing":                                     "no such file",
		"make test-long RUN=TestMissing$":                                  "no test matches TestMissing$",
		"make test PKG=./integration/commands RUN=^Test(Stale.*|Missing)$": "no test matches ^TestMissing$",
		"make test PKG=./internal/version RUN=TestStaleTestSelection":      "no test matches",
	} {
		if err := checkSelectsTests(parse(line)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("checkSelectsTests(%q) = %v, want an error with %q", line, err, want)
		}
	}
	if err := checkRunByCI("make uninstall"); err == nil {
		t.Error("checkRunByCI accepted make uninstall, which CI does not run")
	}
}
