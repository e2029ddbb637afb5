package stream_test

import (
	"fmt"
	"log"
	"net"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/stream"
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
	p1, err := stream.New(stream.Config{Self: 1, Incarnation: 1}, h1)
	if err != nil {
		log.Fatal(err)
	}
	defer p1.Close()
	p2, err := stream.New(stream.Config{Self: 2, Incarnation: 1}, h2)
	if err != nil {
		log.Fatal(err)
	}
	defer p2.Close()
	p1.AddPeer(2)
	p2.AddPeer(1)

	// The pipe takes the place of a connection that member 2 dialed and both ends authenticated.
	accepted, dialed := net.Pipe()
	session := stream.Session{PeerIncarnation: 1, Checksum: true}
	_, err = p1.AttachSend(2, session, accepted, nil)
	if err != nil {
		log.Fatal(err)
	}
	_, err = p2.AttachReceive(1, session, dialed, nil)
	if err != nil {
		log.Fatal(err)
	}

	<-h1.up
	if err := p1.Send([]fabric.Outgoing{{To: []fabric.MemberID{2}, Body: []byte("hello")}}); err != nil {
		log.Fatal(err)
	}
	<-h2.delivered
	// Output: from member 1: hello
}
