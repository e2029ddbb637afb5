package signals

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

// A signal is something that a cluster tells its operator, as text that does not vary between runs:
//
//	metric etcd_network_peer_sent_failures_total{To=m3} rises
//	metric etcd_server_has_leader is 0 at m2
//	warning prober detected unhealthy status about m3 at m1
//	health /readyz fails at m2
//	refusal to remove m3 through m1
//	process m3 is not running
//	client is served by m2
type signal string

// A pattern selects signals. A star stands for any text.
type pattern string

func (p pattern) matches(s signal) bool {
	prefix, rest, hasStar := strings.Cut(string(p), "*")
	tail, ok := strings.CutPrefix(string(s), prefix)
	if !ok || !hasStar {
		return ok && tail == ""
	}

	for i := range len(tail) + 1 {
		if pattern(rest).matches(signal(tail[i:])) {
			return true
		}
	}
	return false
}

func matchesAny(patterns []pattern, s signal) bool {
	return slices.ContainsFunc(patterns, func(p pattern) bool { return p.matches(s) })
}

const (
	// period is the resolution with which signals are recorded.
	period = 5 * time.Second
	// A signal lasts if it is seen again lastingPeriods after its first period. Alerts need such signals.
	lastingPeriods = 4
	// A signal is steady if it lasts, and is seen in steadyPercent of all periods.
	steadyPercent = 80
)

// A record holds the periods in which each signal was seen, in ascending order.
type record map[signal][]int

// note records a signal that is seen at the given time after the fault. The times must not decrease.
func (r record) note(s signal, at time.Duration) {
	n := int(at / period)
	if !slices.Contains(r[s], n) {
		r[s] = append(r[s], n)
	}
}

func (r record) lasts(s signal) bool {
	seen := r[s]
	return len(seen) > 0 && seen[len(seen)-1]-seen[0] >= lastingPeriods
}

func (r record) isSteady(s signal) bool {
	periods := 0
	for _, seen := range r {
		periods = max(periods, seen[len(seen)-1]+1)
	}
	return r.lasts(s) && 100*len(r[s]) >= steadyPercent*periods
}

// gives reports whether the record has a signal that matches p, and that lasts if lasting is true.
func (r record) gives(p pattern, lasting bool) bool {
	for s := range r {
		if p.matches(s) && (!lasting || r.lasts(s)) {
			return true
		}
	}
	return false
}

func (r record) sorted() []signal {
	return slices.Sorted(maps.Keys(r))
}

func (r record) String() string {
	var text strings.Builder
	for _, s := range r.sorted() {
		fmt.Fprintf(&text, "%s %v\n", s, r[s])
	}
	return text.String()
}

// A difference allows etcd-dv to omit some signals of stock etcd.
type difference struct {
	faults  []string // the names of the faults to which the difference applies
	signals []pattern
	reason  string
	// replacement is what etcd-dv must give in their place. It must last if the omitted signal lasts, unless once
	// is true.
	replacement pattern
	once        bool
}

// A comparison holds the rules by which the records of one fault are compared.
type comparison struct {
	fault string
	// caused and lasting list signals that the fault is known to cause in stock etcd, at least once and for good.
	caused, lasting []pattern
	// incidental lists signals that can also appear by chance. They count only if they are steady, or as far as they
	// are known to be caused.
	incidental  []pattern
	differences []difference
}

// hidden describes each signal of stock that dv neither gives nor replaces.
func (c comparison) hidden(stock, dv record) (findings []string) {
	for _, s := range stock.sorted() {
		doubtful := matchesAny(c.incidental, s) && !stock.isSteady(s) && !matchesAny(c.lasting, s)
		if doubtful && !matchesAny(c.caused, s) {
			continue
		}

		// The fault explains that a doubtful signal appears, but not that it returns.
		lasting := stock.lasts(s) && !doubtful
		if dv.gives(pattern(s), lasting) {
			continue
		}

		finding := fmt.Sprintf("only stock etcd gives %q", s)
		if len(dv[s]) > 0 {
			finding = fmt.Sprintf("only stock etcd keeps giving %q", s)
		}

		if d, listed := c.differenceFor(s); listed {
			if dv.gives(d.replacement, lasting && !d.once) {
				continue
			}
			finding += fmt.Sprintf(" (%s), and the replacement %q is missing or does not last", d.reason, d.replacement)
		}
		findings = append(findings, finding)
	}
	return findings
}

