package raftdv

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
)

// DebugPath is where a server shows the state of its transports.
const DebugPath = "/debug/dv"

// running are the transports of this process, for States.
var running struct {
	sync.Mutex
	list []*Transport
}

func register(t *Transport) {
	running.Lock()
	defer running.Unlock()
	running.list = append(running.list, t)
}

func unregister(t *Transport) {
	running.Lock()
	defer running.Unlock()
	running.list = slices.DeleteFunc(running.list, func(x *Transport) bool { return x == t })
}

// States describes all transports that run in this process, by member.
func States() []State {
	running.Lock()
	list := slices.Clone(running.list)
	running.Unlock()
	states := make([]State, len(list))
	for i, t := range list {
		states[i] = t.State()
	}
	slices.SortFunc(states, func(a, b State) int { return strings.Compare(a.Member, b.Member) })
	return states
}

// SetAllElections switches the arbiters of all transports that run in this
// process, and returns the ids of their members. Either all are switched or none.
func SetAllElections(m ElectionMode) (members []string, err error) {
	running.Lock()
	list := slices.Clone(running.list)
	running.Unlock()
	for _, t := range list {
		if err := t.membership.checkMode(m); err != nil {
			return nil, fmt.Errorf("member %s: %w", t.ID, err)
		}
	}
	for _, t := range list {
		if err := t.SetElections(m); err != nil {
			return nil, fmt.Errorf("member %s: %w", t.ID, err)
		}
		members = append(members, t.ID.String())
	}
	slices.Sort(members)
	return members, nil
}

// DebugHandler shows the states of all transports that run in this process, as
// a JSON list. It has no protection of its own: serve it where the metrics are
// served.
func DebugHandler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			w.Header().Set("Allow", "GET, HEAD")
			http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		enc := json.NewEncoder(w)
		enc.SetIndent("", "  ")
		_ = enc.Encode(States())
	})
}
