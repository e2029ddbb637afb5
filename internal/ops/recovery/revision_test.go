package recovery

import (
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

var today = time.Date(2027, time.March, 1, 12, 0, 0, 0, time.UTC)

// Each restore takes any earlier backup, and begins on a host with or without the last cluster's data.
func TestRevisionExceedsAllThatClientsHaveSeen(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		now := today
		served := rapid.Int64Range(1, 1e11).Draw(t, "first revision")
		backups := []int64{served}

		for range 5 {
			known := rapid.SampledFrom(backups).Draw(t, "backup")
			if rapid.Bool().Draw(t, "has old data") {
				known = served
			}
			revision, err := chooseRevision(known, clock{now: now})
			if err != nil || revision <= served || revision >= revisionLimit {
				t.Fatalf("after revision %d, chooseRevision() = %d, %v", served, revision, err)
			}

			milliseconds := rapid.Int64Range(1, 1e10).Draw(t, "milliseconds")
			now = now.Add(time.Duration(milliseconds) * time.Millisecond)
			served = revision + milliseconds*rapid.Int64Range(0, 49).Draw(t, "writes per millisecond")
			backups = append(backups, served)
		}
	})
}

func TestRevisionOfTimeNeverChanges(t *testing.T) {
	if got, err := chooseRevision(1, clock{now: today}); got != 1_833_840_000_000 || err != nil {
		t.Errorf("chooseRevision() = %d, %v, want 50,000 for each second since 2026", got, err)
	}
}

func TestRevisionThatIsAheadOfTheClockGetsMargin(t *testing.T) {
	if got, err := chooseRevision(5e13, clock{now: today}); got != 5e13+revisionMargin || err != nil {
		t.Errorf("chooseRevision() = %d, %v, want %d more", got, err, revisionMargin)
	}
	if got, err := chooseRevision(revisionLimit-revisionMargin, clock{now: today}); err == nil {
		t.Errorf("chooseRevision() = %d, want an error at the limit", got)
	}
}

func TestOnlyEvidentlyWrongClockIsRefused(t *testing.T) {
	for name, test := range map[string]struct {
		clock
		wrong bool
	}{
		"1970":                 {clock{now: time.Unix(0, 0)}, true},
		"a day before a file":  {clock{now: today, written: today.Add(24 * time.Hour)}, true},
		"2099":                 {clock{now: today.AddDate(72, 0, 0)}, true},
		"9999":                 {clock{now: today.AddDate(7972, 0, 0)}, true},
		"2038":                 {clock{now: today.AddDate(11, 0, 0), built: today}, true},
		"minutes before":       {clock{now: today, written: today.Add(10 * time.Minute)}, false},
		"years after the file": {clock{now: today.AddDate(9, 0, 0), written: today, built: today}, false},
	} {
		_, err := chooseRevision(1, test.clock)
		if refused := err != nil && strings.Contains(err.Error(), "--revision"); refused != test.wrong {
			t.Errorf("%s: chooseRevision() returned %v, want a refusal: %t", name, err, test.wrong)
		}
	}
}