func (c comparison) differenceFor(s signal) (difference, bool) {
	for _, d := range c.differences {
		if slices.Contains(d.faults, c.fault) && matchesAny(d.signals, s) {
			return d, true
		}
	}
	return difference{}, false
}

func TestComparisonFindsHiddenSignals(t *testing.T) {
	var (
		once    = []int{0}
		lasting = []int{0, lastingPeriods}
		steady  = []int{0, 1, 2, 3, 4, 5, 6}
	)
	c := comparison{
		fault:      "cut",
		caused:     []pattern{"slow read"},
		lasting:    []pattern{"slow link"},
		incidental: []pattern{"slow *"},
		differences: []difference{
			{faults: []string{"cut"}, signals: []pattern{"lost *"}, reason: "relayed", replacement: "relay"},
			{faults: []string{"cut"}, signals: []pattern{"closed"}, replacement: "gone", once: true},
			{faults: []string{"pause"}, signals: []pattern{"down"}, reason: "other fault", replacement: "relay"},
		},
	}

	for _, test := range []struct {
		name      string
		stock, dv record
		want      string // part of the only finding, or empty if there is none
	}{
		{name: "same", stock: record{"down": lasting}, dv: record{"down": steady}},
		{name: "additional", dv: record{"down": once}},
		{name: "omitted", stock: record{"down": once}, want: `gives "down"`},
		{name: "only a prefix", stock: record{"down": once}, dv: record{"down at m1": once}, want: `gives "down"`},
		{name: "brief", stock: record{"down": lasting}, dv: record{"down": once}, want: `keeps giving "down"`},
		{name: "replaced", stock: record{"lost m1": lasting}, dv: record{"relay": lasting}},
		{name: "replacement missing", stock: record{"lost m1": once}, want: `replacement "relay"`},
		{
			name:  "replacement brief",
			stock: record{"lost m1": lasting},
			dv:    record{"relay": once},
			want:  `replacement "relay"`,
		},
		{name: "replaced once", stock: record{"closed": lasting}, dv: record{"gone": once}},
		{name: "listed for another fault", stock: record{"down": once}, dv: record{"relay": once}, want: `"down"`},
		{name: "incidental", stock: record{"slow sync": lasting}},
		{name: "incidental but steady", stock: record{"slow sync": steady}, want: `"slow sync"`},
		{name: "incidental but caused", stock: record{"slow read": once}, want: `"slow read"`},
		{name: "caused and repeated by chance", stock: record{"slow read": lasting}, dv: record{"slow read": once}},
		{name: "known to last", stock: record{"slow link": lasting}, dv: record{"slow link": once}, want: "keeps"},
	} {
		t.Run(test.name, func(t *testing.T) {
			got := c.hidden(test.stock, test.dv)
			switch {
			case test.want == "" && len(got) > 0:
				t.Errorf("findings = %q, want none", got)
			case test.want != "" && (len(got) != 1 || !strings.Contains(got[0], test.want)):
				t.Errorf("findings = %q, want one that contains %q", got, test.want)
			}
		})
	}
}

func TestSignalLastsOnlyIfItReturnsMuchLater(t *testing.T) {
	r := record{}
	for at := time.Duration(0); at < lastingPeriods*period; at += time.Second {
		r.note("down", at)
	}
	if r.lasts("down") || len(r["down"]) != lastingPeriods {
		t.Errorf("the record is %v, want %d periods of a signal that does not last", r, lastingPeriods)
	}

	r.note("down", lastingPeriods*period)
	if !r.lasts("down") {
		t.Errorf("the signal in %v does not last", r)
	}
}
