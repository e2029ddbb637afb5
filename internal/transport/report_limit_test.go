package transport

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestFlappingMemberDoesNotSilenceReportsAboutOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l reportLimit
		allowed := 0
		for range 1000 {
			if l.allow(1) {
				allowed++
			}
			time.Sleep(reportInterval / 99)
		}
		if want := maxReportBurst + 10; allowed != want {
			t.Errorf("%d reports were allowed, want %d", allowed, want)
		}
		if !l.allow(2) {
			t.Error("a report about another member was not allowed")
		}

		time.Sleep(maxReportBurst * reportInterval)
		l.allow(3)
		if len(l.limiters) != 1 {
			t.Errorf("%d members are remembered after a quiet period, want 1", len(l.limiters))
		}
	})
}
