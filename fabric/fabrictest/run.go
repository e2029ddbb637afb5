package fabrictest

import (
	"cmp"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
)

// testCase checks one statement of the port contract.
type testCase struct {
	name     string
	contract string // the rule under test, which is logged with the case
	members  int
	opt      Options // overrides of defaultOptions
	fn       func(*env)
}

var defaultOptions = Options{
	TicketTimeout: 5 * time.Second,
	IdleTimeout:   2 * time.Second,
	QueueBytes:    256 << 10,
	MaxFrame:      64 << 10,
	RowInterval:   20 * time.Millisecond,
}

// shortTicket sets a short ack timeout, for cases that wait for frames to time out.
var shortTicket = Options{TicketTimeout: 500 * time.Millisecond}

// shortTimeouts also sets a short idle timeout, for cases that wait until a dead peer is detected.
var shortTimeouts = Options{TicketTimeout: shortTicket.TicketTimeout, IdleTimeout: time.Second}

// longTimeout is longer than a busy machine stalls a process, but shorter than the suite waits if
// it tolerates stalls.
const longTimeout = poll.Timeout / 2

// options returns the limits with which the case runs the ports of f.
func (c *testCase) options(f *Factory) Options {
	defaults := defaultOptions
	if f.TolerateStalls {
		defaults.TicketTimeout = longTimeout
		defaults.IdleTimeout = longTimeout
	}

	return Options{
		TicketTimeout: cmp.Or(c.opt.TicketTimeout, defaults.TicketTimeout),
		IdleTimeout:   cmp.Or(c.opt.IdleTimeout, defaults.IdleTimeout),
		QueueBytes:    cmp.Or(c.opt.QueueBytes, defaults.QueueBytes),
		MaxFrame:      cmp.Or(c.opt.MaxFrame, defaults.MaxFrame),
		RowInterval:   cmp.Or(c.opt.RowInterval, defaults.RowInterval),
	}
}

func allCases() []testCase {
	return slices.Concat(orderCases, ticketCases, creditCases, refusalCases, rowCases,
		handlerCases, memberCases, closeCases, reportCases)
}

// caseNames returns the names of all cases.
func caseNames() []string {
	var names []string
	for _, c := range allCases() {
		names = append(names, c.name)
	}
	return names
}

// Run runs the named cases as subtests of t against the ports that f creates. If no names are
// given, it runs all cases.
func Run(t *testing.T, f Factory, names ...string) {
	for _, c := range named(t, names) {
		f.subtest(t, c.name, func(t *testing.T) { c.run(t, f) })
	}
}

// subtest runs test as a subtest of t, within a bubble if f requires one.
func (f Factory) subtest(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) {
		if f.Synctest {
			synctest.Test(t, test)
		} else {
			test(t)
		}
	})
}

func named(tb testing.TB, names []string) []testCase {
	all := allCases()
	if len(names) == 0 {
		return all
	}

	all = slices.DeleteFunc(all, func(c testCase) bool { return !slices.Contains(names, c.name) })
	if len(all) != len(names) {
		tb.Fatalf("fabrictest: unknown case name in %q", names)
	}
	return all
}

func (c *testCase) run(tb testing.TB, f Factory) {
	if f.TolerateStalls {
		f.Slack = cmp.Or(f.Slack, poll.Timeout)
		f.Timeout = cmp.Or(f.Timeout, poll.Timeout)
	} else {
		f.Slack = cmp.Or(f.Slack, 5*time.Second)
		f.Timeout = cmp.Or(f.Timeout, 15*time.Second)
	}

	tb.Logf("contract: %s", c.contract)
	e := newEnv(tb, &f, c)
	c.fn(e)
	e.finish()
}

// Violation is a failure that a test case reported.
type Violation struct {
	Case    string
	Message string
}

// Violations is like [Run], but returns the failures instead of reporting them to tb.
func Violations(tb testing.TB, f Factory, names ...string) []Violation {
	var found []Violation
	for _, c := range named(tb, names) {
		r := &recorder{TB: tb, name: c.name}
		r.do(func() { c.run(r, f) })
		for _, m := range r.messages {
			found = append(found, Violation{Case: c.name, Message: m})
		}
	}
	return found
}

// MixedLoadViolations runs a mixed load of frames and rows on a cluster of f and returns
// any contract violations. Use it to check that a port's settings do not affect what it delivers.
//
// The underlying network must not lose, corrupt or forge data, so a dropped datagram or a failed
// link also counts as a violation. The cluster does not need Kill, Restart or Cut.
func MixedLoadViolations(tb testing.TB, f Factory) []Violation {
	f.faultless = true
	return Violations(tb, f, mixedCase.name)
}

// recorder is a testing.TB that records failures instead of reporting them.
type recorder struct {
	testing.TB
	name string

	mu       sync.Mutex
	failed   bool
	skipped  bool
	messages []string
	cleanups []func()
}

// do runs f and then the cleanup functions, each in a new goroutine because FailNow and SkipNow
// exit the calling goroutine.
func (r *recorder) do(f func()) {
	for _, f := range []func(){f, r.cleanUp} {
		done := make(chan struct{})
		go func() {
			defer close(done)
			f()
		}()
		<-done
	}
}

func (r *recorder) cleanUp() {
	for {
		r.mu.Lock()
		n := len(r.cleanups)
		if n == 0 {
			r.mu.Unlock()
			return
		}
		f := r.cleanups[n-1]
		r.cleanups = r.cleanups[:n-1]
		r.mu.Unlock()

		// The lock is released, because a cleanup function may fail or register another.
		f()
	}
}

func (r *recorder) fail(message string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failed = true
	r.messages = append(r.messages, strings.TrimSpace(message))
}

func (r *recorder) Name() string              { return r.name }
func (r *recorder) Log(...any)                {}
func (r *recorder) Logf(string, ...any)       {}
func (r *recorder) Error(a ...any)            { r.fail(fmt.Sprintln(a...)) }
func (r *recorder) Errorf(f string, a ...any) { r.fail(fmt.Sprintf(f, a...)) }
func (r *recorder) Fail()                     { r.fail("failed") }

func (r *recorder) FailNow() {
	r.fail("failed")
	runtime.Goexit()
}

func (r *recorder) Fatal(a ...any) {
	r.Error(a...)
	runtime.Goexit()
}

func (r *recorder) Fatalf(f string, a ...any) {
	r.Errorf(f, a...)
	runtime.Goexit()
}

func (r *recorder) Skip(...any)          { r.SkipNow() }
func (r *recorder) Skipf(string, ...any) { r.SkipNow() }

func (r *recorder) SkipNow() {
	r.mu.Lock()
	r.skipped = true
	r.mu.Unlock()
	runtime.Goexit()
}

func (r *recorder) Failed() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failed
}

func (r *recorder) Skipped() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.skipped
}

func (r *recorder) Cleanup(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cleanups = append(r.cleanups, f)
}

// memberIDs returns n large, sparse IDs, to catch ports that use member IDs as indexes.
func memberIDs(n int) []fabric.MemberID {
	ids := make([]fabric.MemberID, n)
	for i := range ids {
		ids[i] = fabric.MemberID(0x8211_f1d0_f64f_3269 + uint64(i)*0x1f_3a5b_7c9d)
	}
	return ids
}
