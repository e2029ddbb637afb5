package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/raftdv/dv/internal/base/errlist"
)

const (
	cacheEnv      = "RAFTDV_SUITES_CACHE"
	defaultReruns = 3
	defaultRuns   = 40
	maxJobs       = 64
)

// config holds the parsed command line.
type config struct {
	root   string // directory of the main module
	build  string // directory for generated files and binaries
	cache  string // directory for results
	suites []string
	preset string
	kinds  []kind
	only   *regexp.Regexp
	shard  shard

	jobs        int
	testTimeout time.Duration // 0 means the suite's default
	limit       time.Duration // 0 means no limit
	reruns      int
	runs        int
	pinned      bool
	fresh       bool

	action action
}

// An action selects whether to run the tests, list them, or report stored results.
type action int

const (
	actionRun action = iota
	actionList
	actionReport
)

// A shard is part i of n, counted from 1.
type shard struct{ i, n int }

// includes reports whether the shard contains the k'th test. Every test is in exactly one of the n
// shards.
func (s shard) includes(k int) bool { return s.n <= 1 || k%s.n == s.i-1 }

func parseShard(text string) (shard, error) {
	if text == "" {
		return shard{1, 1}, nil
	}
	a, b, ok := strings.Cut(text, "/")
	i, err1 := strconv.Atoi(a)
	n, err2 := strconv.Atoi(b)
	if !ok || err1 != nil || err2 != nil || i < 1 || n < 1 || i > n {
		return shard{}, fmt.Errorf("invalid --shard=%q: use i/n with 1 <= i <= n, such as 1/4", text)
	}
	return shard{i, n}, nil
}

// A commandLine holds the raw flag values that need further parsing.
type commandLine struct {
	suites, binary, only, shard string
	list, report                bool
}

func (c *config) flags(out io.Writer) (*flag.FlagSet, *commandLine) {
	var cl commandLine
	fs := flag.NewFlagSet("suites", flag.ContinueOnError)
	fs.SetOutput(out)
	fs.Usage = func() { usage(out, fs) }
	fs.StringVar(&c.root, "root", "..", "root directory of the repository")
	fs.StringVar(&c.build, "build", "", "directory for generated files and binaries (default ROOT/.build/suites)")
	fs.StringVar(&c.cache, "cache", os.Getenv(cacheEnv),
		"directory for results (default raftdv-suites in the user's cache directory; also "+cacheEnv+")")
	fs.StringVar(&cl.suites, "suite", "", "comma-separated list of suites, or all (default: all that are not optional)")
	fs.StringVar(&c.preset, "preset", "", "smoke: run only the tests most relevant to the transport, in a few minutes")
	fs.StringVar(&cl.binary, "binary", "both", "stock, dv or both")
	fs.StringVar(&cl.only, "only", "", "run only tests whose name, as printed by --list, matches this regular expression")
	fs.StringVar(&cl.shard, "shard", "", "i/n: run only the i-th of n shards")
	fs.IntVar(&c.jobs, "jobs", 1, "number of tests to run in parallel; more than 1 needs network namespaces")
	fs.DurationVar(&c.testTimeout, "test-timeout", 0, "timeout of each test (default: the suite's timeout)")
	fs.DurationVar(&c.limit, "limit", 0, "stop after this long and report the results so far (default: no limit)")
	fs.IntVar(&c.reruns, "reruns", defaultReruns, "how often a failed test is rerun in isolation on both binaries")
	fs.IntVar(&c.runs, "runs", defaultRuns, "number of runs of the robustness suite")
	fs.BoolVar(&c.pinned, "pinned", false, "connect the clients of the robustness suite to only two members")
	fs.BoolVar(&c.fresh, "fresh", false, "rerun all tests, ignoring stored results")
	fs.BoolVar(&cl.list, "list", false, "list the selected tests without running them")
	fs.BoolVar(&cl.report, "report", false, "print the table of stored results without running any test")
	return fs, &cl
}

