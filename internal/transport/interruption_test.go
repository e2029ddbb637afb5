package transport

import (
	"testing"
	"time"

	"github.com/raftdv/dv/internal/core/election"
)

func TestInterruptionIsReportedOnlyToTheNomineeAfterSilenceOrDeafness(t *testing.T) {
	const (
		term      = 5
		detection = 80 * time.Millisecond
	)
	type events = []election.Event
	suspected := func(reason string) election.Event {
		return election.Event{Kind: election.EventSuspected, Term: term, Reason: reason}
	}
	started := election.Event{Kind: election.EventStarted, Term: term, Took: detection}
	startedLater := election.Event{Kind: election.EventStarted, Term: term + 1}
	nominated := election.Event{Kind: election.EventNominated}

	for name, tc := range map[string]struct {
		events events
		want   bool
	}{
		"silent":            {events: events{suspected("silence"), started, nominated}, want: true},
		"deaf":              {events: events{suspected("deaf"), started, nominated}, want: true},
		"second nominee":    {events: events{suspected("deaf"), started, suspected("campaign"), nominated}, want: true},
		"no election":       {},
		"exited":            {events: events{suspected("closed"), started, nominated}},
		"stalled":           {events: events{suspected("stalled"), started, nominated}},
		"not nominated":     {events: events{suspected("silence"), started}},
		"earlier suspicion": {events: events{suspected("silence"), suspected("denied"), started, nominated}},
		"earlier election":  {events: events{suspected("silence"), started, nominated, started}},
		"another term":      {events: events{suspected("silence"), startedLater, nominated}},
	} {
		var tr Transport
		now := time.Now()
		for _, event := range tc.events {
			tr.elections.interruption.add(&event, now)
		}

		began, ok := tr.Interruption(term)
		if ok != tc.want {
			t.Errorf("%s: Interruption() reports %t, want %t", name, ok, tc.want)
		}
		if ok && now.Sub(began) != detection {
			t.Errorf("%s: the interruption began %v before the election, want %v", name, now.Sub(began), detection)
		}
	}
}
