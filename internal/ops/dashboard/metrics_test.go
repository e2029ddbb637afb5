package dashboard

import (
	"fmt"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/ops/survey"
)

func parseMetrics(t *testing.T, page string) survey.Metrics {
	t.Helper()
	m, err := survey.ParseMetrics([]byte(page))
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// requests returns the lines with which etcd counts n requests of a type that it has not seen fail.
func requests(kind string, n int) (lines string) {
	for i := range buckets - 1 {
		lines += fmt.Sprintf("%s_bucket{success=\"true\",type=%q,le=\"%d\"} %d\n", requestMetric, kind, 1<<i, n)
	}
	lines += fmt.Sprintf("%s_bucket{success=\"true\",type=%q,le=\"+Inf\"} %d\n", requestMetric, kind, n)
	return lines + fmt.Sprintf("%s_count{success=\"true\",type=%q} %d\n", requestMetric, kind, n)
}

func calls(method, code string, n int) string {
	return fmt.Sprintf("%s{grpc_code=%q,grpc_method=%q} %d\n", handledMetric, code, method, n)
}

func TestFailedWritesNeitherHideNorCountAsSuccessfulOnes(t *testing.T) {
	twoPuts := calls("Put", "OK", 2)
	refused := calls("Put", "ResourceExhausted", 4)
	for name, tc := range map[string]struct {
		page              string
		succeeded, failed float64
	}{
		"refused before the proposal": {page: requests("Put", 2) + requests("Alarm", 4) + twoPuts + refused, succeeded: 2, failed: 4},
		"refused when applied":        {page: requests("Put", 6) + twoPuts + refused, succeeded: 2, failed: 4},
		"timed out":                   {page: requests("Put", 5) + twoPuts + failedMetric + " 3\n", succeeded: 2, failed: 3},
		"refused beside reads": {
			page:   requests("Put", 4) + requests(readOnlyTxn, 9) + calls("Txn", "OK", 9) + refused + calls("Range", "DataLoss", 7),
			failed: 4,
		},
		"made by the member": {page: requests("Txn", 3), succeeded: 3},
		"a login":            {page: requests("Authenticate", 1)},
	} {
		w := writesIn(parseMetrics(t, "# TYPE "+requestMetric+" histogram\n"+tc.page))
		if w.succeeded() != tc.succeeded || w.failed != tc.failed {
			t.Errorf("%s: %v writes succeeded and %v failed, want %v and %v", name, w.succeeded(), w.failed, tc.succeeded, tc.failed)
		}
	}
}

func TestWriteRateAndLatencyAreComputedFromHistograms(t *testing.T) {
	before := writes{millis: 10, failed: 1}
	after := writes{millis: 310, failed: 3}
	for i := range buckets {
		before.cumulative[i] = 10
		// 90 writes of 1 to 2 ms, and 10 of 8 to 16 ms
		after.cumulative[i] = 10 + map[bool]float64{true: 90}[i >= 1] + map[bool]float64{true: 10}[i >= 4]
	}
	begin := time.Unix(600, 0)
	var samples []sample
	for i := range time.Duration(90) {
		samples = append(samples, sample{begin.Add(i * time.Second), begin.Add((i + 1) * time.Second), after.since(before)})
	}
	total := sum(samples[:2])
	if total.Rate != 98 {
		t.Errorf("sum(): Rate = %v, want 98", total.Rate)
	}
	if total.Mean != 3 {
		t.Errorf("sum(): Mean = %v, want 3", total.Mean)
	}
	if total.P99 != 15.2 {
		t.Errorf("sum(): P99 = %v, want 15.2", total.P99)
	}
	if total.Failed != 4 {
		t.Errorf("sum(): Failed = %v, want 4", total.Failed)
	}
	if got := before.since(after); got != before {
		t.Errorf("since() after a restart = %+v, want the new counters unchanged", got)
	}
	if got := points(samples, begin.Add(time.Minute), 10*time.Second); len(got) != 4 || got[1].To-got[1].From != 10e3 || got[1].Rate != 98 {
		t.Errorf("points() = %+v, want 4 points of 10s with rate 98", got)
	}
}
