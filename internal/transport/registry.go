package transport

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
)

// DebugPath is the conventional URL path for DebugHandler.
const DebugPath = "/debug/dv"

// running lists the started transports in this process.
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

// States returns the states of all running transports in this process, sorted by member ID.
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

// SetAllElections sets the election mode of all running transports in this process, and returns
// their member IDs. If any transport cannot use the mode, none is changed.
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

// DebugHandler returns a handler that serves States as JSON. It performs no access control, so
// serve it only to callers that may know the members' addresses.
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
