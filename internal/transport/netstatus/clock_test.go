package netstatus

import (
	"testing"
	"time"

	"github.com/raftdv/dv/raftdv/status"
)

func TestAgesSurviveAStepOfTheWallClock(t *testing.T) {
	now := time.Now()
	for _, step := range []time.Duration{-3 * time.Hour, 0, 3 * time.Hour} {
		ended := now.Add(-time.Second)
		last := &status.LastElection{Ended: ended}
		reports := []status.AuditReport{{Time: ended}}
		s := status.Member{
			Now:       now,
			Started:   now.Add(-time.Minute),
			Elections: &status.Elections{Last: last},
			Order:     new(status.Order),
			Audit:     &status.Audit{Reports: reports},
		}
		followSteps(&s, now.Round(0).Add(step), now.Sub)

		if got := s.Now.Sub(now); got != step {
			t.Errorf("step %v: the times have moved by %v", step, got)
		}
		if got := s.Now.Sub(s.Started); got != time.Minute {
			t.Errorf("step %v: the uptime is %v, want 1m", step, got)
		}
		if got := s.Now.Sub(s.Elections.Last.Ended); got != time.Second {
			t.Errorf("step %v: the election was %v ago, want 1s", step, got)
		}
		if got := s.Now.Sub(s.Audit.Reports[0].Time); got != time.Second {
			t.Errorf("step %v: the report was %v ago, want 1s", step, got)
		}
		if !s.Order.LastBypass.IsZero() {
			t.Errorf("step %v: a zero time has become %v", step, s.Order.LastBypass)
		}
		if !last.Ended.Equal(ended) || !reports[0].Time.Equal(ended) {
			t.Errorf("step %v: the member's own records have changed", step)
		}
	}
}
