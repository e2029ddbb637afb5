package workload

import (
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/jepsen/history"
)

func TestEarlyExpiryNamesAPromiseFromBeforeTheRead(t *testing.T) {
	grant := func() *history.Op { return at(0, ok, "grant", value{TTL: 2}) }
	renew := func(seconds float64) *history.Op { return at(seconds, ok, "renew", value{TTL: 2}) }
	gone := func(seconds float64) *history.Op { return at(seconds, ok, "read", value{}) }

	for name, tt := range map[string]struct {
		ops  []*history.Op
		want string // a part of the description of the anomaly "early"
	}{
		"only the grant precedes the read": {
			ops:  of(grant(), gone(1), renew(8)),
			want: "gone 900ms before the end of the 2s that operation 0 had promised",
		},
		"renewals surround the read": {
			ops:  of(grant(), renew(1), renew(2), gone(3), renew(3.05), renew(9)),
			want: "gone 900ms before the end of the 2s that operation 2 had promised",
		},
		"only a concurrent renewal is broken": {
			ops:  of(grant(), gone(3), renew(3.05), renew(9)),
			want: "gone 1.95s before the end of the 2s that operation 2 had promised",
		},
		"a time to live follows the read": {
			ops:  of(grant(), gone(3), at(9, ok, "time-to-live", value{TTL: 1})),
			want: "operation 2 promised that lease #0 would last 1s, although it began 5.9s after operation 1",
		},
		"a renewal follows the read, which is another anomaly": {ops: of(grant(), gone(3), renew(9))},
	} {
		for i, op := range tt.ops {
			op.Index = i
		}
		var r Result
		checkLeases(t.Context(), tt.ops, &r)

		var got string
		if i := slices.IndexFunc(r.Anomalies, func(a Anomaly) bool { return a.Kind == "early" }); i >= 0 {
			got = r.Anomalies[i].Description
		}
		if r.Verdict != Invalid || !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%s: the history is %v with %q, want invalid with %q", name, r.Verdict, got, tt.want)
		}
	}
}
