package jepsen

import (
	"fmt"
	"slices"
	"time"

	"github.com/aclements/go-moremath/stats"
	"github.com/dustin/go-humanize/english"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/jepsen/workload"
)

const (
	// minSessionTTL lets a session survive one renewal that runs into etcd's request timeout of 7 s.
	minSessionTTL = 15 * time.Second
	// sharedSessions is the number of sessions of each member's first client.
	sharedSessions = 40
	// termsSignificance is the significance level of the statistical test for whether etcd-dv
	// starts more raft terms than stock etcd. Reaching it takes 8 terms against none, 11 against 1,
	// or 18 against 5.
	termsSignificance = 0.005
	// allNemeses labels the total over all faults of a test.
	allNemeses = "all nemeses"
)

// sessionTTL returns the lease TTL of the client sessions that measure availability. It is at least
// twice as long as any ordinary fault, so that a correct cluster never loses a session by chance.
// Long-lasting faults exceed it.
func (t *Test) sessionTTL() time.Duration { return max(minSessionTTL, longIntervals*t.Interval) }

// Availability counts the requests and lease sessions of clients that use clientv3 as applications
// do, during one fault or summed over several faults.
type Availability struct {
	Requests int `json:"requests"`
	Failed   int `json:"failed"`
	Sessions int `json:"sessions"`
	Lost     int `json:"lost"`
	// Terms is the number of terms that began between the start of the fault and the recovery from it.
	Terms int `json:"terms"`
}

func (a *Availability) add(b Availability) {
	a.Requests += b.Requests
	a.Failed += b.Failed
	a.Sessions += b.Sessions
	a.Lost += b.Lost
	a.Terms += b.Terms
}

// Margin describes MoreLost and MoreFailed for reports.
const Margin = "lost sessions: no more than stock etcd, or 110 % if it loses over 400\n" +
	"failed requests: at most 125 % of stock etcd's, or 6 more for each member"

// MoreLost reports whether etcd-dv has lost more sessions than the margin allows.
func (a Availability) MoreLost(stock Availability) bool {
	// Only a crowded stream has this many sessions. How many of them expire is a race.
	const crowd = 400
	if stock.Lost > crowd {
		return a.Lost > stock.Lost+stock.Lost/10
	}
	return a.Lost > stock.Lost
}

// MoreFailed reports whether more requests have failed with etcd-dv than the margin allows.
func (a Availability) MoreFailed(stock Availability, members int) bool {
	// Clients tend to fail all at once, for example when an outage ends just after their timeout instead of just
	// before it, so single requests are not independent samples.
	const toleratedWaves = 2
	return a.Failed > stock.Failed+max(stock.Failed/4, toleratedWaves*workload.ClientsPerMember*members)
}

// measureAvailability counts, for each fault, the total and the failed requests and sessions of the
// clients that ran during it.
func (r *Results) measureAvailability(ops []*history.Op) {
	for _, op := range ops {
		if op.Workload != workload.Availability || op.Value.Key < 1 || op.Value.Key > len(r.Faults) {
			continue
		}
		a := &r.Faults[op.Value.Key-1].Availability
		all, bad := &a.Requests, &a.Failed
		if op.F == workload.OpSession {
			all, bad = &a.Sessions, &a.Lost
		}
		if *all++; op.Type != history.OK {
			*bad++
		}
	}
}

// A tally sums the availability of the etcd-dv and stock etcd clusters over the faults of one kind,
// or over all faults. It counts raft terms only for faults that need no election, or that force the
// same election in both clusters.
type tally struct{ dv, stock Availability }

// Assert compares the availability of etcd-dv with that of stock etcd under the same schedule. It
// reports an anomaly if etcd-dv
//
//   - lost more sessions than stock etcd during any fault,
//   - failed more requests than the [Margin] allows, or
//   - started more terms than chance explains, during faults that spare the leader or hit all
//     members.
//
// The last two conditions are evaluated for each nemesis, because a sum can hide a regression
// behind the faults that etcd-dv handles better. They are also evaluated for the sum, because only
// the sum reveals a small regression in many nemeses.
func Assert(t *Test, dv, stock *Results) workload.Result {
	c := workload.Result{Checker: workload.Availability}
	tallies := map[string]*tally{}
	groups := append(slices.Clone(t.Nemeses), allNemeses)
	for _, name := range groups {
		tallies[name] = new(tally)
	}
	compared := 0
	for i, f := range t.Schedule {
		if i >= min(len(dv.Faults), len(stock.Faults)) || !dv.Faults[i].measured() || !stock.Faults[i].measured() {
			continue
		}
		compared++
		ours, theirs := dv.Faults[i].Availability, stock.Faults[i].Availability
		if ours.MoreLost(theirs) {
			c.AddAnomaly("lost-sessions", nil, "%s at %.1f s: etcd-dv lost %d of %d sessions, stock etcd %d", f.Name(),
				dv.Faults[i].Begin.Seconds(), ours.Lost, ours.Sessions, theirs.Lost)
		}
		if f.kind().traits&hitsLeader != 0 {
			ours.Terms, theirs.Terms = 0, 0
		}
		for _, name := range []string{f.Nemesis, allNemeses} {
			tallies[name].dv.add(ours)
			tallies[name].stock.add(theirs)
		}
	}
	for _, name := range groups {
		tallies[name].check(&c, name, t.Members)
	}
	sum := tallies[allNemeses]
	c.Note = fmt.Sprintf("etcd-dv vs. stock etcd in %s: %s vs. %d, %s vs. %d, %s vs. %d",
		english.Plural(compared, "fault", ""), english.Plural(sum.dv.Lost, "lost session", ""), sum.stock.Lost,
		english.Plural(sum.dv.Failed, "failed request", ""), sum.stock.Failed,
		english.Plural(sum.dv.Terms, "counted term", ""), sum.stock.Terms)
	if compared == 0 || compared < len(t.Schedule) {
		c.MarkUnknown("only %d of %d faults were completed and measured in both clusters", compared, len(t.Schedule))
	}
	return c
}

func (t *tally) check(c *workload.Result, name string, members int) {
	if t.dv.MoreFailed(t.stock, members) {
		c.AddAnomaly("failed-requests", nil, "%s: %d requests failed with etcd-dv, %d with stock etcd",
			name, t.dv.Failed, t.stock.Failed)
	}

	// If both clusters begin terms at the same rate, each term is as likely to belong to one as to the other.
	ours, theirs := t.dv.Terms, t.stock.Terms
	if (stats.BinomialDist{N: ours + theirs, P: 0.5}).CDF(float64(theirs)) < termsSignificance {
		c.AddAnomaly("needless-terms", nil, "%s: etcd-dv started %d terms, stock etcd %d", name, ours, theirs)
	}
}
