package udp_test

import (
	"crypto/rand"
	"fmt"
	"log"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/udp"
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
	p1, err := udp.New(udp.Config{Self: 1, Listen: "127.0.0.1:0"}, h1)
	if err != nil {
		log.Fatal(err)
	}
	defer p1.Close()
	p2, err := udp.New(udp.Config{Self: 2, Listen: "127.0.0.1:0"}, h2)
	if err != nil {
		log.Fatal(err)
	}
	defer p2.Close()

	// Real members negotiate fresh keys and random indices over an authenticated channel.
	key12, key21 := []byte(rand.Text()), []byte(rand.Text())
	const index1, index2 = 0x5be1, 0x93c7
	err = p1.Connect(2, udp.Session{
		Addr: p2.LocalAddr(), PeerIncarnation: 1,
		SendKey: key12, RecvKey: key21, SendIndex: index2, RecvIndex: index1,
	})
	if err != nil {
		log.Fatal(err)
	}
	err = p2.Connect(1, udp.Session{
		Addr: p1.LocalAddr(), PeerIncarnation: 1,
		SendKey: key21, RecvKey: key12, SendIndex: index1, RecvIndex: index2,
	})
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
