package grpcconn

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testlog"
)

// A member is a mesh on a gRPC server. It records what the mesh reports.
type member struct {
	id       fabric.MemberID
	server   *server
	port     *mesh.Port
	received [4]atomic.Int64 // frames, by sender
	exits    [4]atomic.Int64 // by peer

	mu     sync.Mutex // guards the fields below
	dialed []net.Conn
	killed bool
}

func (m *member) Deliver(from fabric.MemberID, _ []fabric.Frame) { m.received[from].Add(1) }
func (m *member) Exited(peer fabric.MemberID)                    { m.exits[peer].Add(1) }
func (*member) Unavailable(fabric.MemberID, error)               {}
func (*member) Gap(fabric.MemberID, fabric.Gap)                  {}
func (*member) Row(fabric.MemberID, fabric.Row)                  {}
func (*member) Resolve([]fabric.Resolution)                      {}
func (*member) Link(fabric.MemberID, fabric.LinkState)           {}

// startMembers starts members 1 to 3. Dials between two members fail if cut returns true.
func startMembers(t *testing.T, cut func(from, to fabric.MemberID) bool) []*member {
	var sockets memnet.Network
	var members []*member
	peers, byAddr := map[fabric.MemberID]string{}, map[string]*member{}
	for id := fabric.MemberID(1); id <= 3; id++ {
		m := &member{id: id, server: startServer(t, &sockets)}
		members, peers[id], byAddr[m.server.addr] = append(members, m), "http://"+m.server.addr, m
	}
	for _, m := range members {
		dial := Dialer(func(addr string) (grpc.ClientConnInterface, error) {
			if cut(m.id, byAddr[addr].id) {
				return nil, errors.New("the link is cut")
			}
			return byAddr[addr].server.client, nil
		})
		network := mesh.Config{
			ClusterID: 7,
			Peers:     peers,
			Listener:  m.server.listener,
			Dial:      m.track(dial),
			Logger:    testlog.Slog(t, slog.LevelError),
		}
		var err error
		if m.port, err = mesh.Open(mesh.Identity{ID: m.id, Incarnation: 1}, network, m); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { m.port.Close() })
	}
	return members
}

// track wraps dial so that kill can close its connections.
func (m *member) track(dial func(context.Context, string) (net.Conn, error)) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		c, err := dial(ctx, addr)
		if err != nil {
			return nil, err
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.killed {
			c.Close()
			return nil, net.ErrClosed
		}
		m.dialed = append(m.dialed, c)
		return c, nil
	}
}

// kill ends the member's server and connections without the mesh's help, as an exit would.
func (m *member) kill() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.killed = true
	m.server.Stop()
	for _, c := range m.dialed {
		c.Close()
	}
}

// deliver waits until from uses the given route to another member, and then for a message to arrive.
func deliver(t *testing.T, from, to *member, route string) {
	t.Helper()
	poll.Until(t, "the route is "+route, func() bool {
		p := from.port.Peers()[to.id]
		return p.Route == route && (route == mesh.FabricRelay || p.Authenticated)
	})
	before := to.received[from.id].Load()
	poll.Until(t, "a frame arrives", func() bool {
		from.port.Send([]fabric.Outgoing{{To: []fabric.MemberID{to.id}}})
		return to.received[from.id].Load() > before
	})
}

func TestMembersShareTheServerAndDetectItsStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		members := startMembers(t, func(_, _ fabric.MemberID) bool { return false })
		for _, from := range members {
			for _, to := range members {
				if from != to {
					deliver(t, from, to, mesh.FabricStream)
				}
			}
		}
		a, b, c := members[0], members[1], members[2]
		if _, err := grpc_health_v1.NewHealthClient(c.server.client).Check(t.Context(), &grpc_health_v1.HealthCheckRequest{}); err != nil {
			t.Errorf("the program's own service on the same port failed: %v", err)
		}
		if n := a.exits[c.id].Load() + b.exits[c.id].Load(); n != 0 {
			t.Fatalf("%d exits were reported for a running member", n)
		}
		start := time.Now()
		c.kill()
		// Silence never causes this report, so it shows that the broken connections were understood.
		poll.Until(t, "both peers report the exit", func() bool {
			return a.exits[c.id].Load() > 0 && b.exits[c.id].Load() > 0
		})
		t.Logf("the exit was detected after %v", time.Since(start))
		deliver(t, a, b, mesh.FabricStream)
	})
}

func TestMembersWithoutDirectLinkUseRelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		members := startMembers(t, func(from, to fabric.MemberID) bool { return from != 3 && to != 3 })
		deliver(t, members[0], members[1], mesh.FabricRelay)
		deliver(t, members[1], members[0], mesh.FabricRelay)
	})
}
