package adminclient

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

// DecodeState returns the state in a response of the admin API. Its times are in UTC, so that those
// of members in different time zones can be compared as text.
func DecodeState(r *adminpb.StateResponse) (status.Member, error) {
	var m status.Member
	if err := json.Unmarshal([]byte(r.GetMemberJson()), &m); err != nil {
		return status.Member{}, decodeError("transport state", err)
	}

	toUTC(&m.Started)
	for _, p := range m.Peers {
		toUTC(p.ActiveSince)
	}
	for i := range m.Rollbacks {
		toUTC(&m.Rollbacks[i].Time)
	}
	if m.Health != nil {
		for i := range m.Health.Members {
			toUTC(&m.Health.Members[i].Since)
		}
	}
	if m.Elections != nil && m.Elections.Last != nil {
		toUTC(&m.Elections.Last.Ended)
	}
	if m.Order != nil {
		toUTC(&m.Order.LastBypass)
		for i := range m.Order.Mismatches {
			toUTC(&m.Order.Mismatches[i].Time)
		}
	}
	if m.Audit != nil {
		for i := range m.Audit.Reports {
			toUTC(&m.Audit.Reports[i].Time)
		}
	}
	return m, nil
}

// DecodeEvent returns the event in a response of the admin API, with its times in UTC. It returns nil
// if the response carries something else.
func DecodeEvent(r *adminpb.WatchResponse) (*status.Event, error) {
	if r.GetEventJson() == "" {
		return nil, nil
	}

	e := new(status.Event)
	if err := json.Unmarshal([]byte(r.GetEventJson()), e); err != nil {
		return nil, decodeError("event", err)
	}

	toUTC(&e.Time)
	if e.Health != nil {
		toUTC(&e.Health.Since)
	}
	if e.Audit != nil {
		toUTC(&e.Audit.Time)
	}
	if e.Mismatch != nil {
		toUTC(&e.Mismatch.Time)
	}
	return e, nil
}

// DecodeTraceEntry returns the entry in a response of the admin API, with its time in UTC.
func DecodeTraceEntry(r *adminpb.TraceResponse) (status.TraceEntry, error) {
	var e status.TraceEntry
	if err := json.Unmarshal([]byte(r.GetEntryJson()), &e); err != nil {
		return status.TraceEntry{}, decodeError("trace entry", err)
	}

	toUTC(&e.Time)
	return e, nil
}

func toUTC(t *time.Time) {
	if t != nil {
		*t = t.UTC()
	}
}

func decodeError(what string, err error) error {
	return fmt.Errorf("decode %s: %w: use the same raftdv version as the member", what, err)
}
