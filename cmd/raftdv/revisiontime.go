package main

import (
	"errors"
	"fmt"
	"time"
)

// parseAge returns how long before now the time in text is. A time without a zone or a date has
// those of now.
func parseAge(text string, now time.Time) (time.Duration, error) {
	at, err := parseTime(text, now)
	if err != nil {
		return 0, fmt.Errorf("invalid --at %q: %w", text, err)
	}
	if at.After(now) {
		return 0, fmt.Errorf("--at %s is in the future, because it is now %s: "+
			"use a negative duration such as -90s, or add the date and the zone", text, now.Format(time.RFC3339))
	}
	return now.Sub(at), nil
}

func parseTime(text string, now time.Time) (time.Time, error) {
	if d, err := time.ParseDuration(text); err == nil {
		return now.Add(d), nil
	}

	// etcd's log uses the second layout, and date --rfc-3339 the third.
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05Z0700", "2006-01-02 15:04:05Z07:00"} {
		if t, err := time.Parse(layout, text); err == nil {
			return t, nil
		}
	}

	// What remains has no zone, and perhaps no date.
	for _, dated := range []string{text, now.Format(time.DateOnly) + " " + text} {
		for _, layout := range []string{time.DateTime, "2006-01-02T15:04:05", "2006-01-02 15:04"} {
			if t, err := time.Parse(layout, dated); err == nil {
				return inLocation(t, now.Location())
			}
		}
	}
	return time.Time{}, errors.New("use a form such as -90s, 12:03:00, '2026-03-01 12:03:00' or 2026-03-01T12:03:00Z")
}

// inLocation returns the time at which the clocks in loc show what utc shows in UTC. Unlike
// time.Date, it fails if a change of the zone's offset repeats or skips that time.
func inLocation(utc time.Time, loc *time.Location) (time.Time, error) {
	// Try the offsets of the day before and the day after. One fits if it is in effect at the time
	// that it yields.
	var found []time.Time
	for _, days := range []int{-1, 1} {
		_, offset := utc.AddDate(0, 0, days).In(loc).Zone()
		t := utc.Add(-time.Duration(offset) * time.Second).In(loc)
		if _, actual := t.Zone(); actual == offset {
			found = append(found, t)
		}
	}

	switch {
	case len(found) == 0:
		return time.Time{}, errors.New(
			"the local clocks skip that time: use a time with a zone, such as 2026-03-01T12:03:00Z")
	case len(found) == 2 && !found[0].Equal(found[1]):
		return time.Time{}, fmt.Errorf("the local clocks show that time twice: use %s or %s",
			found[0].Format(time.RFC3339Nano), found[1].Format(time.RFC3339Nano))
	}
	return found[0], nil
}
