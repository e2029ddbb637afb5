package multiraft

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"github.com/raftdv/dv/raftdv/grpcconn"
)

// overGRPC makes a host use a gRPC server and client connections on top of its listener and dialer.
func overGRPC(t *testing.T, cfg *Config, opts ...grpc.ServerOption) {
	n := &cfg.Network
	clients := map[string]*grpc.ClientConn{}
	for _, url := range n.Peers {
		addr := strings.TrimPrefix(url, "http://")
		cc, err := grpc.NewClient("passthrough:///"+addr,
			grpc.WithContextDialer(n.Dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
		must(t, err)
		t.Cleanup(func() { cc.Close() })
		clients[addr] = cc
	}

	socket := n.Listener
	server := grpc.NewServer(opts...)
	n.Listener = grpcconn.Listen(server)
	n.Dial = grpcconn.Dialer(func(addr string) (grpc.ClientConnInterface, error) { return clients[addr], nil })
	go server.Serve(socket)
	t.Cleanup(server.Stop)
}

func TestMaxConnectionAgeOfGRPCCausesNoElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		age := keepalive.ServerParameters{MaxConnectionAge: time.Second, MaxConnectionAgeGrace: time.Second}
		c := newCluster(t, 3, func(cfg *Config) { overGRPC(t, cfg, grpc.KeepaliveParams(age)) })
		addEverywhere(c, 1)
		c[1].lead(0)
		awaitSleep(t, c)
		before := term(t, c[1])

		for i := range uint64(36) {
			if !c[1+i%3].write(fmt.Sprint(i), 8, 50*time.Millisecond) {
				t.Errorf("write %d took more than 50ms", i)
			}
			time.Sleep(100 * time.Millisecond)
		}

		if after := term(t, c[1]); after != before {
			t.Errorf("the term went from %d to %d", before, after)
		}
	})
}
