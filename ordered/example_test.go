package ordered_test

import (
	"context"
	"fmt"
	"log"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/ordered"
)

// This example runs a group of two members in one process, connected over loopback. A real
// deployment runs each member on its own machine, and needs three members to tolerate a failure.
func Example() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	dir, err := os.MkdirTemp("", "ordered")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	voters := []fabric.MemberID{1, 2}
	listeners := map[fabric.MemberID]net.Listener{}
	urls := map[fabric.MemberID]string{}
	for _, id := range voters {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			log.Fatal(err)
		}
		listeners[id] = l
		urls[id] = "http://" + l.Addr().String()
	}

	var groups []*ordered.Group
	for _, id := range voters {
		cfg := ordered.Config{
			ID:  id,
			Dir: filepath.Join(dir, fmt.Sprint(id)),
			// The default timeouts are much shorter. These suit a machine that may be overloaded.
			SuspectAfter: 10 * time.Second,
			StallAfter:   20 * time.Second,
			Network:      mesh.Config{Peers: urls, Listener: listeners[id]},
		}
		if id == 1 {
			// A real program does this once, on an operator's command.
			if err := ordered.Found(cfg); err != nil {
				log.Fatal(err)
			}
		}

		g, err := ordered.Open(cfg)
		if err != nil {
			log.Fatal(err)
		}
		defer g.Close()
		groups = append(groups, g)
	}

	for _, id := range voters[1:] {
		if err := groups[0].AddVoter(ctx, id, urls[id]); err != nil {
			log.Fatal(err)
		}
	}

	// Each member sends one message, and waits until its position in the order is final.
	for _, g := range groups {
		ticket, err := g.Send(ctx, fabric.ClassAgreed, fmt.Appendf(nil, "hello from %v", g.ID()))
		if err != nil {
			log.Fatal(err)
		}
		if err := ticket.Wait(ctx); err != nil {
			log.Fatal(err)
		}
	}

	// All members, including the sender, receive the messages in the same order.
	for _, g := range groups {
		for received := 0; received < len(voters); {
			event, err := g.Receive(ctx)
			if err != nil {
				log.Fatal(err)
			}
			if event.Kind == ordered.KindMessage {
				fmt.Printf("member %v received %q\n", g.ID(), event.Body)
				received++
			}
		}
	}

	// Output:
	// member 1 received "hello from 1"
	// member 1 received "hello from 2"
	// member 2 received "hello from 1"
	// member 2 received "hello from 2"
}
