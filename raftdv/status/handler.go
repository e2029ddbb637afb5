package status

import (
	"encoding/json"
	"net/http"
)

// DebugPath is the conventional URL path for [DebugHandler].
const DebugPath = "/debug/dv"

// CheckConnectionsQuery is a query parameter for DebugPath. It makes etcd-dv try a new connection to each peer,
// at most every three seconds. Later requests show the results in [Peer].
const CheckConnectionsQuery = "check-connections"

// DebugHandler returns a handler that serves the result of state as a JSON array of one [Member]. It
// performs no access control, so serve it only to callers that may know the members' addresses.
func DebugHandler(state func() Member) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			w.Header().Set("Allow", "GET, HEAD")
			http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
			return
		}

		w.Header().Set("Content-Type", "application/json")
		enc := json.NewEncoder(w)
		enc.SetIndent("", "  ")
		_ = enc.Encode([]Member{state()}) // An error means that the caller has gone.
	})
}
