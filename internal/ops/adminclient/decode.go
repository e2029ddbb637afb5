package adminclient

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/raftdv/dv/internal/base/timing"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

// maxDelay is how old a state may appear on arrival before its times are converted. The times of a member
// whose clock agrees with this machine's are thus the same in every response.
const maxDelay = 100 * time.Millisecond

// DecodeState returns the state in a response of the admin API that has just arrived. Its times are on this
// machine's clock and in UTC, so they can be compared with the current time and with those of other members.
func DecodeState(r *adminpb.StateResponse) (status.Member, error) {
	received := time.Now()
	m, err := decode[status.Member]("transport state", r.GetMemberJson())
	if err != nil {
		return status.Member{}, err
	}

	toLocalClock(&m, received)
	removeUsers(&m)
	return m, nil
}

// DecodeEvent returns the event in a response of the admin API, with its times on the member's clock and
// in UTC. It returns nil if the response carries something else.
func DecodeEvent(r *adminpb.WatchResponse) (*status.Event, error) {
	if r.GetEventJson() == "" {
		return nil, nil
	}
	return decode[*status.Event]("event", r.GetEventJson())
}

// DecodeTraceEntry returns the entry in a response of the admin API, with its time in UTC.
func DecodeTraceEntry(r *adminpb.TraceResponse) (status.TraceEntry, error) {
	return decode[status.TraceEntry]("trace entry", r.GetEntryJson())
}

// decode parses JSON and converts its times to UTC. Its error calls the text what.
func decode[T any](what, text string) (T, error) {
	var value, zero T
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		return zero, fmt.Errorf("decode %s: %w: use the same raftdv version as the member", what, err)
	}

	timing.ReplaceAll(&value, time.Time.UTC)
	return value, nil
}

// removeUsers removes the users and passwords from the URLs that members advertise.
func removeUsers(m *status.Member) {
	remove := func(urls []string) {
		for i, u := range urls {
			urls[i] = WithoutUser(u)
		}
	}

	for _, p := range m.Peers {
		remove(p.URLs)
	}
	if m.Health != nil {
		for _, other := range m.Health.Members {
			remove(other.ClientURLs)
		}
	}
}

// toLocalClock converts the times in a state that was received at the given time from the member's clock to
// this machine's, so that each has the age that it had at the member.
func toLocalClock(m *status.Member, received time.Time) {
	if m.Now.IsZero() {
		return
	}

	remote := m.Now
	local := received.UTC()
	if delay := local.Sub(remote); 0 <= delay && delay < maxDelay {
		local = remote
	}

	timing.ReplaceAll(m, func(t time.Time) time.Time {
		age := max(0, remote.Sub(t))
		return local.Add(-age)
	})
	m.Skew = float64(remote.Sub(local)) / float64(time.Millisecond)
}
