package workload

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/jepsen/history"
)

type (
	value = history.Value
	steps = []history.Step
)

const ok, fail, info = history.OK, history.Fail, history.Info

// at returns an operation that starts at the given time in seconds and takes 0.1 seconds.
func at(seconds float64, how history.Type, f string, v value) *history.Op {
	begin := time.Duration(seconds * float64(time.Second))
	return &history.Op{Type: how, F: f, Value: v, Begin: begin, End: begin + time.Second/10}
}

// The cases cover anomalies that are hard to provoke in a real etcd, and valid histories that
// resemble an anomaly.
func TestCheckersClassifyHandWrittenHistoriesCorrectly(t *testing.T) {
	wrote := func(revision int64, s ...history.Step) value { return value{Revision: revision, Wrote: true, Steps: s} }
	one, two := []int{1}, []int{2}
	grant := at(0, ok, "grant", value{TTL: 2})
	for _, c := range []struct {
		name  string
		check func(context.Context, []*history.Op, *Result)
		ops   []*history.Op
		want  string
	}{
		{"two writes with the same revision", checkRevisions, of(at(0, ok, "", wrote(5)), at(0, ok, "", wrote(5))), "shared-revision"},
		{
			"a write at a revision that was read before",
			checkRevisions,
			of(at(0, ok, "", value{Revision: 5}), at(1, ok, "", wrote(5))),
			"stale",
		},
		{"concurrent responses in any order", checkRevisions, of(at(0, ok, "", wrote(6)), at(0.05, ok, "", value{Revision: 5})), ""},

		{
			"an info write takes effect late",
			checkRegister,
			of(at(0, info, "write", value{Value: 1}), at(1, ok, "write", value{Value: 2}), at(2, ok, "read", value{Value: 1})),
			"",
		},
		{"an info write takes effect twice", checkRegister,
			of(at(0, info, "write", value{Value: 1}), at(1, ok, "read", value{Value: 1}),
				at(2, ok, "write", value{Value: 2}), at(3, ok, "read", value{Value: 1})), "not-linearizable"},
		{
			"a failed write takes effect",
			checkRegister,
			of(at(0, fail, "write", value{Value: 1}), at(1, ok, "read", value{Value: 1})),
			"not-linearizable",
		},

		{"an unread info write increments the version", checkTxn,
			of(at(0, info, "txn", value{Steps: steps{{Put: 1}}}), at(1, ok, "txn", wrote(9, history.Step{Put: 2})),
				at(2, ok, "read", value{Revision: 12, Steps: steps{{Value: 2, ModRevision: 9, Version: 2}}})), ""},
		{"the version increases without a write", checkTxn, of(at(1, ok, "txn", wrote(9, history.Step{Put: 2})),
			at(2, ok, "read", value{Revision: 12, Steps: steps{{Value: 2, ModRevision: 9, Version: 2}}})), "not-linearizable"},
		{"an info transaction is applied partially", checkTxn, of(at(0, info, "txn", value{Steps: steps{{Put: 1}, {Key: 1, Put: 2}}}),
			at(2, ok, "read", value{Revision: 12, Steps: steps{{Value: 1, ModRevision: 9, Version: 1}}})), "not-linearizable"},

		{"appends in two orders", checkLists,
			of(at(0, ok, "", wrote(5, history.Step{Put: 1}, history.Step{Key: 1, Put: 3, List: []int{4}})),
				at(0, ok, "", wrote(6, history.Step{Put: 2, List: one}, history.Step{Key: 1, Put: 4}))), "G0 G1c"},
		{"each reads the other's append", checkLists, of(at(0, ok, "", wrote(5, history.Step{Put: 1}, history.Step{Key: 1, List: two})),
			at(0, ok, "", wrote(6, history.Step{List: one}, history.Step{Key: 1, Put: 2}))), "G1c"},
		{
			"write skew",
			checkLists,
			of(at(0, ok, "", wrote(5, history.Step{Put: 1}, history.Step{Key: 1})),
				at(0, ok, "", wrote(6, history.Step{}, history.Step{Key: 1, Put: 2}))),
			"G2",
		},
		{"an info append is applied partially", checkLists, of(at(0, info, "", value{Steps: steps{{Put: 1}, {Key: 1, Put: 2}}}),
			at(1, ok, "", value{Revision: 6, Steps: steps{{List: one, ModRevision: 5}, {Key: 1}}}),
			at(2, ok, "", value{Revision: 6, Steps: steps{{Key: 1, List: two, ModRevision: 5}}})), "G-single"},
		{
			"an element appears twice",
			checkLists,
			of(at(0, ok, "", wrote(5, history.Step{Put: 1})), at(1, ok, "", value{Revision: 6, Steps: steps{{List: []int{1, 1}}}})),
			"duplicate",
		},

		{"an element that was never added", checkSet, of(at(0, ok, "read", value{List: one})), "garbage"},
		{
			"an element is read before it is added",
			checkSet,
			of(at(0, ok, "read", value{List: one}), at(1, ok, "add", value{Value: 1})),
			"future-read",
		},
		{"an info add never takes effect", checkSet, of(at(0, info, "add", value{Value: 1}), at(1, ok, "read", value{})), ""},
		{
			"an info add appears and disappears",
			checkSet,
			of(at(0, info, "add", value{Value: 1}), at(1, ok, "read", value{List: one}), at(2, ok, "read", value{})),
			"stale",
		},

		{"a key expires on time", checkLeases, of(grant, at(1, ok, "renew", value{TTL: 2}), at(2.95, ok, "read", value{})), ""},
		{"a key expires early", checkLeases, of(grant, at(1, ok, "renew", value{TTL: 2}), at(2.85, ok, "read", value{})), "early"},
		{
			"an info renewal need not extend the lease",
			checkLeases,
			of(grant, at(1, info, "renew", value{}), at(2, ok, "read", value{})),
			"",
		},
		{
			"a key expires before its granted TTL",
			checkLeases,
			of(grant, at(1.85, ok, "read", value{})),
			"early",
		},
		{
			"a key lasts for its time to live",
			checkLeases,
			of(grant, at(3, ok, "time-to-live", value{TTL: 1}), at(3.95, ok, "read", value{})),
			"",
		},
		{
			"a key expires before its time to live",
			checkLeases,
			of(grant, at(3, ok, "time-to-live", value{TTL: 1}), at(3.85, ok, "read", value{})),
			"early",
		},
		{
			"a renewal removes the excess of a time to live",
			checkLeases,
			of(grant, at(1, ok, "time-to-live", value{TTL: 6}), at(2, ok, "renew", value{TTL: 2}),
				at(4, ok, "read", value{})),
			"",
		},
		{
			"the time to live of an expired lease promises nothing",
			checkLeases,
			of(grant, at(2, ok, "read", value{}), at(3, ok, "time-to-live", value{TTL: 0}),
				at(5, ok, "time-to-live", value{TTL: -1})),
			"",
		},
		{
			"a revocation of unknown outcome may end a lease at once",
			checkLeases,
			of(grant, at(1, info, "revoke", value{}), at(1.5, ok, "read", value{})),
			"",
		},
		{
			"a revocation that has failed ends no lease",
			checkLeases,
			of(grant, at(1, fail, "revoke", value{}), at(1.5, ok, "read", value{})),
			"early",
		},
		{"a revoked lease is renewed", checkLeases, of(grant, at(1, ok, "revoke", value{}), at(2, ok, "renew", value{TTL: 2})), "renewed"},
		{"a key expires late", checkLeases, of(grant, at(9, ok, "read", value{Value: 1}), at(10, ok, "read", value{})), ""},
		{"a key reappears", checkLeases, of(grant, at(3, ok, "read", value{}), at(4, ok, "read", value{Value: 1})), "revived"},
	} {
		var r Result
		c.check(t.Context(), c.ops, &r)
		if got := strings.Join(slices.Sorted(maps.Keys(r.Counts)), " "); got != c.want || (r.Verdict == Valid) != (c.want == "") {
			t.Errorf("%s: verdict %v with anomalies %q, want %q: %+v", c.name, r.Verdict, got, c.want, r)
		}
		if c.name == "a key expires late" && !strings.Contains(r.Note, "1 overdue by more than 1s, and the latest by 6.9s") {
			t.Errorf("%s: %s", c.name, r.Note)
		}
	}
}

