package main

import (
	"path"
	"strings"
	"time"
)

// A kind identifies the server under test, which is stock etcd or etcd-dv.
type kind string

const (
	stock kind = "stock" // etcd as released
	dv    kind = "dv"    // the same etcd with the peer transport replaced
)

var bothKinds = []kind{stock, dv}

// A suite is a set of packages of etcd's test module that are built and run in the same way.
type suite struct {
	name  string
	about string
	// honest is true if the suite never corrupts a member, so that no server may report a faulty one.
	honest bool
	// pkgs lists directories of the test module. The first is the suite's main package.
	pkgs []string
	tags string
	env  []string
	// linked is set if the server is linked into the test binary, which is then built once for
	// stock etcd and once for etcd-dv. Otherwise the tests run separate binaries from a directory.
	linked bool
	// lastRelease is set if the tests also need a binary of the previous minor version.
	lastRelease bool
	// optional is set if the suite runs only when it is requested by name.
	optional bool
	// edits lists changes to the test module that apply only to this suite.
	edits []edit
	// timeout bounds each test.
	timeout time.Duration
	// tests generates the tests to run. If it is nil, all tests of the packages are run.
	tests func(*suite, config) []test
}

// An edit replaces every occurrence of a string in a file of the test module.
type edit struct{ file, old, new string }

const (
	linkedTimeout     = 5 * time.Minute
	processTimeout    = 10 * time.Minute
	robustnessTimeout = 10 * time.Minute
)

// minimalEnv selects the smaller of the two end-to-end test matrices in package common.
const minimalEnv = "E2E_TEST_MINIMAL=true"

// catalog lists all suites in the order in which they run.
var catalog = []*suite{
	{
		name: "integration", about: "in-process clusters",
		pkgs: []string{"integration"}, linked: true, timeout: linkedTimeout,
	},
	{
		name: "clientv3", about: "the client against in-process clusters",
		pkgs: []string{
			"integration/clientv3", "integration/clientv3/concurrency", "integration/clientv3/connectivity",
			"integration/clientv3/examples", "integration/clientv3/experimental/recipes", "integration/clientv3/lease",
			"integration/clientv3/naming", "integration/clientv3/snapshot", "integration/clientv3/watch",
		},
		linked: true, timeout: linkedTimeout,
	},
	{
		name: "other", about: "embedding, snapshots and the gRPC proxy",
		// integration/v2store is omitted because it does not link the server.
		pkgs:   []string{"integration/embed", "integration/snapshot", "integration/proxy/grpcproxy"},
		linked: true, timeout: linkedTimeout,
	},
	{
		name: "common-integration", about: "the common tests on in-process clusters",
		pkgs: []string{"common"}, tags: "integration", linked: true, timeout: linkedTimeout,
	},
	{
		name: "common-e2e", about: "the common tests on real processes, with the small matrix",
		pkgs: []string{"common"}, tags: "e2e", env: []string{minimalEnv}, lastRelease: true, timeout: processTimeout,
	},
	{
		name: "e2e", about: "end-to-end tests on real processes",
		pkgs: []string{"e2e"}, tags: "e2e", lastRelease: true, timeout: processTimeout,
	},
	{
		name: "common-e2e-full", about: "the common tests on real processes, with automatic TLS and mixed versions",
		pkgs: []string{"common"}, tags: "e2e", lastRelease: true, optional: true, timeout: processTimeout,
	},
	{
		name: "robustness", about: "faults under load, checked for linearizability",
		pkgs: []string{"robustness"}, optional: true, timeout: robustnessTimeout, tests: robustnessRuns, edits: robustnessEdits,
		env: []string{serverLogsEnv}, honest: true,
	},
}

func suiteByName(name string) *suite {
	for _, s := range catalog {
		if s.name == name {
			return s
		}
	}
	return nil
}

// label returns the prefix that identifies a package of the suite in test IDs.
func (s *suite) label(pkg string) string {
	if pkg == s.pkgs[0] && s.name != "other" {
		return s.name
	}
	return s.name + "/" + path.Base(pkg)
}

// program returns the file name of a package's test binary.
func (s *suite) program(pkg string) string {
	name := strings.ReplaceAll(pkg, "/", "_")
	if s.tags != "" {
		name += "-" + s.tags
	}
	return name + ".test"
}

// disabledFeatures lists the tests that rely on a read failing or waiting while the leader is unreachable, or on
// its returning wrong data, and for each the features of etcd-dv that prevent that. Those are off during the test.
var disabledFeatures = map[string]string{
	// This test demands the error "leader changed".
	"TestDropReadUnderNetworkPartition": "retry,quorum-reads",
	// This test takes a successful read as proof that a new leader has been elected.
	"TestWaitLeader_MemberStop": "quorum-reads",
	// This test reads from the member that it has corrupted.
	"TestV3CorruptAlarm": "data-check",
}

// A test is the unit of execution. Each runs in its own process and has its own stored results.
type test struct {
	suite *suite
	pkg   string
	name  string
	run   string   // value of -test.run
	group string   // optional group for additional counts in the summary
	env   []string // added to the suite's environment
}

// id returns a name that is unique among all tests.
func (t test) id() string { return t.suite.label(t.pkg) + "." + t.name }
