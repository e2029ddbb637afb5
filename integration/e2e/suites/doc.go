// Suites runs etcd's own tests against stock etcd and etcd-dv, and compares the results.
//
//	go run -C integration ./e2e/suites                  # all suites on both binaries; two hours the first time
//	go run -C integration ./e2e/suites --preset smoke   # a few minutes
//	go run -C integration ./e2e/suites --suite e2e --only 'TestMemberReplace|TestCtlV3Member'
//	go run -C integration ./e2e/suites --shard 1/4      # a quarter of the tests
//	go run -C integration ./e2e/suites --suite robustness --binary dv --runs 40
//	go run -C integration ./e2e/suites --list; … --report; … --help
//
// # Building
//
// The modules etcdctl and etcdutl are downloaded at the version of the server in go.mod, and the
// module tests at its version in integration/go.mod, which can be an earlier patch release. The
// test module is copied to ROOT/.build/suites and adapted there. One file that needs an unpublished
// module is removed, symbolic links to the certificates are restored, and the robustness tests are
// changed to read their fault from an environment variable.
//
// Suites that link the server into the test binary are built twice, with the released server and
// with the one that internal/etcd/patch produces. The other suites are built once, and run against a
// directory that contains etcd, etcdctl, etcdutl and the previous minor version. Stock etcd has the
// libraries of its release. Both servers are built without paths or VCS information, so the same
// code yields the same binary in every checkout.
//
// Each test runs in its own process and, as root or with user namespaces, in its own network
// namespace. Fixed ports therefore never conflict, no traffic leaves the machine, and tests that
// look for the host's address find one. The caller's ETCD_DV_* variables are passed to etcd-dv, and
// all other etcd variables are removed.
//
// # Results
//
// Results are stored as JSON lines in the user's cache directory (see --cache and
// RAFTDV_SUITES_CACHE), by suite and by a hash of the test's binaries and settings. A test that
// passed or was skipped under the same hash is not run again. An interrupted run therefore resumes,
// a second checkout reuses the results of stock etcd, and a change to the transport reruns only
// etcd-dv. Binaries are copied before they are used, so it is safe to rebuild during a run. The
// logs of failed tests are kept in the same directory.
//
// # Verdicts
//
// A test that fails with either binary is rerun three times in isolation with both. It counts as
// worse with etcd-dv if the reruns fail at least once with etcd-dv and never with stock etcd, or
// always with etcd-dv and not always with stock etcd. It also counts as worse if etcd-dv skips a
// test or subtest that stock etcd runs. The exit status is 1 if any test is worse, 2 if nothing
// could be run, and 3 if some tests were not run.
//
// A robustness run that ends with "linearization: Timeout" is inconclusive and counts as failed.
// etcd's checker tries every point at which an unanswered write may have taken effect. That can
// exceed its limit of five minutes if a dozen such writes overlap, or if lost transactions delete
// keys that others deleted too, because it then assumes that they were applied. The history and the
// members' logs are kept in the results directory.
//
// # Processes
//
// etcd's tests start each server in its own session, so killing a process group does not reach the
// servers. Each test therefore runs under a shim, which is this binary acting as a subreaper. The
// shim kills leftover processes and tests that time out, and kills everything if the main process
// exits for any reason.
package main
