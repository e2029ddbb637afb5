package kubernetes

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestReportCheckDetectsEachViolatedGuarantee(t *testing.T) {
	fails := func(t *tally) { t.record(time.Millisecond, errors.New("request timed out")) }
	takes := func(d time.Duration) func(*tally) { return func(t *tally) { t.record(d, nil) } }
	for name, c := range map[string]struct {
		role  role
		plant func(*tally)
		want  string // empty if the check must pass
	}{
		"request at the limit":      {survivor, takes(slowRequest), ""},
		"slow request":              {survivor, takes(slowRequest + time.Millisecond), "took 1.001s"},
		"failed request":            {survivor, fails, "1 of 2 requests failed, the first with: request timed out"},
		"no load":                   {survivor, func(t *tally) { *t = tally{} }, "no request was sent"},
		"lease lost in a fault":     {survivor, func(t *tally) { t.lostLeases++ }, "lost their lease"},
		"lease lost in a restart":   {restarted, func(t *tally) { t.lostLeases++ }, "lost their lease"},
		"stall in a restart":        {restarted, takes(3 * time.Second), ""},
		"balancer closes a request": {balanced, fails, ""},
		"slow balancer":             {balanced, takes(slowBalancer + time.Second), "took 6s"},
		"balancer never moves":      {balanced, func(t *tally) { t.unrecovered++ }, "did not recover"},
		"no balancer":               {direct, takes(time.Minute), ""},
	} {
		var r report
		w := row{"stacked", "leader killed", c.role}
		r.tally(w, stock).record(time.Minute, errors.New("stock etcd is not checked"))
		r.tally(w, dv).record(time.Millisecond, nil)
		c.plant(r.tally(w, dv))
		err := r.check("stacked", dv)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

func TestReportPrintsStockNextToEtcdDV(t *testing.T) {
	var r report
	killed := row{"stacked", "leader killed", survivor}
	r.tally(killed, stock).record(7*time.Second, errors.New("request timed out"))
	r.tally(killed, dv).record(80*time.Millisecond, nil)
	r.tally(row{"stacked", "rolling restart", restarted}, dv).lostLeases++
	const want = `| stacked | leader killed | its member survives | 1 of 1 | 1 | 7.00 s | 0 | 0 of 1 | 0 | 0.08 s | 0 |
| stacked | rolling restart | all | – | – | – | – | 0 of 0 | 0 | 0.00 s | 1 |
`
	if got := r.String(); !strings.HasSuffix(got, want) {
		t.Errorf("got\n%s\nwant it to end with\n%s", got, want)
	}
}
