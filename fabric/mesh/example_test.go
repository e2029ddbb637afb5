package mesh_test

import (
	"fmt"
	"log"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
)

// handler prints the frames that it receives and signals when the link is up.
type handler struct {
	up        chan struct{}
	delivered chan struct{}
}

func newHandler() *handler {
	return &handler{up: make(chan struct{}, 1), delivered: make(chan struct{}, 1)}
}

func (h *handler) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	for _, f := range frames {
		fmt.Printf("from member %v: %s\n", from, f.Body)
	}
	h.delivered <- struct{}{}
}

func (h *handler) Link(_ fabric.MemberID, s fabric.LinkState) {
	if s.Up {
		select {
		case h.up <- struct{}{}:
		default:
		}
	}
}

func (*handler) Gap(fabric.MemberID, fabric.Gap) {}
func (*handler) Row(fabric.MemberID, fabric.Row) {}
func (*handler) Resolve([]fabric.Resolution)     {}

// This example connects two members and sends a frame from member 1 to member 2.
func Example() {
	h1, h2 := newHandler(), newHandler()
	p1, err := mesh.New(mesh.Config{Self: 1, Incarnation: 1, Listen: "127.0.0.1:0"}, h1)
	if err != nil {
		log.Fatal(err)
	}
	defer p1.Close()
	p2, err := mesh.New(mesh.Config{Self: 2, Incarnation: 1, Listen: "127.0.0.1:0"}, h2)
	if err != nil {
		log.Fatal(err)
	}
	defer p2.Close()
	p1.SetPeers(map[fabric.MemberID]string{2: p2.Addr().String()})
	p2.SetPeers(map[fabric.MemberID]string{1: p1.Addr().String()})

	<-h1.up
	if err := p1.Send([]fabric.Outgoing{{To: []fabric.MemberID{2}, Body: []byte("hello")}}); err != nil {
		log.Fatal(err)
	}
	<-h2.delivered
	// Output: from member 1: hello
}
