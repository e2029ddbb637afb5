package commands

import (
	"cmp"
	"fmt"
	"go/build"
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
	testFunction   = regexp.MustCompile(`(?m)^func ((?:Test|Benchmark|Example)\w*)\(`)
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

// variable returns the value of the make variable or flag name in c, or "" if c does not set it.
func (c command) variable(name string) string {
	for i, w := range c {
		if value, ok := strings.CutPrefix(w, name+"="); ok {
			return value
		}
		if w == name && i+1 < len(c) {
			return c[i+1]
		}
	}
	return ""
}

// targetTags holds the build tags that each make target for tests uses.
var targetTags = map[string][]string{
	"test":            {"patched"},
	"test-e2e":        {"patched", "e2e"},
	"test-long":       {"patched", "e2e", "long"},
	"test-kubernetes": {"patched", "e2e", "long"},
	"test-deploy":     {"patched", "e2e", "long"},
	"package-test":    {"patched", "e2e", "long"},
	"test-rdma":       {"verbs"},
}

// A selection describes the tests or benchmarks that a command runs.
type selection struct {
	pkg  string // pattern relative to the repository's root; the first if the command has several
	run  string // regular expression for their names
	tags []string
}

// selection returns what c selects. The fields pkg and run are empty if c does not select tests.
func (c command) selection() selection {
	if !c.contains([]string{"go", "test"}) {
		return selection{pkg: c.variable("PKG"), run: c.variable("RUN"), tags: targetTags[c[1]]}
	}

	s := selection{
		run:  cmp.Or(c.variable("-bench"), c.variable("-run")),
		tags: strings.Split(c.variable("-tags"), ","),
	}
	if i := slices.IndexFunc(c, func(w string) bool { return strings.HasPrefix(w, "./") }); i >= 0 {
		s.pkg = filepath.Join(c.variable("-C"), c[i])
	}
	return s
}

// checkSelectsTests verifies that the package that c selects exists, and that each alternative in its
// pattern matches a test there. go test succeeds silently when a test has been renamed, or has moved
// to a file with another build tag.
func checkSelectsTests(c command) error {
	s := c.selection()
	if s.pkg == "" && s.run == "" {
		return nil
	}
	tests, err := testNames(filepath.Join(root, strings.TrimSuffix(s.pkg, "...")), s.tags)
	if err != nil {
		return fmt.Errorf("%s: %w", c, err)
	}
	run, _, _ := strings.Cut(s.run, "/")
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

// testNames returns the names of the tests and benchmarks in dir and its subdirectories that are
// compiled with the given build tags.
func testNames(dir string, tags []string) (names []string, err error) {
	target := build.Default
	target.BuildTags = tags

	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && path != dir && strings.HasPrefix(d.Name(), ".") {
			return fs.SkipDir
		}
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		if compiled, err := target.MatchFile(filepath.Split(path)); !compiled {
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
		"make test-long PKG=./missing":                                             "no such file",
		"make test-long RUN=TestMissing$":                                          "no test matches TestMissing$",
		"make test PKG=./integration/release/commands RUN=^Test(Stale.*|Missing)$": "no test matches ^TestMissing$",
		"make test PKG=./internal/base/version RUN=TestStaleTestSelection":         "no test matches",
		"make test PKG=./integration/e2e/etcddv RUN=TestHooksHaveNoDataRace":       "no test matches",
		"go test -C integration ./e2e/etcddv -run TestHooksHaveNoDataRace":         "no test matches",
	} {
		if err := checkSelectsTests(parse(line)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("checkSelectsTests(%q) = %v, want an error with %q", line, err, want)
		}
	}
	if err := checkRunByCI("make uninstall"); err == nil {
		t.Error("checkRunByCI accepted make uninstall, which CI does not run")
	}
}
