package status

import (
	"strings"
	"testing"
)

func TestEventStringDescribesEachKind(t *testing.T) {
	for want, e := range map[string]Event{
		"route to 2 is now stream, was udp: timeout": {Peer: 2, Route: &RouteEvent{"udp", "stream", "timeout"}},
		"route to 2 is now udp, was rafthttp":        {Peer: 2, Route: &RouteEvent{From: "rafthttp", To: "udp"}},
		"udp link to 2 is up":                        {Peer: 2, Link: &LinkEvent{Fabric: "udp", Up: true, Reason: "x"}},
		"udp link to 2 is down: x":                   {Peer: 2, Link: &LinkEvent{Fabric: "udp", Reason: "x"}},
		"direct connection to 2 is active":           {Peer: 2, Activity: &ActivityEvent{Active: true}},
		"direct connection to 2 is inactive: x":      {Peer: 2, Activity: &ActivityEvent{Reason: "x"}},
		"event 7 about 2":                            {Number: 7, Peer: 2},
		"event 8":                                    {Number: 8},
	} {
		if got := e.String(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestEventStringDescribesExceptionsFromTheOrder(t *testing.T) {
	for _, c := range []struct {
		event Event
		want  string
	}{
		{Event{Bypass: &BypassEvent{Reason: "no-view"}}, "messages bypass the order: this member belongs to no view"},
		{Event{Bypass: &BypassEvent{Reason: "unheard-of"}}, "messages bypass the order: unheard-of"},
		{Event{Bypass: &BypassEvent{Ended: true, Messages: 3}}, "ordered delivery has resumed after 3 messages"},
		{Event{Mismatch: &DigestMismatch{Peer: 2, View: 7}}, "member 2 has delivered other messages"},
	} {
		if got := c.event.String(); !strings.HasPrefix(got, c.want) {
			t.Errorf("got %q, want it to begin with %q", got, c.want)
		}
	}
}

func TestElectionTextWithoutLeader(t *testing.T) {
	for want, e := range map[string]ElectionEvent{
		"no leader is known in term 0 after 55.7 ms":                {Kind: "suspected", Reason: "nobody", Duration: 55.7},
		"election started: a majority knows of no leader in term 0": {Kind: "started"},
	} {
		if got := e.text(0); got != want {
			t.Errorf("text() = %q, want %q", got, want)
		}
	}
}
