package transport

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/network/reach"
)

// onOwnHosts gives each member its own IP address, so that a test can isolate it.
func onOwnHosts(t *testing.T) func(int, *nodeOptions) {
	return func(i int, o *nodeOptions) {
		o.host = fmt.Sprint("127.0.0.", i+1)
		unused, dial, err := peertest.Memory().Attach("http://" + o.host + ":0")
		if err != nil {
			t.Fatal(err)
		}
		unused.Close()
		o.config.Network.Dial = dial
	}
}

// The request stands for a lease renewal that follows an idle minute.
func TestOpenHTTPRequestRevealsHungLeader(t *testing.T) {
	for name, servedFor := range map[string]time.Duration{"at once": 0, "after a slow start": 3 * time.Second} {
		peertest.RunVirtual(t, name, func(t *testing.T) {
			rafts := startRaftsWith(t, 3, ElectionsOn, onOwnHosts(t))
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

			// Pause alone does not imitate a hung process, because the fabrics still send acknowledgements,
			// which postpone a suspicion.
			peertest.Memory().Isolate(leader.url)
			defer peertest.Memory().Heal()
			leader.dv.Pause()
			time.Sleep(2 * reach.SuspectAfter)
			if follower.status().GetTerm() == term {
				t.Error("the leader has not been replaced")
			}
		})
	}
}