// parseConfig parses the arguments. It returns all errors in them, or flag.ErrHelp.
func parseConfig(args []string, out io.Writer) (c config, err error) {
	fs, cl := c.flags(out)
	if err := fs.Parse(args); err != nil {
		return c, err
	}
	var errs [7]error
	if fs.NArg() > 0 {
		errs[0] = fmt.Errorf("unexpected argument %q", fs.Arg(0))
	}
	c.kinds, errs[1] = parseKinds(cl.binary)
	c.shard, errs[2] = parseShard(cl.shard)
	c.only, errs[3] = parseOnly(cl.only)
	c.action, errs[4] = oneAction(cl.list, cl.report)
	c.suites, errs[5] = parseSuites(cl.suites, c.preset)
	errs[6] = errors.Join(c.bounds(), c.locate())
	return c, errors.Join(errs[:]...)
}

func parseOnly(text string) (*regexp.Regexp, error) {
	if text == "" {
		return nil, nil
	}
	only, err := regexp.Compile(text)
	if err != nil {
		return nil, fmt.Errorf("--only: %w", err)
	}
	return only, nil
}

func usage(out io.Writer, fs *flag.FlagSet) {
	fmt.Fprint(out, "usage: go run -C integration ./e2e/suites [flags]\n\nsuites:\n")
	for _, s := range catalog {
		note := ""
		if s.optional {
			note = " (only when named)"
		}
		fmt.Fprintf(out, "  %-20s %s%s\n", s.name, s.about, note)
	}
	fmt.Fprint(out, "\nflags:\n")
	fs.PrintDefaults()
}

func parseKinds(text string) ([]kind, error) {
	switch kind(text) {
	case stock, dv:
		return []kind{kind(text)}, nil
	case "both":
		return bothKinds, nil
	}
	return nil, fmt.Errorf("invalid --binary=%q: use stock, dv or both", text)
}

func oneAction(list, report bool) (action, error) {
	switch {
	case list && report:
		return actionRun, errors.New("--list and --report are mutually exclusive")
	case list:
		return actionList, nil
	case report:
		return actionReport, nil
	}
	return actionRun, nil
}

// parseSuites returns the names of the selected suites in catalog order.
func parseSuites(text, preset string) ([]string, error) {
	if preset != "" {
		return presetSuites(text, preset)
	}
	var errs errlist.List
	asked := strings.Split(text, ",")
	for _, name := range asked {
		errs.AddIf(text != "" && name != "all" && suiteByName(name) == nil,
			"--suite: unknown suite %q: see --help", name)
	}
	var names []string
	for _, s := range catalog {
		if slices.Contains(asked, s.name) || slices.Contains(asked, "all") || text == "" && !s.optional {
			names = append(names, s.name)
		}
	}
	return names, errors.Join(errs...)
}

func presetSuites(text, preset string) ([]string, error) {
	if preset != "smoke" {
		return nil, fmt.Errorf("unknown --preset=%q: the only preset is smoke", preset)
	}
	if text != "" {
		return nil, errors.New("--preset and --suite are mutually exclusive")
	}
	var names []string
	for _, s := range catalog {
		if len(smoke[s.name]) > 0 {
			names = append(names, s.name)
		}
	}
	return names, nil
}

func (c *config) bounds() error {
	var errs errlist.List
	errs.AddIf(c.jobs < 1 || c.jobs > maxJobs, "invalid --jobs=%d: use 1 to %d", c.jobs, maxJobs)
	errs.AddIf(c.reruns < 1, "invalid --reruns=%d: use 1 or more", c.reruns)
	errs.AddIf(c.runs < 1, "invalid --runs=%d: use 1 or more", c.runs)
	errs.AddIf(c.testTimeout < 0 || c.limit < 0, "--test-timeout and --limit cannot be negative")
	return errors.Join(errs...)
}

// locate applies the default directories and makes all paths absolute.
func (c *config) locate() (err error) {
	if c.root, err = filepath.Abs(c.root); err != nil {
		return err
	}
	if c.build == "" {
		c.build = filepath.Join(c.root, ".build", "suites")
	}
	if c.cache == "" {
		dir, err := os.UserCacheDir()
		if err != nil {
			return fmt.Errorf("find a directory for results: %w: specify one with --cache", err)
		}
		c.cache = filepath.Join(dir, "raftdv-suites")
	}
	if c.build, err = filepath.Abs(c.build); err != nil {
		return err
	}
	c.cache, err = filepath.Abs(c.cache)
	return err
}