// The verdict is Unknown for a history that could not have revealed a bug, and for one whose check
// was canceled.
func TestInsufficientHistoryGivesUnknownVerdict(t *testing.T) {
	write, final := at(0, ok, "write", value{Value: 1, Revision: 2, Wrote: true}), at(1, ok, "read", value{Value: 1, Revision: 2})
	unanswered := at(1, fail, "read", value{})
	final.Final, unanswered.Final = true, true
	// The search must try every order of these writes, because the read matches none of them.
	var hard []*history.Op
	for i := range 40 {
		hard = append(hard, at(0, ok, "write", value{Value: i + 1, Wrote: true}))
	}
	hard = append(hard, at(0.5, ok, "read", value{Value: 99}), final)
	for want, ops := range map[string][]*history.Op{
		"":                    of(write, final),
		"nothing was written": of(unanswered),
		"0 of 1 members":      of(write),
		"did not answer":      of(write, unanswered),
		"the limit":           hard,
	} {
		for _, op := range ops {
			op.Workload = "register"
		}
		limit := time.Minute
		if want == "the limit" {
			limit = 100 * time.Millisecond
		}
		ctx, cancel := context.WithTimeoutCause(t.Context(), limit, errors.New("the limit"))
		r := Check(ctx, Config{Workloads: []string{"register"}, Members: 1}, ops)[1]
		if cancel(); r.Verdict == Invalid || (r.Verdict == Valid) != (want == "") || !strings.Contains(r.UnknownReason, want) {
			t.Errorf("verdict %v with reason %q, want a reason that contains %q", r.Verdict, r.UnknownReason, want)
		}
	}
}

func TestDrawingEscapesNameOfMember(t *testing.T) {
	write := at(0, ok, "write", value{Value: 1})
	write.Member = "<img src onerror=alert(1)>"
	l := linearizabilityChecker{Result: new(Result)}
	l.check(t.Context(), of(write), registerModel, nil)

	// The page decodes this JSON, and inserts the result as HTML.
	const want = `"Metadata":"\u0026lt;img src onerror=alert(1)\u0026gt;"`
	if !strings.Contains(string(l.Visualizations[0]), want) {
		t.Errorf("the page lacks %s", want)
	}
}

func TestCheckedKeyIsDrawnAfterTheTimeLimit(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	l := linearizabilityChecker{Result: new(Result)}
	l.check(ctx, of(at(0, ok, "write", value{Value: 1})), registerModel, nil)

	cancel()
	l.check(ctx, of(at(0, info, "write", value{Value: 1})), registerModel, nil)
	if len(l.Visualizations) != 1 || l.Verdict != Valid {
		t.Errorf("got the verdict %v and %d visualizations, want the first key's", l.Verdict, len(l.Visualizations))
	}
}
