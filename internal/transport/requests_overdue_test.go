package transport

import (
	"context"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/internal/peernet/reach"
)

// A blackhole discards the data on all connections of one member. Transport.Pause alone does not imitate
// a hung process, because the fabrics still send acknowledgements, which postpone a suspicion.
type blackhole struct {
	victim atomic.Pointer[node]
}

// install makes the member with index i dial through the blackhole.
func (b *blackhole) install(i int, o *nodeOptions) {
	o.config.Network.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := dial(ctx, addr)
		if err != nil {
			return nil, err
		}
		return blackholeConn{Conn: conn, hole: b, dialer: types.ID(i + 1)}, nil
	}
}

type blackholeConn struct {
	net.Conn
	hole   *blackhole
	dialer types.ID
}

func (c blackholeConn) discards() bool {
	victim := c.hole.victim.Load()
	if victim == nil {
		return false
	}
	return c.dialer == victim.id || c.RemoteAddr().String() == victim.listener.Addr().String()
}

func (c blackholeConn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		if err != nil || !c.discards() {
			return n, err
		}
	}
}

func (c blackholeConn) Write(b []byte) (int, error) {
	if c.discards() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// The request stands for a lease renewal that follows an idle minute.
func TestOpenHTTPRequestRevealsHungLeader(t *testing.T) {
	for name, servedFor := range map[string]time.Duration{"at once": 0, "after a slow start": 3 * time.Second} {
		runVirtual(t, name, func(t *testing.T) {
			var hole blackhole
			rafts := startRaftsWith(t, 3, ElectionsOn, hole.install)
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

			hole.victim.Store(leader.node)
			leader.dv.Pause()
			time.Sleep(2 * reach.SuspectAfter)
			if follower.status().GetTerm() == term {
				t.Error("the leader has not been replaced")
			}
		})
	}
}
