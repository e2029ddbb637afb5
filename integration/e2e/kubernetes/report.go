package kubernetes

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/internal/base/errlist"
)

const (
	// slowRequest is the longest that a request may take at an API server whose etcd member is not
	// the one that fails.
	slowRequest = time.Second
	// slowBalancer is the longest that a request may take at an API server whose
	// load balancer has to move it to another member.
	slowBalancer = 5 * time.Second
)

// The systems that are compared.
const (
	stock = "stock"
	dv    = "etcd-dv"
)

// A role classifies an API server by how the failure or restart of an etcd member affects it.
type role string

const (
	survivor role = "its member survives"
	balanced role = "HAProxy replaces its member"
	direct   role = "all endpoints, no HAProxy"
	// A stranded API server runs on the same node as the etcd member that fails, and is configured
	// with no other member.
	stranded role = "its only member fails"
	// restarted classifies all API servers during a rolling restart of etcd, which affects them
	// equally.
	restarted role = "all"
)

// A tally summarizes the requests to a set of API servers that a fault affects in the same way.
type tally struct {
	requests, failed int
	slow             int // requests that took longer than slowRequest
	slowest          time.Duration
	firstError       error
	// lostLeases counts controller managers that exited because they could not
	// renew their leader lease.
	lostLeases int
	// unrecovered counts the injected faults from which the API server did not recover until they
	// were repaired.
	unrecovered int
}

// record adds one request to t.
func (t *tally) record(took time.Duration, err error) {
	t.requests++
	t.slowest = max(t.slowest, took)
	if took > slowRequest {
		t.slow++
	}
	if err != nil {
		t.failed++
		t.firstError = cmp.Or(t.firstError, err)
	}
}

// check returns an error if the results in t are worse than etcd-dv guarantees for API servers with
// role r.
func (t *tally) check(r role) error {
	if r == direct || r == stranded {
		return nil // these API servers have lost their only etcd member, which no peer transport can make up for
	}
	var errs errlist.List
	errs.AddIf(t.requests == 0, "no request was sent to the API server")
	errs.AddIf(t.lostLeases > 0, "%d controller managers lost their lease", t.lostLeases)
	errs.AddIf(t.unrecovered > 0, "the API server did not recover during %d of the injected faults", t.unrecovered)
	errs.AddIf(r == survivor && t.failed > 0,
		"%d of %d requests failed, the first with: %w", t.failed, t.requests, t.firstError)
	if limit, ok := map[role]time.Duration{survivor: slowRequest, balanced: slowBalancer}[r]; ok && t.slowest > limit {
		errs = append(errs, fmt.Errorf("the slowest request took %v, more than %v", t.slowest, limit))
	}
	return errors.Join(errs...)
}

// A row identifies one line of a report.
type row struct {
	topology, event string
	role            role
}

type cell struct {
	row
	system string
}

// A report holds the request statistics of each table row, for stock etcd and for etcd-dv. The zero
// value is empty.
type report struct {
	rows    []row // in order of first use
	tallies map[cell]*tally
}

// tally returns the request statistics of one table row for a system (stock etcd or etcd-dv), and
// creates them if necessary.
func (r *report) tally(w row, system string) *tally {
	if !slices.Contains(r.rows, w) {
		r.rows = append(r.rows, w)
	}
	if r.tallies == nil {
		r.tallies = map[cell]*tally{}
	}
	c := cell{w, system}
	r.tallies[c] = cmp.Or(r.tallies[c], new(tally))
	return r.tallies[c]
}

// check returns an error for each guarantee that system violated in a topology.
func (r *report) check(topology, system string) error {
	var errs []error
	for _, w := range r.rows {
		if t := r.tallies[cell{w, system}]; t != nil && w.topology == topology {
			if err := t.check(w.role); err != nil {
				errs = append(errs, fmt.Errorf("%s, %s, API servers of the category \"%s\": %w", system, w.event, w.role, err))
			}
		}
	}
	return errors.Join(errs...)
}

// String returns the report as a Markdown table. It omits the API servers whose only etcd member
// failed, because their figures only reflect how long the fault lasted.
func (r *report) String() string {
	var b strings.Builder
	b.WriteString(
		"| topology | event | API server | stock: failed | above 1 s | slowest | leases lost | etcd-dv: failed | above 1 s | slowest | leases lost |\n",
	)
	b.WriteString(strings.Repeat("| --- ", 11) + "|\n")
	for _, w := range r.rows {
		if w.role == stranded {
			continue
		}
		fmt.Fprintf(&b, "| %s | %s | %s |", w.topology, w.event, w.role)
		for _, system := range []string{stock, dv} {
			if t := r.tallies[cell{w, system}]; t != nil {
				fmt.Fprintf(&b, " %d of %d | %d | %.2f s | %d |", t.failed, t.requests, t.slow, t.slowest.Seconds(), t.lostLeases)
			} else {
				b.WriteString(strings.Repeat(" – |", 4))
			}
		}
		b.WriteString("\n")
	}
	return b.String()
}
