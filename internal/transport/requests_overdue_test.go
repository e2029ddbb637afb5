package transport

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/peernet/reach"
)

// The request stands for a lease renewal that follows an idle minute.
func TestOpenHTTPRequestRevealsHungLeader(t *testing.T) {
	for name, servedFor := range map[string]time.Duration{"at once": 0, "after a slow start": 3 * time.Second} {
		runVirtual(t, name, func(t *testing.T) {
			rafts := startRafts(t, 3, ElectionsOn)
			leader := leaderOf(t, rafts)
			follower := others(rafts, leader)[0]
			term := leader.status().GetTerm()
			time.Sleep(time.Minute)

			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			leader.dv.HandleRequests(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-ctx.Done() }))
			req, err := http.NewRequestWithContext(ctx, http.MethodPost, leader.url+"/leases", nil)
			if err != nil {
				t.Fatal(err)
			}
			go follower.dv.RoundTripper(directMarker{}).RoundTrip(req)

			time.Sleep(servedFor)
			if follower.status().GetTerm() != term {
				t.Fatal("a slow request caused an election")
			}

			leader.dv.Pause()
			time.Sleep(2 * reach.SuspectAfter)
			if follower.status().GetTerm() == term {
				t.Error("the leader has not been replaced")
			}
		})
	}
}
