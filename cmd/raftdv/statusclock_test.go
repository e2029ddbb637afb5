package main

import (
	"regexp"
	"testing"
	"time"

	"github.com/raftdv/dv/raftdv/status"
)

func TestStatusTakesAgesFromTheMembersClock(t *testing.T) {
	for _, skew := range []time.Duration{-3 * time.Hour, 0, 3 * time.Hour} {
		s := reportOf(0, "", "", "")
		s.Now = time.Now().Add(skew)
		s.Started = s.Now.Add(-10 * time.Hour)
		s.Audit = &status.Audit{Reports: []status.AuditReport{
			{Member: memberIDs[1], Verdict: "missing", Time: s.Now.Add(-time.Second)},
			{Member: memberIDs[2], Verdict: "missing", Time: s.Now.Add(-time.Hour)},
		}}

		out, err := runStatusCmd(t, "--details", "--endpoints", serveStates(t, s).URL)
		if exitCode(err) != exitDegraded {
			t.Errorf("skew %v: status returned %v, want a degraded cluster", skew, err)
		}
		for _, want := range []string{
			`up for 10h0m\d+s`,
			`- Finding, [\d.]+s ago: etcd2 is suspected`,
			`- Past finding, 1h0m\d+s ago: etcd3 is suspected`,
		} {
			if !regexp.MustCompile(want).MatchString(out) {
				t.Errorf("skew %v: the output does not match %q:\n%s", skew, want, out)
			}
		}
	}
}
