package main

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/ops/cli/clitest"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

// scriptedInspector returns an inspector of a cluster in which the disk of etcd3 hangs at certain times.
func scriptedInspector(hangs func(elapsed time.Duration) bool) inspector {
	began := time.Now()
	return func(context.Context) (*survey.Assessment, error) {
		state := reportOf(0, "", "", "")
		if hangs(time.Since(began)) {
			state = reportOf(0, "", "", status.DiskHung)
		}

		return survey.Assess(survey.Evidence{
			Time:    time.Now(),
			Answers: []survey.Answer{{States: []status.Member{state}}},
			Probes:  map[fabric.MemberID]error{memberIDs[0]: nil},
		}), nil
	}
}

func TestWaitRequiresTenUnbrokenSecondsOfYes(t *testing.T) {
	const s = time.Second
	never := func(time.Duration) bool { return false }
	during := func(from, to time.Duration) func(time.Duration) bool {
		return func(at time.Duration) bool { return from <= at && at < to }
	}
	waitFor := func(d time.Duration) statusConfig { return statusConfig{waits: true, wait: d} }

	for name, tc := range map[string]struct {
		cfg       statusConfig
		hangs     func(time.Duration) bool
		wantYes   bool
		wantAfter time.Duration
	}{
		"a yes without --wait":       {hangs: never, wantYes: true},
		"a no without --wait":        {hangs: during(0, s)},
		"a healthy cluster":          {cfg: waitFor(60 * s), hangs: never, wantYes: true, wantAfter: 10 * s},
		"a wait of zero":             {cfg: waitFor(0), hangs: never, wantYes: true, wantAfter: 10 * s},
		"a no starts the count anew": {cfg: waitFor(60 * s), hangs: during(9*s, 10*s), wantYes: true, wantAfter: 20 * s},
		"a yes begins just in time":  {cfg: waitFor(5 * s), hangs: during(0, 5*s), wantYes: true, wantAfter: 15 * s},
		"a no after the deadline":    {cfg: waitFor(5 * s), hangs: during(7*s, 8*s), wantAfter: 7 * s},
		"a fault that recurs": {
			cfg:       waitFor(60 * s),
			hangs:     func(at time.Duration) bool { return at%(8*s) == 7*s },
			wantAfter: 63 * s,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			tc.cfg.stop = "etcd1"
			began := time.Now()
			err := runOKToStop(t.Context(), tc.cfg, scriptedInspector(tc.hangs), io.Discard)
			if took := time.Since(began); (err == nil) != tc.wantYes || took != tc.wantAfter {
				t.Errorf("%s: got %v after %v, want yes=%t after %v", name, err, took, tc.wantYes, tc.wantAfter)
			}
		})
	}
}

func TestJSONBeginsWithVerdictAndAnswer(t *testing.T) {
	degraded := scriptedInspector(func(time.Duration) bool { return true })
	for member, want := range map[string]string{
		"etcd3": `{ "verdict": "degraded", "ok_to_stop": true, "`,
		"etcd1": `{ "verdict": "degraded", "ok_to_stop": false, "refusal": "`,
	} {
		var out strings.Builder
		_ = runOKToStop(t.Context(), statusConfig{json: true, stop: member}, degraded, &out)

		got := strings.Join(strings.Fields(out.String()), " ")
		if !strings.HasPrefix(got, want) {
			t.Errorf("%s: the output does not begin with %s:\n%s", member, want, got)
		}
		if n := strings.Count(got, `"verdict"`); n != 1 {
			t.Errorf("%s: the output has %d verdicts, want 1:\n%s", member, n, got)
		}
	}
}

func TestJSONHasUnknownVerdictForEndpointsOfTwoClusters(t *testing.T) {
	stranger := reportOf(1, "", "", "")
	stranger.Cluster = "1"
	endpoints := serveStates(t, reportOf(0, "", "", "")).URL + "," + serveStates(t, stranger).URL

	for flag, want := range map[string]string{
		"--details":          `{ "verdict": "unknown", "endpoints": [`,
		"--ok-to-stop=etcd1": `{ "verdict": "unknown", "ok_to_stop": false, "refusal": "`,
	} {
		got := clitest.RunMain(t, t.TempDir(), "status", "--json", "--endpoints="+endpoints, flag)
		if words := strings.Join(strings.Fields(got.Stdout), " "); !strings.HasPrefix(words, want) {
			t.Errorf("%s: the output does not begin with %s:\n%s", flag, want, got.Stdout)
		}
		if !strings.Contains(got.Stderr, survey.ErrOtherCluster.Error()) {
			t.Errorf("%s: the error %q does not mention the other cluster", flag, got.Stderr)
		}
		if got.Code != 1 {
			t.Errorf("%s: exit code %d, want 1", flag, got.Code)
		}
	}
}
