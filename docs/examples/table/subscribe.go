package main

import (
	"encoding/json"
	"net/http"
	"strconv"
	"time"
)

// subscriberTimeout is how long a subscriber may take to accept one update before it is disconnected.
const subscriberTimeout = time.Minute

// serveSubscriber streams updates as lines of JSON. It begins with the whole table, or with the update that
// follows the index in the parameter after.
func (m *member) serveSubscriber(w http.ResponseWriter, r *http.Request) {
	if !m.durable {
		// A volatile group can lose a write that a subscriber has seen, and give its index to another.
		http.Error(w, "subscriptions need a group that runs with --durable", http.StatusNotImplemented)
		return
	}
	if !r.URL.Query().Has("after") {
		m.stream(w, r, m.current())
		return
	}

	after, err := strconv.ParseUint(r.URL.Query().Get("after"), 10, 64)
	if err != nil {
		http.Error(w, "parameter after must be the Index of the last update received", http.StatusBadRequest)
		return
	}
	first, err := m.feed.next(r.Context(), after)
	if err != nil {
		http.Error(w, err.Error(), http.StatusGone)
		return
	}
	m.stream(w, r, first)
}

// stream sends u and all later updates, until the subscriber disconnects or falls too far behind.
func (m *member) stream(w http.ResponseWriter, r *http.Request, u update) {
	w.Header().Set("Content-Type", "application/x-ndjson")
	for {
		err := sendUpdate(w, u)
		if err != nil {
			return
		}

		u, err = m.feed.next(r.Context(), u.Index)
		if err != nil {
			return // The subscriber learns the reason when it resumes.
		}
	}
}

func sendUpdate(w http.ResponseWriter, u update) error {
	control := http.NewResponseController(w)
	if err := control.SetWriteDeadline(time.Now().Add(subscriberTimeout)); err != nil {
		return err
	}
	if err := json.NewEncoder(w).Encode(u); err != nil {
		return err
	}
	return control.Flush()
}
